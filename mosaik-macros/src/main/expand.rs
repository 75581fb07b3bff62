//! Writes a `#[main]` function out.

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::{Ident, ext::IdentExt};

use super::model::{Label, Model, Role, Tag};

pub(super) fn expand(model: &Model) -> TokenStream {
    let private = model.krate.private();
    let inner_name = Ident::new("__mosaik_main", Span::mixed_site());
    if !model.sound {
        return model.function.unsound(&inner_name);
    }

    let inner = model.function.inner(&inner_name);
    let attrs = &model.function.attrs;
    let vis = &model.function.vis;
    let name = &model.function.sig.ident;

    let program = program(model);
    let parameters = model.function.parameters();
    let run = match parameters[..] {
        _ if !model.roles.is_empty() => run_with_roles(model, &program, &inner_name),
        [] => quote!(run(#program, #inner_name).exit_code()),
        [network] => quote!(run_with_network::<#network, _>(#program, #inner_name).exit_code()),
        [network, args, ..] => {
            quote!(run_with_args::<#network, #args, _>(#program, #inner_name).exit_code())
        }
    };

    quote! {
        #(#attrs)*
        #vis fn #name() -> #private::std::process::ExitCode {
            #inner
            #private::main::#run
        }
    }
}

fn run_with_roles(model: &Model, program: &TokenStream, main: &Ident) -> TokenStream {
    let private = model.krate.private();
    let (network, args) = match model.function.parameters()[..] {
        [] => (quote!(#private::std::sync::Arc<#private::Network>), quote!(#private::main::NoArgs)),
        [network] => (quote!(#network), quote!(#private::main::NoArgs)),
        [network, args, ..] => (quote!(#network), quote!(#args)),
    };

    let main_code = exit_code(model, main);
    let roles = model.roles.iter().map(|Role { function, wanted }| {
        let name = function.unraw().to_string();
        let exit_code = exit_code(model, function);
        quote!(.role(#name, #wanted, #function, #exit_code))
    });
    let default_env = match &model.default_env {
        Some(function) => quote!(#function),
        None => quote!(|_| &[]),
    };

    quote! {
        RoleFunctions::<#network, #args, _>::new(#main, #default_env, #main_code)
            #(#roles)*
            .run(#program)
    }
}

/// Returns a closure that turns a function's result into an exit code.
fn exit_code(model: &Model, function: &Ident) -> TokenStream {
    let private = model.krate.private();

    // An error about the result points at the function's name.
    let output = Ident::new("output", Span::mixed_site().located_at(function.span()));
    let exit_code = quote_spanned!(function.span()=> exit_code());
    quote!(|#output| #private::main::Outcome::returned(#output).#exit_code)
}

fn program(model: &Model) -> TokenStream {
    let private = model.krate.private();
    let network = match &model.network {
        Some(name) => quote!(#name),
        None => quote!(#private::core::env!("CARGO_PKG_NAME")),
    };

    let threads = model.worker_threads.iter();
    let current_thread = model.current_thread.then(|| quote!(.current_thread()));
    let offline = model.offline.iter();
    let open = model.open.iter();
    let data_dir = model.data_dir.iter();
    let log = model.log.iter();
    let storage_key = model.storage_key.iter();
    let tags = model.tags.iter().map(|tag| match tag {
        Tag::Literal(id) => id.tokens(&model.krate),
        Tag::Expr(expr) => quote!(#expr),
    });
    let labels = model.labels.iter().map(|label| match label {
        Label::Literal(name, value) => quote!((#name, #value)),
        Label::Expr(expr) => quote!(#expr),
    });

    quote! {
        #private::main::Program::new(#network)
            #(.worker_threads(#threads))*
            #current_thread
            #(.tag(#tags))*
            #(.label(#labels))*
            #(.offline(#offline))*
            #(.open(#open))*
            #(.data_dir(#data_dir))*
            #(.log(#log))*
            #(.storage_key(#storage_key))*
    }
}
