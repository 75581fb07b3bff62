//! Starts discovery: its state, the handlers of its streams, its tasks and its sources.

use std::{path::Path, sync::Arc};

use iroh::SecretKey;
use tokio::sync::mpsc;

#[cfg(any(feature = "dht", feature = "mdns"))]
use super::sources;
use super::{
    CatalogGate, Config, Discovery, Error,
    gossip::{Gossip, Neighbors},
    reach::{AddressBook, PeerConnector},
    request,
    rtt::{self, Probes},
    search::PeerSearch,
    shared::DiscoveryState,
    sources::{BootstrapSource, LocalDirectory, LocalSource, PeerSource, RememberedSource},
    worker::{self, CatalogSyncLimiter, DiscoveryInputs, Worker},
};
use crate::{
    id::{NetworkId, PeerId},
    system::{clock::Clock, random::Random, tasks::Tasks},
    transport::{StreamKind, Transport},
};

/// The capacity of the worker's queues. Beyond it, commands wait and notices are dropped.
const COMMANDS_BACKLOG: usize = 256;

/// The arguments of [`start`].
pub(crate) struct DiscoveryParts {
    pub(crate) network_id: NetworkId,
    /// The network's name in logs.
    pub(crate) network_name: Arc<str>,
    pub(crate) secret_key: SecretKey,
    /// Not yet listening: its handlers and its address book are set here.
    pub(crate) transport: Transport,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    /// Cancelled only after [`Discovery::depart`].
    pub(crate) tasks: Tasks,
    pub(crate) config: Config,
    /// The gate that admits peers. Without one, all are admitted.
    pub(crate) gate: Option<Box<dyn CatalogGate>>,
}

/// The settings of the peer sources that come from outside discovery's configuration.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SourceOptions<'a> {
    pub(crate) data_dir: Option<&'a Path>,
    /// True if groups wait for a bootstrap node to respond.
    pub(crate) awaits_bootstrap: bool,
    /// True if groups wait for the first lookup in the DHT.
    pub(crate) awaits_dht: bool,
}

/// Starts discovery. At return, this node can be found on this machine.
///
/// # Errors
/// [`Error::TooLarge`] if the configured tags do not fit into a record.
pub(crate) fn start(parts: DiscoveryParts) -> Result<Discovery, Error> {
    let DiscoveryParts { network_id, secret_key, transport, clock, random, .. } = parts;
    let DiscoveryParts { tasks, config, gate, network_name, .. } = parts;
    let addresses = transport.addr();
    let address = addresses.borrow().clone();

    let (notices_sender, notices) = mpsc::channel(COMMANDS_BACKLOG);
    // A full queue may drop notices: the hello of a peer's new run also closes the old
    // connections, and the other notices recur.
    let on_notice = move |notice| {
        let _ = notices_sender.try_send(notice);
    };

    let start = transport.start();
    let me = secret_key.public();
    let shared =
        DiscoveryState::new(network_id, secret_key, clock, &config, start, address, on_notice)?;
    let shared = Arc::new(shared.with_gate(gate));

    let local = open_local_directory(&config, &network_id, me, &shared);
    let book = AddressBook { shared, local, tasks: tasks.clone() };
    let (commands, commands_received) = mpsc::channel(COMMANDS_BACKLOG);
    let gossip = Gossip {
        shared: book.shared.clone(),
        neighbors: Arc::new(Neighbors::new(me, config.announce_interval)),
        commands: commands.clone(),
    };
    let search = Arc::new(PeerSearch::new(transport.clone()));
    let reach = PeerConnector { book, transport, commands, search };
    serve(&reach, gossip.clone());

    let inputs = DiscoveryInputs {
        commands: commands_received,
        links: reach.transport.events(),
        addresses,
        notices,
    };
    let worker = Worker::new(reach.clone(), &config, random.clone(), tasks.clone(), gossip);
    tasks.spawn("discovery.worker", worker.run(inputs));

    let config = Arc::new(config);
    let probes = Probes::default();
    let probing = rtt::run(reach.clone(), probes.clone(), config.clone(), random);
    tasks.spawn("discovery.rtt", probing);
    Ok(Discovery { reach, tasks, config, probes, network_name })
}

/// Writes this node's record into the local directory. A node that cannot is found by other ways,
/// and tries again later.
fn open_local_directory(
    config: &Config,
    network: &NetworkId,
    me: PeerId,
    shared: &DiscoveryState,
) -> Option<Arc<LocalDirectory>> {
    if !config.local {
        return None;
    }

    let directory = LocalDirectory::new(config.local_directory.as_deref(), network, me);
    if let Err(error) = directory.keep(&shared.local()) {
        tracing::warn!(
            %error,
            "cannot use the local directory; check its permissions (mode 0700), choose another \
             with `with_local_directory`, or set `with_local(false)`"
        );
    }
    Some(Arc::new(directory))
}

fn serve(reach: &PeerConnector, gossip: Gossip) {
    // The transport keeps these for good: they must not hold the transport itself.
    let book = reach.book.clone();
    reach.transport.set_lookup(Arc::new(move |peer| {
        let book = book.clone();
        Box::pin(async move { book.lookup(&peer).await })
    }));

    reach.transport.serve(StreamKind::Gossip, move |link, send, recv| {
        let gossip = gossip.clone();
        async move { gossip.serve(link, send, recv).await }
    });

    let shared = reach.shared().clone();
    let commands = reach.commands.clone();
    let limiter = Arc::new(CatalogSyncLimiter::new());
    reach.transport.serve(StreamKind::Sync, move |link, send, recv| {
        let shared = shared.clone();
        let commands = commands.clone();
        let limiter = limiter.clone();
        async move { worker::serve_sync(&shared, &limiter, &commands, link, send, recv).await }
    });

    let shared = reach.shared().clone();
    reach.transport.serve(StreamKind::Discovery, move |link, send, recv| {
        let shared = shared.clone();
        async move { request::serve(&shared, &link, send, recv).await }
    });
}

pub(super) fn run_sources(
    reach: &PeerConnector,
    config: &Config,
    options: SourceOptions<'_>,
    random: &Random,
    tasks: &Tasks,
) {
    let local = reach.book.local.clone().map(|directory| LocalSource::new(directory, random));
    let bootstrap = BootstrapSource::new(config, random.clone());
    let remembered = options
        .data_dir
        .map(|path| RememberedSource::open(path, &reach.search, config.is_confined));

    if options.awaits_bootstrap {
        let names = bootstrap.iter().flat_map(BootstrapSource::node_names);
        names.for_each(|name| reach.search.expect_bootstrap(name));
    }
    reach.search.set_awaits_dht(options.awaits_dht);

    #[cfg(feature = "mdns")]
    let mdns =
        config.mdns.then(|| Box::new(sources::MdnsSource::new(random)) as Box<dyn PeerSource>);
    #[cfg(not(feature = "mdns"))]
    let mdns = None;
    #[cfg(feature = "dht")]
    let dht = (!config.no_dht_bootstrap).then(|| {
        let source = sources::DhtSource::new(config.dht_nodes.clone(), random.clone());
        Box::new(source) as Box<dyn PeerSource>
    });
    #[cfg(not(feature = "dht"))]
    let dht = None;

    let sources = [
        local.map(|source| Box::new(source) as Box<dyn PeerSource>),
        bootstrap.map(|source| Box::new(source) as Box<dyn PeerSource>),
        remembered.map(|source| Box::new(source) as Box<dyn PeerSource>),
        mdns,
        dht,
    ];
    for source in sources.into_iter().flatten() {
        tasks.spawn(source.name(), source.run(reach.clone()));
    }
}
