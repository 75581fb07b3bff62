//! The two ends of a stream: their options, builders and constructors.

use proc_macro2::{Span, TokenStream};
use quote::quote;
use syn::{Expr, Generics, Ident, Type, Visibility};

use crate::{
    crate_path::CratePath,
    generics::travelling,
    intent::Intent,
    lockable::{lockable, type_name},
};

/// Everything that is known about a stream when its constructors are written.
pub(super) struct Channel {
    pub(super) krate: CratePath,
    pub(super) vis: Visibility,
    pub(super) name: Ident,
    /// As written.
    pub(super) generics: Generics,
    pub(super) id: ChannelId,
    /// The item type; `None` is the annotated type itself.
    pub(super) datum: Option<Type>,
    pub(super) producer: Option<ProducerEnd>,
    pub(super) consumer: Option<ConsumerEnd>,
    /// True if the type gets `producer`, `consumer` and the like as inherent functions.
    pub(super) constructors: bool,
}

/// The source of the stream's id.
pub(super) enum ChannelId {
    /// The item's own, which is `Self` and has this name.
    OfSelf(Intent),
    /// A name beside the item's.
    Named(Intent),
    /// Whatever this evaluates to.
    Expr(Expr),
}

/// The producer's options.
#[derive(Default)]
pub(super) struct ProducerEnd {
    pub(super) buffer: Option<Expr>,
    pub(super) on_lag: Option<OnLag>,
    pub(super) retain: Option<Expr>,
    pub(super) max_consumers: Option<Expr>,
    pub(super) require: Vec<Expr>,
    pub(super) require_ticket: Vec<Expr>,
    pub(super) zone: Option<Expr>,
    pub(super) online_when: Option<Expr>,
}

impl ProducerEnd {
    /// The calls on the builder, except for the zone.
    fn calls(&self, private: &TokenStream) -> TokenStream {
        let Self { require, require_ticket, .. } = self;
        let buffer = self.buffer.iter();
        let on_lag = self.on_lag.iter().map(|on_lag| on_lag.tokens(private));
        let retain = self.retain.iter();
        let max_consumers = self.max_consumers.iter();
        let online_when = self.online_when.iter();
        quote! {
            #(.with_buffer_size(#buffer))*
            #(.on_lag(#on_lag))*
            #(.retain(#retain))*
            #(.with_max_consumers(#max_consumers))*
            #(.require(#require))*
            #(.require_ticket(#require_ticket))*
            #(.online_when(#online_when))*
        }
    }
}

/// The policy for a lagging consumer.
#[derive(Clone, Copy)]
pub(super) enum OnLag {
    Block,
    DropOldest,
    Disconnect,
}

impl OnLag {
    fn tokens(self, private: &TokenStream) -> TokenStream {
        match self {
            Self::Block => quote!(#private::OnLag::Block),
            Self::DropOldest => quote!(#private::OnLag::DropOldest),
            Self::Disconnect => quote!(#private::OnLag::Disconnect),
        }
    }
}

/// The consumer's options.
#[derive(Default)]
pub(super) struct ConsumerEnd {
    pub(super) includes_local: bool,
    pub(super) backoff: Option<Expr>,
    pub(super) require: Vec<Expr>,
    pub(super) require_ticket: Vec<Expr>,
    pub(super) zone: Option<Expr>,
    pub(super) online_when: Option<Expr>,
}

impl ConsumerEnd {
    /// The calls on the builder, except for the zone.
    fn calls(&self) -> TokenStream {
        let Self { require, require_ticket, .. } = self;
        let include_local = self.includes_local.then(|| quote!(.include_local()));
        let backoff = self.backoff.iter();
        let online_when = self.online_when.iter();
        quote! {
            #include_local
            #(.with_backoff(#backoff))*
            #(.require(#require))*
            #(.require_ticket(#require_ticket))*
            #(.online_when(#online_when))*
        }
    }
}

impl Channel {
    /// The inherent items, and the traits by which `producer_for` and `consumer_for` find the options.
    pub(super) fn expand(&self) -> TokenStream {
        let inherent = self.inherent();
        let producer = self.producer.as_ref().map(|end| self.producer_impl(end));
        let consumer = self.consumer.as_ref().map(|end| self.consumer_impl(end));
        let lockable = self.lockable();
        quote!(#inherent #producer #consumer #lockable)
    }

    /// A type that is its own item needs none, since it is a `Datum`.
    fn lockable(&self) -> Option<TokenStream> {
        let private = self.krate.private();
        let datum = self.datum();
        let named = |name: TokenStream, id: TokenStream| {
            quote! {
                #private::lock::LockDeclaration::stream(
                    #name,
                    #id,
                    #private::lock::ItemSchema::<#datum>::OF.__item_schema(),
                )
            }
        };

        let declaration = match &self.id {
            ChannelId::OfSelf(_) => return None,
            ChannelId::Named(intent) => {
                named(intent.text_tokens(&self.krate), intent.text_tokens(&self.krate))
            }
            ChannelId::Expr(expr) => named(type_name(&self.name), quote!(#expr)),
        };
        Some(lockable(&self.krate, &self.name, &self.bounded(), &declaration))
    }

    /// The parameters with all bounds that impls need.
    pub(super) fn bounded(&self) -> Generics {
        match self.datum {
            None => travelling(&self.generics, &self.krate.private()),
            Some(_) => self.generics.clone(),
        }
    }

    fn datum(&self) -> TokenStream {
        self.datum.as_ref().map_or_else(|| quote!(Self), |ty| quote!(#ty))
    }

    /// `.with_stream_id(…)`, where the item type does not determine the id.
    fn named(&self) -> Option<TokenStream> {
        match &self.id {
            ChannelId::OfSelf(_) => None,
            ChannelId::Named(intent) => {
                // Of the text, so that logs can name the stream.
                let text = intent.text_tokens(&self.krate);
                Some(quote!(.with_stream_id(#text)))
            }
            ChannelId::Expr(expr) => Some(quote!(.with_stream_id(#expr))),
        }
    }

    /// The item of `impl Datum` from which every builder of the type takes the options.
    pub(super) fn datum_options(&self) -> Option<TokenStream> {
        let private = self.krate.private();
        let producer = self.producer.as_ref()?.calls(&private);
        let consumer = self.consumer.as_ref()?.calls();
        if producer.is_empty() && consumer.is_empty() {
            return None;
        }

        let builder = Ident::new("__builder", Span::mixed_site());
        Some(quote! {
            fn __options() -> #private::core::option::Option<
                #private::std::boxed::Box<dyn #private::core::any::Any>,
            > {
                #private::core::option::Option::Some(#private::stream_options(
                    <Self as #private::Identity>::TYPE_ID,
                    |#builder| #builder #producer,
                    |#builder| #builder #consumer,
                ))
            }
        })
    }

    /// The state of a builder that has the declaration, and the calls that lead to it.
    fn declared(
        &self,
        calls: &TokenStream,
        zone: Option<&Expr>,
    ) -> (TokenStream, Option<TokenStream>) {
        let private = self.krate.private();
        let datum = self.datum();
        let named = self.named();
        let state = match named {
            Some(_) => quote!(#private::streams::Named<#datum>),
            None => quote!(#private::streams::Unnamed),
        };

        // A type that is its own item has the options in its `Datum`.
        let is_own_item = matches!(self.id, ChannelId::OfSelf(_));
        let zone = zone.into_iter();
        (state, (!is_own_item).then(|| quote!(#named #calls #(.zone(#zone))*)))
    }

    fn inherent(&self) -> TokenStream {
        let consts = self.consts();
        let has_producer = self.constructors && self.producer.is_some();
        let has_consumer = self.constructors && self.consumer.is_some();
        let producer = has_producer.then(|| self.producer_constructors());
        let consumer = has_consumer.then(|| self.consumer_constructors());
        if consts.is_empty() && producer.is_none() && consumer.is_none() {
            return TokenStream::new();
        }

        let name = &self.name;
        let generics = self.bounded();
        let (impl_generics, type_generics, bounds) = generics.split_for_impl();
        quote! {
            #[automatically_derived]
            #[allow(dead_code, deprecated, private_interfaces)]
            impl #impl_generics #name #type_generics #bounds {
                #consts
                #producer
                #consumer
            }
        }
    }

    fn consts(&self) -> TokenStream {
        let (ChannelId::OfSelf(intent) | ChannelId::Named(intent)) = &self.id else {
            return TokenStream::new();
        };

        let private = self.krate.private();
        let vis = &self.vis;
        let text = intent.text_tokens(&self.krate);
        let id = intent.id_tokens(&self.krate);
        let plain = self.generics.params.is_empty();
        let stream_id = plain.then(|| {
            quote! {
                /// The id of this stream: the hash of its intent.
                #vis const STREAM_ID: #private::StreamId = #id;
            }
        });

        quote! {
            /// The name of this stream.
            #vis const INTENT: &'static #private::str = #text;
            #stream_id
        }
    }

    fn producer_constructors(&self) -> TokenStream {
        let private = self.krate.private();
        let vis = &self.vis;
        let datum = self.datum();
        let network = network();
        let open = quote!(#private::opened(#network.streams().producer_for::<Self>().build()));
        quote! {
            /// Opens the producing end of this stream, or hands back the one that is open on this
            /// network already.
            #[must_use]
            #vis fn producer(#network: &#private::Network) -> #private::Producer<#datum> {
                #open
            }

            /// Opens the producing end of this stream and waits until it is online or has ended. Cancel safe.
            #vis fn online_producer(
                #network: &#private::Network,
            ) -> impl #private::core::future::Future<Output = #private::Producer<#datum>>
            + #private::core::marker::Send
            + #private::core::marker::Sync
            + 'static {
                #private::online_producer(#open)
            }
        }
    }

    fn consumer_constructors(&self) -> TokenStream {
        let private = self.krate.private();
        let vis = &self.vis;
        let datum = self.datum();
        let network = network();
        let open = quote!(#network.streams().consumer_for::<Self>().build());
        quote! {
            /// Opens a consuming end of this stream.
            #[must_use]
            #vis fn consumer(#network: &#private::Network) -> #private::Consumer<#datum> {
                #open
            }

            /// Opens a consuming end of this stream and waits until it is online or has ended. Cancel safe.
            #vis fn online_consumer(
                #network: &#private::Network,
            ) -> impl #private::core::future::Future<Output = #private::Consumer<#datum>>
            + #private::core::marker::Send
            + #private::core::marker::Sync
            + 'static {
                #private::online_consumer(#open)
            }
        }
    }

    fn producer_impl(&self, end: &ProducerEnd) -> TokenStream {
        let private = self.krate.private();
        let name = &self.name;
        let datum = self.datum();
        let generics = self.bounded();
        let (impl_generics, type_generics, bounds) = generics.split_for_impl();
        let streams = Ident::new("__streams", Span::mixed_site());
        let (state, calls) = self.declared(&end.calls(&private), end.zone.as_ref());

        quote! {
            #[automatically_derived]
            #[allow(deprecated)]
            impl #impl_generics #private::streams::DeclaredProducer for #name #type_generics #bounds {
                type ProducerBuilder<'__s> = #private::streams::producer::Builder<'__s, #datum, #state>;

                fn __producer_builder(#streams: &#private::streams::Streams) -> Self::ProducerBuilder<'_> {
                    #streams.producer::<#datum>() #calls .__declared()
                }
            }
        }
    }

    fn consumer_impl(&self, end: &ConsumerEnd) -> TokenStream {
        let private = self.krate.private();
        let name = &self.name;
        let datum = self.datum();
        let generics = self.bounded();
        let (impl_generics, type_generics, bounds) = generics.split_for_impl();
        let streams = Ident::new("__streams", Span::mixed_site());
        let (state, calls) = self.declared(&end.calls(), end.zone.as_ref());

        quote! {
            #[automatically_derived]
            #[allow(deprecated)]
            impl #impl_generics #private::streams::DeclaredConsumer for #name #type_generics #bounds {
                type ConsumerBuilder<'__s> = #private::streams::consumer::Builder<'__s, #datum, #state>;

                fn __consumer_builder(#streams: &#private::streams::Streams) -> Self::ConsumerBuilder<'_> {
                    #streams.consumer::<#datum>() #calls
                }
            }
        }
    }
}

/// The parameter of constructors: a name that expressions of the user cannot see.
fn network() -> Ident {
    Ident::new("network", Span::mixed_site())
}
