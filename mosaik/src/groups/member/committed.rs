//! The results of commands and queries, with their log positions.

use std::{
    cmp::Ordering,
    fmt::{self, Display, Formatter},
    ops::Deref,
};

use serde::{Deserialize, Serialize};

use crate::groups::{
    replica::machine::StateMachine,
    types::index::{Index, IndexRange},
};

/// A command's response and log index; it **compares and prints as the index**, not the response.
///
/// So `group.execute(command).await? == 5` tests the index, although the value dereferences to the
/// response. Name the part that you mean: [`response`](Self::response) or [`index`](Self::index).
///
/// ```
/// # use mosaik::groups::Committed;
/// fn report(deposited: Committed<u64>) {
///     if deposited.response > 100 {
///         println!("command {}: the balance is {}", deposited.index(), deposited.response);
///     }
/// }
/// ```
#[derive(Clone, Copy, derive_more::Debug)]
pub struct Committed<R> {
    index: Index,
    /// The state machine's response. `Debug` leaves it out: it need not be printable.
    #[debug(skip)]
    pub response: R,
}

impl<R> Committed<R> {
    pub(crate) fn new(index: Index, response: R) -> Self {
        Self { index, response }
    }

    /// Returns the command's log index.
    pub const fn index(&self) -> Index {
        self.index
    }

    /// The response by value.
    pub fn into_response(self) -> R {
        self.response
    }
}

impl<R> Deref for Committed<R> {
    type Target = R;

    fn deref(&self) -> &R {
        &self.response
    }
}

impl<R> Display for Committed<R> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Display::fmt(&self.index, f)
    }
}

/// Compares by index, like all comparisons of this type.
impl<R, S> PartialEq<Committed<S>> for Committed<R> {
    fn eq(&self, other: &Committed<S>) -> bool {
        self.index == other.index
    }
}

impl<R> Eq for Committed<R> {}

impl<R, S> PartialOrd<Committed<S>> for Committed<R> {
    fn partial_cmp(&self, other: &Committed<S>) -> Option<Ordering> {
        self.index.partial_cmp(&other.index)
    }
}

impl<R> Ord for Committed<R> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.index.cmp(&other.index)
    }
}

impl<R> PartialEq<Committed<R>> for Index {
    fn eq(&self, other: &Committed<R>) -> bool {
        *self == other.index
    }
}

impl<R> PartialOrd<Committed<R>> for Index {
    fn partial_cmp(&self, other: &Committed<R>) -> Option<Ordering> {
        self.partial_cmp(&other.index)
    }
}

macro_rules! compares_as_index {
    ($($other:ty)*) => {$(
        impl<R> PartialEq<$other> for Committed<R> {
            fn eq(&self, other: &$other) -> bool {
                self.index == *other
            }
        }

        impl<R> PartialOrd<$other> for Committed<R> {
            fn partial_cmp(&self, other: &$other) -> Option<Ordering> {
                self.index.partial_cmp(other)
            }
        }
    )*};
}

compares_as_index!(Index u8 u16 u32 u64 i8 i16 i32 i64);

impl<R> From<Committed<R>> for Index {
    fn from(committed: Committed<R>) -> Self {
        committed.index
    }
}

impl<R> From<&Committed<R>> for Index {
    fn from(committed: &Committed<R>) -> Self {
        committed.index
    }
}

/// A batch's responses and log indices; it **compares, prints and searches as the range of indices**.
///
/// So [`contains`](Self::contains), [`first`](Self::first) and [`last`](Self::last) concern indices,
/// although the value dereferences to the responses. Name the part that you mean:
/// [`responses`](Self::responses) or [`range`](Self::range).
#[derive(Clone, derive_more::Debug)]
pub struct CommittedMany<R> {
    range: IndexRange,
    /// The state machine's responses, one for each command. `Debug` leaves them out: they need not be
    /// printable.
    #[debug(skip)]
    pub responses: Vec<R>,
}

impl<R> CommittedMany<R> {
    pub(crate) fn new(first: Index, responses: Vec<R>) -> Self {
        let last = first + (responses.len() as u64).saturating_sub(1);
        Self { range: first..=last, responses }
    }

    /// Returns the log indices of the commands.
    pub fn range(&self) -> IndexRange {
        self.range.clone()
    }

    /// Returns the index of the first command.
    pub const fn first(&self) -> Index {
        *self.range.start()
    }

    /// Returns the index of the last command.
    pub const fn last(&self) -> Index {
        *self.range.end()
    }

    /// Returns true if one of the commands has this index.
    pub fn contains<I>(&self, index: &I) -> bool
    where
        I: ?Sized + PartialOrd<Index>,
        Index: PartialOrd<I>,
    {
        self.range.contains(index)
    }

    /// The responses by value.
    pub fn into_responses(self) -> Vec<R> {
        self.responses
    }
}

impl<R> Deref for CommittedMany<R> {
    type Target = [R];

    fn deref(&self) -> &[R] {
        &self.responses
    }
}

impl<R> PartialEq<IndexRange> for CommittedMany<R> {
    fn eq(&self, other: &IndexRange) -> bool {
        self.range == *other
    }
}

impl<R> PartialEq<CommittedMany<R>> for IndexRange {
    fn eq(&self, other: &CommittedMany<R>) -> bool {
        *self == other.range
    }
}

impl<R> From<CommittedMany<R>> for IndexRange {
    fn from(committed: CommittedMany<R>) -> Self {
        committed.range
    }
}

/// `[first..last]`
impl<R> Display for CommittedMany<R> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "[{}..{}]", self.first(), self.last())
    }
}

/// The result of a query, and the position of the state that gave it.
///
/// It dereferences to the result, and compares and prints as the result does.
#[derive(derive_more::Debug, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct QueryResultAt<M: StateMachine> {
    /// The result.
    pub result: M::QueryResult,
    /// The index of the last command that the state had applied.
    pub at_position: Index,
}

impl<M: StateMachine> QueryResultAt<M> {
    pub(crate) fn new(result: M::QueryResult, at_position: Index) -> Self {
        Self { result, at_position }
    }
}

impl<M: StateMachine> Clone for QueryResultAt<M> {
    fn clone(&self) -> Self {
        Self { result: self.result.clone(), at_position: self.at_position }
    }
}

impl<M: StateMachine> Deref for QueryResultAt<M> {
    type Target = M::QueryResult;

    fn deref(&self) -> &M::QueryResult {
        &self.result
    }
}

impl<M: StateMachine> PartialEq<M::QueryResult> for QueryResultAt<M>
where
    M::QueryResult: PartialEq,
{
    fn eq(&self, other: &M::QueryResult) -> bool {
        self.result == *other
    }
}

impl<M: StateMachine> Display for QueryResultAt<M>
where
    M::QueryResult: Display,
{
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Display::fmt(&self.result, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::replica::machine::NoOp;

    #[test]
    fn committed_derefs_to_its_response_and_compares_by_index() {
        let committed = Committed::new(Index(4), "four".to_owned());
        assert_eq!(committed.len(), 4);
        assert_eq!(committed, 4);
        assert_eq!(committed, Index(4));
        assert_eq!(Index(4), committed);
        assert!(committed < Committed::new(Index(5), ()));
        assert_eq!(Index::from(&committed), 4);
        assert_eq!(committed.to_string(), "4");
        assert_eq!(committed.into_response(), "four");
    }

    #[test]
    fn numeric_response_is_not_compared_or_printed() {
        let committed = Committed::new(Index(4), 5_u64);
        assert!(committed == 4 && committed != 5);
        assert_eq!((committed.response, committed.to_string().as_str()), (5, "4"));
    }

    #[test]
    fn commands_of_one_call_have_consecutive_indices() {
        let committed = CommittedMany::new(Index(2), vec!["a", "b", "c"]);
        assert_eq!(committed, Index(2)..=Index(4));
        assert_eq!(Index(2)..=Index(4), committed);
        assert_eq!((committed.len(), committed[1]), (3, "b"));
        assert_eq!((committed.first(), committed.last()), (Index(2), Index(4)));
        assert!(committed.contains(&Index(4)) && !committed.contains(&Index(5)));
        assert_eq!(committed.to_string(), "[2..4]");
    }

    #[test]
    fn query_result_keeps_its_position() {
        let at = QueryResultAt::<NoOp>::new((), Index(3));
        assert_eq!(at, ());
        assert_eq!(at.clone().at_position, 3);
    }
}
