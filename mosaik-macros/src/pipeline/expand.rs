//! Writes a `#[pipeline]` out: a type of its name, whose `open` calls the builder.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::{Ident, PatType, Path, ReturnType, spanned::Spanned};

use super::parse::Input;
use crate::entry_fn::EntryFn;

pub(super) fn expand(input: &Input) -> TokenStream {
    let private = input.krate.private();
    let EntryFn { attrs, vis, sig, .. } = &input.function;
    let name = &sig.ident;
    let intent = input.intent.text_tokens(&input.krate);
    let item = &input.item.ty;
    let output = match &sig.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, ty) => quote!(#ty),
    };

    let [network, group] = ["network", "group"].map(local);
    let group = input.command().map(|(state, _)| {
        quote! {
            #group: &<#state as #private::groups::GroupStateImplBlock>::HandleOver<
                impl #private::groups::GroupLink<Machine = #state>
            >,
        }
    });
    let options = options(input);
    let steps = steps(input);

    quote! {
        #(#attrs)*
        #[allow(non_camel_case_types, missing_debug_implementations, missing_copy_implementations)]
        #vis enum #name {}

        #[allow(dead_code, deprecated, private_bounds, private_interfaces, clippy::all, clippy::pedantic)]
        impl #name {
            /// The name of this pipeline.
            #vis const INTENT: &'static #private::str = #intent;

            /// Opens the pipeline with this node as a source. Clone the result to share its order.
            #[must_use]
            #vis fn open(
                #network: &#private::Network,
                #group
            ) -> #private::pipelines::Pipeline<#item, #output> {
                #network.pipelines().builder::<#item, #output>(Self::INTENT) #options #steps
            }
        }
    }
}

fn local(name: &str) -> Ident {
    Ident::new(name, Span::mixed_site())
}

fn options(input: &Input) -> TokenStream {
    let private = input.krate.private();
    let PatType { pat, ty, .. } = &input.item;
    let key = input.key.iter();
    let retry_ms =
        input.retry_for.iter().map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));

    quote! {
        #(.with_key(|#pat: &#ty| #private::pipelines::hash_key(&(#key))))*
        #(.with_retry_for(#private::core::time::Duration::from_millis(#retry_ms)))*
    }
}

/// The calls that add the stages and the end.
fn steps(input: &Input) -> TokenStream {
    let private = input.krate.private();
    let [network, group, value] = ["network", "group", "value"].map(local);
    let stage =
        |function: &Path| quote!(#private::pipelines::stage::<#function, _, _, _>(#network));

    let mut steps = TokenStream::new();
    let mut previous = format!("`{}` takes", input.function.sig.ident);
    for function in &input.stages {
        let stage = stage(function);
        let pass = pass(&private, &previous, function);
        steps.extend(quote!(.__through(#stage, #pass)));
        previous = format!("`{}` returns", text(function));
    }

    let end = match input.command() {
        Some((_, method)) => {
            quote!(#private::pipelines::End::method(&**#group, |#group, #value| #group.#method(#value)))
        }
        None => {
            let stage = stage(&input.end);
            quote!(#private::pipelines::End::function(#stage))
        }
    };
    let pass = pass(&private, &previous, &input.end);
    let finish = finish(&private, input);
    quote!(#steps.__open(#end, #pass, #finish))
}

/// `StageOutput::pass`, behind a trait of its own whose error names both steps.
fn pass(private: &TokenStream, previous: &str, next: &Path) -> TokenStream {
    let message = format!("{previous} `{{Self}}`, but `{}` takes `{{Next}}`", text(next));
    let flow = quote!(#private::core::ops::ControlFlow<Out, Next>);
    let function = quote_spanned!(next.span()=> FitsNextStep::pass);

    quote!({
        #[diagnostic::on_unimplemented(
            message = #message,
            label = "this step takes `{Next}`",
            note = "give it `{Next}`, or a `Result` of that whose error converts into the error of \
                    the pipeline's result, `{Out}`"
        )]
        trait FitsNextStep<Next, Out> {
            fn pass(self) -> #flow;
        }

        #[diagnostic::do_not_recommend]
        impl<T: #private::pipelines::StageOutput<Next, Out>, Next, Out> FitsNextStep<Next, Out> for T {
            fn pass(self) -> #flow {
                #private::pipelines::StageOutput::pass(self)
            }
        }

        #function
    })
}

/// The same for `EndOutput::finish`.
fn finish(private: &TokenStream, input: &Input) -> TokenStream {
    let name = &input.function.sig.ident;
    let message =
        format!("`{}` returns `{{Self}}`, but `{name}` returns `{{Out}}`", text(&input.end));
    let function = quote_spanned!(input.end.span()=> FitsResult::finish);

    quote!({
        #[diagnostic::on_unimplemented(
            message = #message,
            label = "this step returns `{Self}`",
            note = "let the pipeline return `{Self}`, or a `Result` of that"
        )]
        trait FitsResult<Out> {
            fn finish(self) -> Out;
        }

        #[diagnostic::do_not_recommend]
        impl<T: #private::pipelines::EndOutput<Out>, Out> FitsResult<Out> for T {
            fn finish(self) -> Out {
                #private::pipelines::EndOutput::finish(self)
            }
        }

        #function
    })
}

fn text(path: &Path) -> String {
    path.to_token_stream().to_string().replace(' ', "")
}
