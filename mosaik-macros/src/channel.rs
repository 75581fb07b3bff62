//! The two ends of a stream, as `#[stream]` and `declare::stream!` both expand them.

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
pub(crate) struct Channel {
    pub(crate) krate: CratePath,
    pub(crate) vis: Visibility,
    pub(crate) name: Ident,
    /// As written.
    pub(crate) generics: Generics,
    /// True if the item contains values of the type parameters.
    pub(crate) carries_parameters: bool,
    pub(crate) id: ChannelId,
    /// The item type; `None` is the annotated type itself.
    pub(crate) datum: Option<Type>,
    pub(crate) producer: Option<ProducerEnd>,
    pub(crate) consumer: Option<ConsumerEnd>,
    /// True if the type gets `producer`, `consumer` and the like as inherent functions.
    pub(crate) constructors: bool,
}

/// The source of the stream's id.
pub(crate) enum ChannelId {
    /// The item type's own.
    OfDatum,
    /// The item's own, which is `Self` and has this name.
    OfSelf(Intent),
    /// A name beside the item's.
    Named(Intent),
    /// Whatever this evaluates to.
    Expr(Expr),
}

/// The producer's options.
#[derive(Default)]
pub(crate) struct ProducerEnd {
    pub(crate) buffer: Option<Expr>,
    pub(crate) on_lag: Option<OnLag>,
    pub(crate) disconnect_lagging: Option<Expr>,
    pub(crate) retain: Option<Expr>,
    pub(crate) max_consumers: Option<Expr>,
    pub(crate) require: Vec<Expr>,
    pub(crate) require_ticket: Vec<Expr>,
    pub(crate) zone: Option<Expr>,
    pub(crate) online_when: Option<Expr>,
}

impl ProducerEnd {
    /// The calls on the builder, except for the zone.
    fn calls(&self, private: &TokenStream) -> TokenStream {
        let Self { require, require_ticket, .. } = self;
        let buffer = self.buffer.iter();
        let on_lag = self.on_lag.iter().map(|on_lag| on_lag.tokens(private));
        let disconnect_lagging = self.disconnect_lagging.iter();
        let retain = self.retain.iter();
        let max_consumers = self.max_consumers.iter();
        let online_when = self.online_when.iter();
        quote! {
            #(.with_buffer_size(#buffer))*
            #(.on_lag(#on_lag))*
            #(.disconnect_lagging(#disconnect_lagging))*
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
pub(crate) enum OnLag {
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
pub(crate) struct ConsumerEnd {
    pub(crate) includes_local: bool,
    pub(crate) backoff: Option<Expr>,
    pub(crate) require: Vec<Expr>,
    pub(crate) require_ticket: Vec<Expr>,
    pub(crate) zone: Option<Expr>,
    pub(crate) online_when: Option<Expr>,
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
    /// The inherent items, and the traits `StreamProducer` and `StreamConsumer`.
    pub(crate) fn expand(&self) -> TokenStream {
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
            ChannelId::OfDatum => quote! {
                <#datum as #private::lock::Lockable<#private::lock::kind::stream>>::declaration()
            },
            ChannelId::Named(intent) => {
                named(intent.text_tokens(&self.krate), intent.text_tokens(&self.krate))
            }
            ChannelId::Expr(expr) => named(type_name(&self.name), quote!(#expr)),
        };
        Some(lockable(&self.krate, &self.name, &self.bounded(), &declaration))
    }

    /// The parameters with all bounds that impls need.
    pub(crate) fn bounded(&self) -> Generics {
        match self.carries_parameters {
            true => travelling(&self.generics, &self.krate.private()),
            false => self.generics.clone(),
        }
    }

    fn datum(&self) -> TokenStream {
        self.datum.as_ref().map_or_else(|| quote!(Self), |ty| quote!(#ty))
    }

    /// `.with_stream_id(…)`, where the item type does not determine the id.
    fn named(&self) -> Option<TokenStream> {
        match &self.id {
            ChannelId::OfDatum | ChannelId::OfSelf(_) => None,
            ChannelId::Named(intent) => {
                // Of the text, so that logs can name the stream.
                let text = intent.text_tokens(&self.krate);
                Some(quote!(.with_stream_id(#text)))
            }
            ChannelId::Expr(expr) => Some(quote!(.with_stream_id(#expr))),
        }
    }

    /// The item of `impl Datum` from which every builder of the type takes the options.
    pub(crate) fn datum_options(&self) -> Option<TokenStream> {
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
            Some(_) => quote!(#private::streams::producer::Named<#datum>),
            None => quote!(#private::streams::producer::Unnamed),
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
        quote! {
            /// Opens the producing end of this stream, or hands back the one that is open on this
            /// network already.
            #[must_use]
            #vis fn producer(#network: &#private::Network) -> #private::Producer<#datum> {
                <Self as #private::StreamProducer>::producer(#network)
            }

            /// Opens the producing end of this stream and waits until it is online.
            #vis fn online_producer(
                #network: &#private::Network,
            ) -> impl #private::core::future::Future<Output = #private::Producer<#datum>>
            + #private::core::marker::Send
            + #private::core::marker::Sync
            + 'static {
                <Self as #private::StreamProducer>::online_producer(#network)
            }
        }
    }

    fn consumer_constructors(&self) -> TokenStream {
        let private = self.krate.private();
        let vis = &self.vis;
        let datum = self.datum();
        let network = network();
        quote! {
            /// Opens a consuming end of this stream.
            #[must_use]
            #vis fn consumer(#network: &#private::Network) -> #private::Consumer<#datum> {
                <Self as #private::StreamConsumer>::consumer(#network)
            }

            /// Opens a consuming end of this stream and waits until it is online.
            #vis fn online_consumer(
                #network: &#private::Network,
            ) -> impl #private::core::future::Future<Output = #private::Consumer<#datum>>
            + #private::core::marker::Send
            + #private::core::marker::Sync
            + 'static {
                <Self as #private::StreamConsumer>::online_consumer(#network)
            }
        }
    }

    fn producer_impl(&self, end: &ProducerEnd) -> TokenStream {
        let private = self.krate.private();
        let name = &self.name;
        let datum = self.datum();
        let generics = self.bounded();
        let (impl_generics, type_generics, bounds) = generics.split_for_impl();
        let network = network();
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

            #[automatically_derived]
            #[allow(deprecated)]
            impl #impl_generics #private::StreamProducer for #name #type_generics #bounds {
                type Producer = #private::Producer<#datum>;

                fn producer(#network: &#private::Network) -> Self::Producer {
                    #private::opened(#network.streams().producer_for::<Self>().build())
                }

                fn online_producer(
                    #network: &#private::Network,
                ) -> impl #private::core::future::Future<Output = Self::Producer>
                + #private::core::marker::Send
                + #private::core::marker::Sync
                + 'static {
                    #private::online_producer(<Self as #private::StreamProducer>::producer(#network))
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
        let network = network();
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

            #[automatically_derived]
            #[allow(deprecated)]
            impl #impl_generics #private::StreamConsumer for #name #type_generics #bounds {
                type Consumer = #private::Consumer<#datum>;

                fn consumer(#network: &#private::Network) -> Self::Consumer {
                    #network.streams().consumer_for::<Self>().build()
                }

                fn online_consumer(
                    #network: &#private::Network,
                ) -> impl #private::core::future::Future<Output = Self::Consumer>
                + #private::core::marker::Send
                + #private::core::marker::Sync
                + 'static {
                    #private::online_consumer(<Self as #private::StreamConsumer>::consumer(#network))
                }
            }
        }
    }
}

/// The parameter of constructors: a name that expressions of the user cannot see.
fn network() -> Ident {
    Ident::new("network", Span::mixed_site())
}
