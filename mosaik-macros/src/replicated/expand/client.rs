//! The client of a replicated struct. Its type has no name in the user's module, where it could collide.

use proc_macro2::TokenStream;
use quote::quote;
use syn::ext::IdentExt;

use super::{
    super::model::{Field, Model},
    command, local,
};

pub(super) fn expand(model: &Model) -> TokenStream {
    let Model { vis, name, command, .. } = model;
    let private = model.krate.private();
    let [network, key, commands, timeout] = ["network", "key", "commands", "__timeout"].map(local);

    let accessors = (0_u32..).zip(&model.fields).map(|(number, field)| {
        let Field { name, vis, docs, ty, .. } = field;
        quote! {
            #(#docs)*
            #[must_use]
            #vis fn #name(
                &self,
            ) -> #private::collections::CollectionClient<<#ty as #private::collections::Collection>::Writer> {
                self.__mosaik.client::<#ty>(#number)
            }
        }
    });

    let execute = command::methods(model);
    let is_free = |name: &str| model.fields.iter().all(|field| field.name.unraw() != name);
    let execute_once = is_free("execute_once").then(|| {
        quote! {
            /// Like `execute_many`, but a strict struct applies the writes once for this key.
            #vis fn execute_once(
                &self,
                #key: impl #private::core::convert::Into<#private::groups::OnceKey>,
                #commands: #private::std::vec::Vec<#command>,
            ) -> #private::collections::Writing<#private::collections::Version, #private::std::vec::Vec<#command>> {
                self.__mosaik.execute_once(#key.into(), #commands, #command::__mosaik_part)
            }
        }
    });
    let online = is_free("online").then(|| {
        quote! {
            /// Resolves when the client has reached the leader.
            #vis fn online(&self) -> #private::Wait<(), #private::groups::GroupFailure> {
                self.__mosaik.when().online()
            }
        }
    });

    quote! {
        #[allow(dead_code, deprecated, missing_docs, private_interfaces, unreachable_pub, clippy::all, clippy::pedantic)]
        const _: () = {
            #[derive(#private::core::clone::Clone, #private::core::fmt::Debug)]
            pub struct __MosaikClient {
                __mosaik: #private::collections::Replicated,
            }

            impl __MosaikClient {
                #(#accessors)*
                #execute
                #execute_once
                #online
            }

            #[automatically_derived]
            impl #private::groups::WithTimeout for __MosaikClient {
                fn with_timeout(&self, #timeout: #private::core::time::Duration) -> Self {
                    Self { __mosaik: self.__mosaik.with_timeout(#timeout) }
                }
            }

            #[automatically_derived]
            impl #private::collections::ConnectStruct for #name {
                type Client = __MosaikClient;

                fn client(#network: &#private::Network) -> __MosaikClient {
                    __MosaikClient {
                        __mosaik: Self::__mosaik_open(#network, #private::collections::StoreRole::Client),
                    }
                }
            }
        };
    }
}
