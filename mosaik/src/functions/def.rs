//! A function that is written as a type.

use super::CallContext;
use crate::{
    id::UniqueId,
    schema::{Sent, released_type_name},
};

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
