//! The state that upper layers keep for a member, and whose types this layer cannot name: `MethodTickets`,
//! `Outboxes`, `QueryTimes` and `TimerDeadlines`.
//!
//! A value belongs here only if parts that are started apart share it. Otherwise it is a field of its user.

use std::{any::Any, sync::OnceLock};

/// One value of each type. It only grows, so a lookup takes no lock and returns a plain reference.
#[derive(Default)]
pub(super) struct ServiceList(OnceLock<(Box<dyn Any + Send + Sync>, Box<ServiceList>)>);

impl ServiceList {
    pub(crate) fn get<T: Default + Send + Sync + 'static>(&self) -> &T {
        let (first, rest) = self.0.get_or_init(|| (Box::new(T::default()), Box::default()));
        first.downcast_ref().unwrap_or_else(|| rest.get())
    }
}
