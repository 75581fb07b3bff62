//! Writes as values: a type with a variant for each field, and what carries it out.

use proc_macro2::TokenStream;
use quote::quote;

use super::{
    super::model::{Field, Model},
    local,
};

pub(super) fn expand(model: &Model) -> TokenStream {
    let Model { vis, name, writer, command, .. } = model;
    let private = model.krate.private();
    let serde = model.krate.serde();

    let variants = model.fields.iter().map(|Field { variant, docs, ty, .. }| {
        quote!(#(#docs)* #variant(<#ty as #private::collections::Collection>::Command))
    });
    let parts = (0_u32..).zip(&model.fields).map(
        |(number, Field { variant, .. })| quote!(Self::#variant(command) => (#number, command)),
    );
    let names = model.fields.iter().map(|Field { variant, .. }| {
        let text = variant.to_string();
        quote!(Self::#variant(_) => #text)
    });

    let doc = format!(
        "A write of a field of a replicated [`{name}`], as a value: it can be kept, and sent to a node \
         that has a [`{writer}`], whose `execute` carries it out."
    );
    let f = local("f");

    quote! {
        #[doc = #doc]
        #[derive(
            #private::core::clone::Clone,
            #private::serde::Serialize,
            #private::serde::Deserialize,
        )]
        #[serde(crate = #serde)]
        #[allow(dead_code, missing_docs, private_interfaces, clippy::all, clippy::pedantic)]
        #vis enum #command {
            #(#variants,)*
        }

        #[automatically_derived]
        #[allow(dead_code, clippy::all, clippy::pedantic)]
        impl #command {
            fn __mosaik_part(&self) -> #private::collections::Part<'_> {
                match self {
                    #(#parts,)*
                }
            }
        }

        /// Shows the field only: values need not be `Debug`.
        #[automatically_derived]
        impl #private::core::fmt::Debug for #command {
            fn fmt(&self, #f: &mut #private::core::fmt::Formatter<'_>) -> #private::core::fmt::Result {
                #f.write_str(match self {
                    #(#names,)*
                })
            }
        }
    }
}

/// Generates the writing handle's methods for it.
pub(super) fn methods(model: &Model) -> TokenStream {
    let Model { vis, command, .. } = model;
    let private = model.krate.private();
    let [one, many] = ["command", "commands"].map(local);
    let executed = write_future(&private, &quote!(#command));
    let executed_many = write_future(&private, &quote!(#private::std::vec::Vec<#command>));

    quote! {
        /// Applies a write that is given as a value, like the method of that name of the field's
        /// collection, but without its result. This call submits the write; dropping the
        /// future does not cancel it.
        ///
        /// # Errors
        /// See `mosaik::collections::Error`.
        #vis fn execute(&self, #one: #command) -> #executed {
            self.__mosaik.execute(#one, #command::__mosaik_part)
        }

        /// Applies writes atomically, in order and at one version. If there
        /// are none the present version is returned, and nothing is logged.
        ///
        /// # Errors
        /// See `mosaik::collections::Error`.
        #vis fn execute_many(&self, #many: #private::std::vec::Vec<#command>) -> #executed_many {
            self.__mosaik.execute_many(#many, #command::__mosaik_part)
        }
    }
}

/// The type of the future of a write, whose error hands back a `given`.
fn write_future(private: &TokenStream, given: &TokenStream) -> TokenStream {
    quote! {
        impl #private::core::future::Future<
            Output = #private::core::result::Result<
                #private::collections::Version,
                #private::collections::Error<#given>,
            >,
        > + #private::core::marker::Send + #private::core::marker::Sync
        + #private::core::marker::Unpin + 'static + use<>
    }
}
