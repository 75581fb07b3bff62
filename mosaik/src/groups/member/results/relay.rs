//! The state with which an unconfirmed member gets results from its leader.

use std::{
    any::Any,
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use tokio::sync::watch;

use crate::{
    discovery::Discovery,
    functions::{FunctionId, Functions, HandlerPool, PeerCaller},
    groups::replica::{config::GroupConfig, encoding::session_id::SessionId},
    schema::Sent,
    util::sync::Mutex,
};

pub(crate) struct LeaderRelay {
    functions: Functions,
    /// Created on first use, like the callers: most members never need them.
    members: OnceLock<HandlerPool>,
    callers: Mutex<BTreeMap<FunctionId, Arc<dyn Any + Send + Sync>>>,
    /// The last call of this node that was applied here without passing its response on.
    pub(crate) withheld: watch::Sender<Option<(SessionId, u64)>>,
}

impl LeaderRelay {
    pub(super) fn new(functions: Functions) -> Self {
        Self {
            functions,
            members: OnceLock::new(),
            callers: Mutex::default(),
            withheld: watch::Sender::default(),
        }
    }

    /// Returns the caller of a function that the members serve.
    pub(crate) fn caller<Req: Sent, Res: Sent>(
        &self,
        config: &GroupConfig,
        discovery: &Discovery,
        id: FunctionId,
    ) -> Arc<PeerCaller<Req, Res, ()>> {
        let members = self.members.get_or_init(|| {
            let deltas = discovery.group_members(config.id);
            self.functions.handler_pool(
                config.title.name.clone(),
                deltas,
                config.validators.clone(),
                config.zone,
            )
        });

        let mut callers = self.callers.lock();
        let caller =
            callers.entry(id).or_insert_with(|| Arc::new(members.caller::<Req, Res, ()>(id)));
        caller.clone().downcast().expect("a member calls a function with the types that it serves")
    }
}
