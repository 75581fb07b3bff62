//! The reports of handlers and callers to operators.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    Functions,
    protocol::{HandlerTypes, Response},
    served::ServedFunction,
};
use crate::{
    id::{FunctionId, PeerId},
    schema::{
        Fingerprint, Schema,
        declaration::{Declaration, Declarations, TypeReport},
        evolution::Layout,
        sealed::ZoneLabel,
    },
};

/// The declaration and the state of a handler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HandlerReport {
    /// The function. Its types have the roles `request`, `response` (`item` if it responds with a
    /// stream) and `error`.
    pub declaration: Declaration,
    /// The digest of all three types. A caller with another one converts its calls, or is refused.
    pub fingerprint: Fingerprint,
    /// The number of calls that got a response.
    pub served: u64,
    /// The number of admitted calls that got none.
    pub failed: u64,
    /// The number of calls in progress.
    pub inflight: u64,
    /// The number of served calls whose response was the function's own error; `None` from a node of
    /// a release that does not report it.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub errors: Option<u64>,
}

/// The declaration and the state of a caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CallerReport {
    /// The function, with the types of [`HandlerReport::declaration`].
    pub declaration: Declaration,
    /// The digest of all three types. Calls to a handler with another one are converted, or refused.
    pub fingerprint: Fingerprint,
    /// The handlers that it may call.
    pub handlers: Vec<PeerId>,
}

/// The parts of a function's declaration that calls with equal types do not need.
#[derive(Clone, Debug)]
pub(super) struct FunctionProfile {
    pub(super) schemas: fn() -> [(&'static str, Arc<Schema>); 3],
    pub(super) zone: Option<&'static ZoneLabel>,
    max_concurrent: Option<usize>,
}

impl FunctionProfile {
    pub(super) fn of<Req, Res: Response<Req, E>, E>(
        zone: Option<&'static ZoneLabel>,
        max_concurrent: Option<usize>,
    ) -> Self {
        Self { schemas: Res::schemas, zone, max_concurrent }
    }

    /// Returns the function's types, with as many schemas as fit into a short message.
    pub(super) fn types(&self) -> Vec<TypeReport> {
        let mut declarations = Declarations::within(48 * 1024);
        declarations.declare((FunctionId::zero(), None), None, (self.schemas)()).types
    }

    /// Returns the layouts of request, response and error. The first call traces them.
    pub(super) fn layouts(&self) -> Option<[Arc<Layout>; 3]> {
        let [request, response, error] =
            (self.schemas)().map(|(_, schema)| schema.layout().cloned());
        Some([request?, response?, error?])
    }

    pub(super) fn handler_types(&self, layout_id: u64) -> HandlerTypes {
        let layouts = self.layouts().map(|layouts| layouts.map(Arc::unwrap_or_clone));
        HandlerTypes { reports: self.types(), layout_id, layouts }
    }
}

impl Functions {
    pub(crate) fn handler_reports(&self, declarations: &mut Declarations) -> Vec<HandlerReport> {
        let mut reports = Vec::new();
        for service in self.0.registry.services() {
            let ServedFunction { id, intent, profile, stats, .. } = &*service;
            let declaration = declarations
                .declare((*id, intent.as_deref()), profile.zone, (profile.schemas)())
                .options("max_concurrent", profile.max_concurrent)
                .options("conditions", Some(service.require.len()).filter(|count| *count > 0))
                .options("tickets", service.validators.iter().map(|validator| validator.name()));
            reports.push(HandlerReport {
                declaration,
                fingerprint: service.types,
                served: stats.served() as u64,
                failed: stats.failed() as u64,
                inflight: stats.inflight() as u64,
                errors: Some(stats.errors() as u64),
            });
        }
        reports
    }

    /// Reports one caller for each function and type, since programs often build one for each call.
    pub(crate) fn caller_reports(&self, declarations: &mut Declarations) -> Vec<CallerReport> {
        let mut callers = self.0.callers.open();
        callers.sort_by_key(|caller| (caller.id, caller.types));
        callers.dedup_by_key(|caller| (caller.id, caller.types));

        let mut reports = Vec::new();
        for caller in callers {
            let declaration = declarations
                .declare((caller.id, caller.intent()), caller.zone, (caller.profile.schemas)())
                .option("timeout", format_args!("{:?}", caller.call_timeout))
                .options("idempotent", caller.is_idempotent.then_some(true))
                .options("tickets", caller.validators.iter().map(|validator| validator.name()));
            let handlers = caller.handlers();
            reports.push(CallerReport { declaration, fingerprint: caller.types, handlers });
        }
        reports
    }
}
