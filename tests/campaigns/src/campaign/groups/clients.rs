//! The client workload of a run.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use mosaik::{
    Group, PeerId,
    futures::{FutureExt, future::LocalBoxFuture},
    groups::{
        CommandError, Consistency, FencingToken, GroupEvent, GroupFailure, OperateError,
        StorageError,
    },
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    sync::{
        broadcast::{Receiver, error::RecvError},
        watch,
    },
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    journal::{Journal, JournalMachine, MARK},
    oracle::{Floor, Oracle, Place, Reply},
    register::Register,
};

/// The maximum number of retries of an unanswered command.
const RETRIES: u32 = 20;
/// The interval between a leader's writes to the register.
const WORK: Duration = Duration::from_millis(20);

/// The most commands in one call.
const BATCH_MAX: u64 = 4;

/// The clients of each member.
#[derive(Clone, Copy, Debug)]
pub struct ClientLoad {
    pub clients: u32,
    /// The number of further clients that only read.
    pub readers: u32,
    /// The longest pause between two calls.
    pub pause: Duration,
}

/// State shared by all clients of a run.
#[derive(Clone, Debug)]
pub struct Shared {
    oracle: Arc<Mutex<Oracle>>,
    register: Arc<Mutex<Register>>,
    /// True while clients should send requests.
    busy: watch::Sender<bool>,
    /// The number of clients waiting for a response.
    asking: Arc<AtomicUsize>,
    seed: u64,
    has_disks: bool,
}

impl Shared {
    pub fn new(seed: u64, strict: bool, has_disks: bool) -> Self {
        let oracle = Arc::new(Mutex::new(Oracle::new(strict)));
        let register = Arc::new(Mutex::new(Register::new(strict)));
        Self {
            oracle,
            register,
            busy: watch::Sender::new(true),
            asking: Arc::default(),
            seed,
            has_disks,
        }
    }

    pub fn oracle(&self) -> MutexGuard<'_, Oracle> {
        self.oracle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn register(&self) -> MutexGuard<'_, Register> {
        self.register.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_busy(&self, busy: bool) {
        self.busy.send_replace(busy);
    }

    /// Returns true if a client is still waiting for a response.
    pub fn is_asking(&self) -> bool {
        self.asking.load(Ordering::Relaxed) > 0
    }
}

/// Counts one client for as long as it waits.
struct Asking(Arc<AtomicUsize>);

impl Asking {
    fn new(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count.clone())
    }
}

impl Drop for Asking {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A client of a member, which gives every command another number.
pub struct Client<M: JournalMachine = Journal> {
    group: Group<M>,
    place: Place,
    shared: Shared,
    rng: StdRng,
    next: u64,
}

impl<M: JournalMachine> Client<M> {
    /// The client of this number of a member.
    pub fn new(group: Group<M>, place: Place, number: u32, shared: Shared) -> Self {
        let first =
            ((place.node as u64) << 48) | (u64::from(place.run) << 40) | (u64::from(number) << 32);
        let rng = StdRng::seed_from_u64(shared.seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ first);
        Self { group, place, shared, rng, next: first }
    }

    async fn run(mut self, pause: Duration, only_reads: bool) {
        let mut busy = self.shared.busy.subscribe();
        while busy.wait_for(|busy| *busy).await.is_ok() {
            sleep(pause.mul_f64(self.rng.random())).await;
            if !*busy.borrow() {
                continue;
            }
            let _asking = Asking::new(&self.shared.asking);
            let began = self.shared.oracle().serving.contains(&self.place).then(Instant::now);
            match self.rng.random_range(0..10) {
                _ if only_reads => self.read().await,
                0..=4 => drop(self.execute().await),
                5 => self.execute_many().await,
                6 => self.feed().await,
                _ => self.read().await,
            }
            let mut oracle = self.shared.oracle();
            if let Some(began) = began.filter(|_| oracle.serving.contains(&self.place)) {
                oracle.longest_wait = oracle.longest_wait.max(began.elapsed());
            }
        }
    }

    fn entry(&mut self) -> (u64, Floor) {
        self.next += 1;
        // A client's first entry is marked, and so is that of a probe.
        let entry = self.next | if M::MARKS && self.next % 4 == 1 { MARK } else { 0 };
        let mut oracle = self.shared.oracle();
        oracle.calls(entry, self.place);
        (entry, oracle.read_floor())
    }

    /// Gives a command; whether it was answered.
    pub async fn execute(&mut self) -> bool {
        let (entry, floor) = self.entry();
        let outcome = self.resolve(entry).await;
        self.shared.oracle().record_outcome(entry, floor, outcome);
        matches!(outcome, Reply::Applied(_))
    }

    async fn resolve(&mut self, entry: u64) -> Reply {
        let mut answer = self.group.execute(M::command(entry)).await.map(|it| M::of_response(&it));
        let mut retries = if self.rng.random_bool(0.8) { RETRIES } else { 0 };
        loop {
            answer = match answer {
                Ok(extent) => return Reply::Applied(extent),
                Err(CommandError::Timeout(pending)) if retries > 0 => {
                    retries -= 1;
                    pending.retry().await.map(|committed| M::of_response(&committed[0]))
                }
                Err(error) => return self.failed(error, entry),
            };
        }
    }

    /// Interprets the error of a call, whose greatest entry this is.
    fn failed(&self, error: CommandError<M>, entry: u64) -> Reply {
        match error {
            CommandError::NotYet(..) if entry & MARK != 0 => {
                self.shared.oracle().premature += 1;
                Reply::Refused
            }
            CommandError::Offline(..) => Reply::Refused,
            CommandError::Timeout(_) | CommandError::GroupTerminated => Reply::Unknown,
            CommandError::Lagging { .. } => Reply::Committed,
            other => {
                self.shared.oracle().found(format!("{:?} was told {other:?}", self.place));
                Reply::Unknown
            }
        }
    }

    async fn execute_many(&mut self) {
        let count = self.rng.random_range(2..=BATCH_MAX);
        let calls: Vec<_> = (0..count).map(|_| self.entry()).collect();
        let answer =
            self.group.execute_many(calls.iter().map(|(entry, _)| M::command(*entry))).await;
        match answer {
            Ok(committed) => {
                let extents = committed.iter().map(M::of_response);
                for ((entry, floor), extent) in calls.into_iter().zip(extents) {
                    self.shared.oracle().record_outcome(entry, floor, Reply::Applied(extent));
                }
            }
            Err(error) => {
                let outcome = self.failed(error, calls.iter().fold(0, |most, it| it.0.max(most)));
                for (entry, floor) in calls {
                    self.shared.oracle().record_outcome(entry, floor, outcome);
                }
            }
        }
    }

    async fn feed(&mut self) {
        let (entry, floor) = self.entry();
        let outcome = match self.group.feed(M::command(entry)).await {
            Ok(_) => Reply::Fed,
            Err(error) => self.failed(error, entry),
        };
        self.shared.oracle().record_outcome(entry, floor, outcome);
    }

    async fn read(&mut self) {
        if self.shared.has_disks {
            let local = self.group.read(|journal| journal.query(M::QUERY));
            self.shared.oracle().reads_locally(M::of_result(&local));
        }
        let floor = self.shared.oracle().read_floor();
        if let Ok(read) = self.group.query(M::QUERY, Consistency::Strong).await {
            self.shared.oracle().reads(floor, M::of_result(&read));
        }
    }
}

/// The clients of one run of one member; they end when this is dropped.
pub struct Clients<M: JournalMachine = Journal> {
    pub group: Group<M>,
    place: Place,
    shared: Shared,
    _tasks: JoinSet<()>,
}

impl<M: JournalMachine> Clients<M> {
    pub fn start(group: Group<M>, place: Place, load: ClientLoad, shared: &Shared) -> Self {
        let mut tasks = JoinSet::new();
        for number in 1..=load.clients + load.readers {
            let client = Client::new(group.clone(), place, number, shared.clone());
            tasks.spawn(client.run(load.pause, number > load.clients));
        }
        tasks.spawn(listen(group.events(), place, shared.clone()));
        tasks.spawn(lead(group.clone(), place, shared.clone()));
        Self { group, place, shared: shared.clone(), _tasks: tasks }
    }
}

/// Works at the register while the member leads.
async fn lead<M: JournalMachine>(group: Group<M>, place: Place, shared: Shared) {
    let work = async |token: FencingToken| {
        shared.register().begins(place, token);
        loop {
            sleep(WORK).await;
            shared.register().works(place, token);
        }
    };
    let _ended: Option<()> = group.while_leader(work).await;
}

/// Records a member's events in the oracle.
async fn listen(mut events: Receiver<GroupEvent>, place: Place, shared: Shared) {
    loop {
        match events.recv().await {
            Ok(GroupEvent::Merged { dropped, .. }) => shared.oracle().merged(place, dropped),
            Ok(GroupEvent::Replayed { dropped, .. }) => {
                let calls: u64 = dropped.iter().map(|it| it.calls).sum();
                shared.oracle().merged(place, calls * BATCH_MAX);
            }
            Ok(GroupEvent::Diverged { peer, index }) => {
                let text = format!("{place:?} differs from {peer} at {index}");
                shared.oracle().found(text);
            }
            Ok(GroupEvent::QuorumUnrecoverable { dead, voters }) => {
                tracing::info!(?place, dead, voters, "for good");
                shared.oracle().unrecoverable(place);
            }
            Ok(GroupEvent::StorageFailed(StorageError::Damaged { .. })) => {
                shared.oracle().damage_reports += 1;
            }
            Ok(GroupEvent::StorageFailed(_)) => shared.oracle().disk_failures += 1,
            Ok(GroupEvent::Reformed { .. }) if shared.has_disks => {
                shared.oracle().has_reformed = true
            }
            Ok(_) => {}
            Err(RecvError::Lagged(events)) => {
                shared.oracle().found(format!("{place:?} is {events} events behind"));
            }
            Err(RecvError::Closed) => return,
        }
    }
}

impl Clients {
    /// The clients ask for nothing more, and their member leaves.
    pub async fn leave(self) -> Result<(), OperateError> {
        let Self { group, _tasks: mut tasks, .. } = self;
        tasks.shutdown().await;
        group.leave().await
    }

    /// Returns true if the member accepts commands.
    pub fn online(&self) -> bool {
        self.group.when().online().now_or_never().is_some()
    }
}

/// A member with its clients, whatever the version of its journal.
pub trait JournalMember {
    fn entries(&self) -> Vec<u64>;

    fn leader(&self) -> Option<PeerId>;

    fn failure(&self) -> Option<GroupFailure>;

    /// Returns true if the group works in this member's types.
    fn is_upgraded(&self) -> bool;

    /// Describes the members that hold the switch back.
    fn holds(&self) -> Vec<String>;

    fn upgrade(&self) -> LocalBoxFuture<'_, Result<(), OperateError>>;

    /// Executes one command as the client of this number, and returns true if it was applied.
    fn probe(&self, number: u32) -> LocalBoxFuture<'_, bool>;
}

impl<M: JournalMachine> JournalMember for Clients<M> {
    fn entries(&self) -> Vec<u64> {
        self.group.read(M::entries)
    }

    fn leader(&self) -> Option<PeerId> {
        self.group.leader()
    }

    fn failure(&self) -> Option<GroupFailure> {
        self.group.failure()
    }

    fn is_upgraded(&self) -> bool {
        let status = self.group.upgrade_status();
        status.is_some_and(|it| it.agreed_types == it.own_types)
    }

    fn holds(&self) -> Vec<String> {
        self.group
            .upgrade_status()
            .iter()
            .flat_map(|it| &it.holds)
            .map(ToString::to_string)
            .collect()
    }

    fn upgrade(&self) -> LocalBoxFuture<'_, Result<(), OperateError>> {
        self.group.upgrade().boxed_local()
    }

    fn probe(&self, number: u32) -> LocalBoxFuture<'_, bool> {
        let mut client = Client::new(self.group.clone(), self.place, number, self.shared.clone());
        async move { client.execute().await }.boxed_local()
    }
}
