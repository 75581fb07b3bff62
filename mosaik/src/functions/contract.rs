//! The options common to the handlers and callers of a function.

use std::sync::Arc;

use crate::{
    discovery::PeerInfo,
    eligibility::Require,
    id::{FunctionId, UniqueId},
    schema::released_type_name,
    schema::sealed::ZoneLabel,
    tickets::{TicketValidator, ZoneRef, Zones},
};

/// Ticket validators, all of which a peer must pass.
pub(super) type Validators = Vec<Arc<dyn TicketValidator>>;

/// A function's id, this side's predicates, and the tickets required of each side.
#[derive(Clone, Default, derive_more::Debug)]
pub(super) struct Contract {
    pub(super) function_id: Option<FunctionId>,
    /// Predicates on the remote peer.
    #[debug("{}", require.len())]
    pub(super) require: Vec<Require>,
    #[debug("{}", of_callers.len())]
    pub(super) of_callers: Validators,
    #[debug("{}", of_handlers.len())]
    pub(super) of_handlers: Validators,
    /// The trust zone of both.
    #[debug(skip)]
    pub(super) zone: Option<ZoneRef>,
}

/// The ids by which handlers and callers meet, and their trust zone.
pub(super) struct FunctionAddress {
    pub(super) id: FunctionId,
    /// The id at nodes that lack the validators which are dry runs here; `None` if there are none.
    pub(super) former_id: Option<FunctionId>,
    pub(super) zone: Option<&'static ZoneLabel>,
}

impl Contract {
    pub(super) fn of(function_id: Option<FunctionId>) -> Self {
        Self { function_id, ..Self::default() }
    }

    pub(super) fn require(&mut self, holds: impl Fn(&PeerInfo) -> bool + Send + Sync + 'static) {
        self.require.push(Arc::new(holds));
    }

    /// Enters the trust zone, if there is one, and adds its validators.
    pub(super) fn enter<Req, Res>(&mut self, zones: &Zones) -> FunctionAddress {
        let by_types = || UniqueId::hash(released_type_name::<(Req, Res)>().as_bytes());
        self.enter_as(self.function_id.unwrap_or_else(by_types), zones)
    }

    /// The ids include the validators, so both sides must require the same tickets.
    fn enter_as(&mut self, mut id: FunctionId, zones: &Zones) -> FunctionAddress {
        let mut former_id = id;
        for validator in self.of_callers.iter().chain(&self.of_handlers) {
            id = id.derive(validator.signature());
            if !validator.__is_dry_run() {
                former_id = former_id.derive(validator.signature());
            }
        }

        let zone = self.zone.as_ref().map(|zone| zones.enter(zone));
        if let Some(zone) = &zone {
            self.of_callers.extend(zone.validators());
            self.of_handlers.extend(zone.validators());
            [id, former_id] = [id, former_id].map(|id| id.derive(zone.digest().as_bytes()));
        }

        let former_id = (former_id != id).then_some(former_id);
        FunctionAddress { id, former_id, zone: zone.map(|zone| zone.label()) }
    }

    /// The function's name in logs.
    pub(super) fn name(&self, id: FunctionId) -> Arc<str> {
        self.function_id.unwrap_or(id).name().into()
    }

    /// The text that the function's id was made from, if it is known.
    pub(super) fn intent(&self) -> Option<Arc<str>> {
        self.function_id?.recent_text().map(Arc::from)
    }
}
