//! Definitions of functions, as values and as types.

use super::{CallContext, handler};
use crate::{id::UniqueId, network::Network, schema::Sent, schema::released_type_name};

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
