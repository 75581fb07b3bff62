//! Definitions of functions, as values and as types.

use std::{
    future::Future,
    hash::{Hash, Hasher},
    marker::PhantomData,
};

use super::{CallContext, handler};
use crate::{
    id::{FunctionId, UniqueId},
    network::Network,
    schema::Sent,
    schema::released_type_name,
};

/// A function that takes `Req` and returns `Res`, or its own error `E`, under a name.
#[derive(derive_more::Debug)]
#[doc(hidden)]
pub struct FunctionDef<Req, Res, E = ()> {
    /// The name; `None` is one that follows from the names of request and response.
    pub function_id: Option<FunctionId>,
    #[debug(skip)]
    types: PhantomData<fn(Req) -> Result<Res, E>>,
}

impl<Req, Res, E> FunctionDef<Req, Res, E> {
    /// The function that is named by its types.
    #[must_use]
    pub const fn new() -> Self {
        Self { function_id: None, types: PhantomData }
    }

    /// The function of this name.
    #[must_use]
    pub const fn with_function_id(self, function_id: FunctionId) -> Self {
        Self { function_id: Some(function_id), types: PhantomData }
    }
}

impl<Req, Res, E> Copy for FunctionDef<Req, Res, E> {}

impl<Req, Res, E> Clone for FunctionDef<Req, Res, E> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Req, Res, E> Default for FunctionDef<Req, Res, E> {
    fn default() -> Self {
        Self::new()
    }
}

impl<Req, Res, E> PartialEq for FunctionDef<Req, Res, E> {
    fn eq(&self, other: &Self) -> bool {
        self.function_id == other.function_id
    }
}

impl<Req, Res, E> Eq for FunctionDef<Req, Res, E> {}

impl<Req, Res, E> Hash for FunctionDef<Req, Res, E> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.function_id.hash(state);
    }
}

/// A function with a state of its own, written as a type: an alternative to closures and to
/// `#[mosaik::function]`.
pub trait Function: Send + Sync + 'static {
    /// The request type.
    type Req: Sent + Send;
    /// The response type.
    type Res: Sent + Send;
    /// The function's error type.
    type Err: Sent + Send;

    /// Works on one call. Several may be under way at once.
    fn call(
        &self,
        request: Self::Req,
        context: CallContext,
    ) -> impl Future<Output = Result<Self::Res, Self::Err>> + Send;

    /// The id by which handlers and callers meet. Default: one that follows from the names of the
    /// types, which is the same within one build.
    #[must_use]
    fn signature() -> UniqueId {
        UniqueId::hash(released_type_name::<(Self::Req, Self::Res, Self)>().as_bytes())
    }
}

/// A type that names a function which can be served; `#[mosaik::function]` implements it.
pub trait FunctionHandler {
    /// The request type.
    type Req;
    /// The response type.
    type Res;
    /// The function's error type.
    type Err;
    /// The handler type.
    type Handler;

    /// Serves the function with a closure, until the handle is dropped.
    ///
    /// # Errors
    /// If this node serves the function already, or cannot announce it.
    fn handler<F, Fut>(network: &Network, serve: F) -> Result<Self::Handler, handler::BuilderError>
    where
        F: Fn(Self::Req, CallContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Self::Res, Self::Err>> + Send + 'static;
}

/// A type that names a function which can be called; `#[mosaik::function]` implements it.
pub trait FunctionCaller {
    /// The caller type.
    type Caller;

    /// Creates a caller for any peer that serves the function.
    fn caller(network: &Network) -> Self::Caller;

    /// Creates a caller, and waits until a peer serves the function or the network has ended. Cancel safe.
    fn online_caller(
        network: &Network,
    ) -> impl Future<Output = Self::Caller> + Send + Sync + 'static;

    /// The declared `concurrency`, if it is a literal. Any other expression is for the handler's machine.
    #[doc(hidden)]
    const __CONCURRENCY: Option<usize> = None;
}

/// The handler type of a function.
#[doc(hidden)]
pub type HandlerOf<F> = <F as FunctionHandler>::Handler;

/// The caller type of a function.
#[doc(hidden)]
pub type CallerOf<F> = <F as FunctionCaller>::Caller;
