//! The wire types: commands, queries and their responses.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{Data, DeriveInput, Field, Ident, Member, Variant};

use super::{
    super::attrs::cfgs,
    super::model::{Argument, Kind, Method, Model},
    Names,
};
use crate::mirror::{self, Mirror};

pub(super) fn expand(model: &Model, names: &Names) -> TokenStream {
    let state = &model.name;
    let doc = |what: &str| format!("The {what} of [`{state}`]; methods of its handle make them.");
    let results = |what: &str| format!("The {what} of [`{state}`].");

    let commands = of_kind(model, Kind::Command, request_variant);
    let queries = of_kind(model, Kind::Query, request_variant);
    let replies = of_kind(model, Kind::Command, result);
    let answers = of_kind(model, Kind::Query, result);

    let types = [
        item(model, &names.command, &doc("commands"), &commands),
        item(model, &names.reply, &results("replies to commands"), &replies),
        item(model, &names.query, &doc("queries"), &queries),
        item(model, &names.answer, &results("answers to queries"), &answers),
    ];
    types.into_iter().collect()
}

/// The enum of the calls of all mail handlers.
pub(super) fn mail(model: &Model, name: &Ident) -> TokenStream {
    let doc = format!("The mail between the shards of [`{}`].", model.name);
    let variants = model.handlers.iter().map(|handler| (handler, request_variant(handler)));
    item(model, name, &doc, &Vec::from_iter(variants))
}

fn of_kind(
    model: &Model,
    kind: Kind,
    variant: impl Fn(&Method) -> TokenStream,
) -> Vec<(&Method, TokenStream)> {
    model.of_kind(kind).map(|method| (method, variant(method))).collect()
}

/// `Deposit { account: String, amount: u64 }`
fn request_variant(method: &Method) -> TokenStream {
    let Method { cfgs, docs, aliases, variant, arguments, .. } = method;
    let fields = arguments
        .iter()
        .map(|Argument { cfgs, attrs, field, ty }| quote!(#(#cfgs)* #(#attrs)* #field: #ty));
    let hidden = method.is_hidden().then(|| quote!(#[doc(hidden)]));
    quote!(#(#cfgs)* #(#docs)* #(#aliases)* #hidden #variant { #(#fields,)* })
}

/// `Deposit(u64)`
fn result(method: &Method) -> TokenStream {
    let Method { cfgs, docs, aliases, variant, output, .. } = method;
    quote!(#(#cfgs)* #(#docs)* #(#aliases)* #variant(#output))
}

fn item(
    model: &Model,
    name: &Ident,
    doc: &str,
    variants: &[(&Method, TokenStream)],
) -> TokenStream {
    let private = model.krate.private();
    let serde = model.krate.serde();
    let generics = model.generics();
    let bounds = &generics.where_clause;
    let serde_bounds = serde_bounds(model);
    let unused = unused(model);
    let declared = variants.iter().map(|(_, variant)| variant);
    let debug = debug(model, name, variants);
    let allowed = super::allowed_lints();

    let item = quote! {
        #[doc = #doc]
        #allowed
        pub enum #name #generics #bounds {
            #(#declared,)*
            #unused
        }
    };

    if let Some(input) = syn::parse2(item.clone()).ok().filter(mirror::is_needed) {
        let item = Mirror::Message(cloned(&input)).expand(&input, &model.krate);
        return quote!(#item #debug);
    }

    quote! {
        #[derive(
            #private::core::clone::Clone,
            #private::serde::Serialize,
            #private::serde::Deserialize,
        )]
        #[serde(crate = #serde #serde_bounds)]
        #item

        #debug
    }
}

/// Returns the expression that clones `__value`.
fn cloned(DeriveInput { ident: name, data, .. }: &DeriveInput) -> TokenStream {
    let Data::Enum(data) = data else { return TokenStream::new() };
    let arms = data.variants.iter().map(|Variant { attrs, ident, fields, .. }| {
        let (taken, copied): (Vec<_>, Vec<_>) = fields
            .members()
            .zip(fields)
            .enumerate()
            .map(|(at, (member, field))| cloned_field(at, &member, field))
            .unzip();
        let cfgs = cfgs(attrs);
        quote!(#(#cfgs)* #name::#ident { #(#taken),* } => #name::#ident { #(#copied),* })
    });
    quote!(match *__value { #(#arms,)* })
}

/// Returns the pattern that borrows a field, and the initializer that clones it.
fn cloned_field(at: usize, member: &Member, field: &Field) -> (TokenStream, TokenStream) {
    let cfgs = cfgs(&field.attrs);
    let value = format_ident!("__field{at}");
    let taken = quote!(#(#cfgs)* #member: ref #value);
    let copied = quote!(#(#cfgs)* #member: ::core::clone::Clone::clone(#value));
    (taken, copied)
}

/// serde would infer bounds that contradict those of the user.
fn serde_bounds(model: &Model) -> Option<TokenStream> {
    let serde = model.krate.serde();
    let each = |bound: &str| {
        let types = model.generics().type_params();
        types.map(|ty| format!("{}: {serde}::{bound}", ty.ident)).collect::<Vec<_>>().join(", ")
    };
    let serialize = each("Serialize");
    let deserialize = each("de::DeserializeOwned");
    let any = model.generics().type_params().next().is_some();
    any.then(|| quote!(, bound(serialize = #serialize, deserialize = #deserialize)))
}

/// A variant that can never be, so that every parameter is used.
fn unused(model: &Model) -> Option<TokenStream> {
    let private = model.krate.private();
    let types = model.generics().type_params().map(|ty| &ty.ident).collect::<Vec<_>>();
    (!types.is_empty()).then(|| {
        quote! {
            #[doc(hidden)]
            #[serde(skip)]
            __Unused(
                #private::core::marker::PhantomData<fn() -> (#(#types,)*)>,
                #private::core::convert::Infallible,
            ),
        }
    })
}

/// Shows the method's name only: arguments need not be `Debug`, and may be secrets.
fn debug(model: &Model, name: &Ident, variants: &[(&Method, TokenStream)]) -> TokenStream {
    let private = model.krate.private();
    let (impl_generics, type_generics, bounds) = model.generics().split_for_impl();
    let arms = variants.iter().map(|(Method { cfgs, variant, .. }, _)| {
        let text = variant.to_string();
        quote!(#(#cfgs)* Self::#variant { .. } => #text,)
    });
    let unused = unused(model).map(|_| quote!(Self::__Unused(_, never) => match never {},));

    quote! {
        #[automatically_derived]
        #[allow(deprecated, unreachable_code, clippy::all, clippy::pedantic)]
        impl #impl_generics #private::core::fmt::Debug for #name #type_generics #bounds {
            fn fmt(
                &self,
                f: &mut #private::core::fmt::Formatter<'_>,
            ) -> #private::core::fmt::Result {
                f.write_str(match *self {
                    #(#arms)*
                    #unused
                })
            }
        }
    }
}
