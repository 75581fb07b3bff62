//! Starts and stops the machines.

use std::collections::BTreeMap;

use mosaik::{
    Network, PeerId,
    network::{NetworkBuilder, RotatedKeys},
    testing::{Simulation, reconfigure},
};
use mosaik_extended_tests::ledger::employ;

use super::{
    Place,
    bank::{self, Books},
    confidential,
    journal::Journal,
    program::Program,
};

/// The index of the operator's node, which is also the bootstrap node. No fault hits it.
const OPERATOR: usize = 0;

/// The build and the flags with which the deployment starts each process.
#[derive(Clone, Copy, Default)]
pub(super) struct Release {
    pub(super) build: u32,
    pub(super) has_new_types: bool,
    pub(super) rotated_keys: Option<RotatedKeys>,
    /// It is set if the machines are confidential.
    pub(super) image: Option<u8>,
}

impl Release {
    fn configure(self, builder: NetworkBuilder) -> NetworkBuilder {
        let builder = builder.with_build_id(format!("build-{}", self.build));
        match self.rotated_keys {
            Some(keys) => builder.with_rotated_keys(bank::NAME, keys),
            None => builder,
        }
    }

    async fn start(self, node: &Network, place: Place, journal: &Journal) -> Program {
        match (self.image, place) {
            (Some(_), Place::Outsider(_)) => {
                confidential::attest(node, confidential::FOREIGN_IMAGE).await
            }
            (Some(image), _) => confidential::attest(node, image).await,
            (None, _) => {}
        }
        Program::start(node, place, self.has_new_types, journal)
    }
}

/// The machine at one place.
pub(super) struct Machine {
    /// Its index in [`Fleet::nodes`].
    pub(super) node: usize,
    pub(super) release: Release,
    /// `None` while its process does not run.
    pub(super) program: Option<Program>,
}

pub(super) struct Fleet {
    simulation: Simulation,
    journal: Journal,
    /// The last node of each machine that has ever run.
    pub(super) nodes: Vec<Network>,
    pub(super) machines: BTreeMap<Place, Machine>,
    /// The release of new machines.
    pub(super) release: Release,
}

impl Fleet {
    pub(super) async fn new(simulation: Simulation, journal: Journal) -> Self {
        let nodes = simulation.nodes(1).await;
        employ(&nodes[OPERATOR]);
        Self { simulation, journal, nodes, machines: BTreeMap::new(), release: Release::default() }
    }

    pub(super) fn operator(&self) -> &Network {
        &self.nodes[OPERATOR]
    }

    /// Starts a machine with an empty disk.
    pub(super) async fn add(&mut self, place: Place, flags: fn(NetworkBuilder) -> NetworkBuilder) {
        let mut builder = self.simulation.builder_with_disk().with_roles(place.roles());
        if self.release.image.is_some() {
            builder = confidential::configure(builder);
        }
        let node = flags(self.release.configure(builder)).build().await.expect("a node starts");
        tracing::info!(?place, id = %node.local().id().fmt_short(), "a new machine");
        let _ = node.discovery().dial(self.operator().local().addr()).await;

        let program = self.release.start(&node, place, &self.journal).await;
        let machine =
            Machine { node: self.nodes.len(), release: self.release, program: Some(program) };
        self.machines.insert(place, machine);
        self.nodes.push(node);
    }

    /// Stops a machine's process in order if it runs, and starts it with the machine's release.
    pub(super) async fn restart(&mut self, place: Place) {
        let machine = self.machines.get_mut(&place).expect("the place is taken");
        let release = machine.release;

        // All other nodes of the list would become its bootstrap peers.
        self.nodes.swap(OPERATOR + 1, machine.node);
        reconfigure(&mut self.nodes[..2], 1, |builder| release.configure(builder)).await;
        self.nodes.swap(OPERATOR + 1, machine.node);

        let node = &self.nodes[machine.node];
        machine.program = Some(release.start(node, place, &self.journal).await);
    }

    /// Returns the running machines that belong to the deployment.
    pub(super) fn running(&self) -> impl Iterator<Item = (Place, &Network)> {
        let running = self.machines.iter().filter(|(place, machine)| {
            machine.program.is_some() && !matches!(place, Place::Outsider(_))
        });
        running.map(|(place, machine)| (*place, &self.nodes[machine.node]))
    }

    pub(super) fn members(&self) -> Vec<Place> {
        self.machines.keys().copied().filter(|place| matches!(place, Place::Member(_))).collect()
    }

    pub(super) fn id(&self, place: Place) -> PeerId {
        self.nodes[self.machines[&place].node].local().id()
    }

    pub(super) fn books(&self, place: Place) -> Option<Books> {
        self.machines.get(&place)?.program.as_ref()?.copy.as_ref()?.books()
    }
}
