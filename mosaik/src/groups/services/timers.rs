//! Commands that the leader logs when they are due.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use jiff::Timestamp;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    groups::{
        Access, ApplyContext, MemberState, StateMachine,
        commands::{acceptance::log_entry, request_error::GroupRequestError},
        member::{calls::PanicThrottle, condition::MemberCondition, time::SLEW},
        replica::{
            encoding::session_id::SessionId,
            machine::{
                PublishedState, outbox,
                timer::{Timer, TimerDue},
            },
            state::{LogPayload, TimerPeriod},
        },
        types::log_end::LogEndTracker,
    },
    id::Digest,
    schema::{self, evolution::Fidelity, sealed},
    system::{clock, panics::guarded},
    util::{backoff::Backoff, sync::Mutex},
};

/// The longest sleep, after which a clock that was set forward is noticed.
const LONGEST_SLEEP: Duration = Duration::from_secs(60);
/// The pause after a command could not be logged.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// The pause after a command has not fitted the agreed format, or while the group takes none.
const NOT_YET_PAUSE: Duration = Duration::from_millis(250);
/// The pauses after a timer has left its deadline due: the first, and the longest, which is logged.
const STUCK_PAUSES: [Duration; 2] = [Duration::from_millis(1), Duration::from_secs(1)];

/// The pause at which such a timer is tried on a copy of the state: it may be working through equal deadlines.
const TRIAL_AT: Duration = Duration::from_millis(32);
/// A timer is stuck if its deadline has not moved after this many runs on the copy, or this time.
const TRIAL_RUNS: u32 = 100_000;
const TRIAL_TIME: Duration = Duration::from_secs(2);

/// The due work of one period of leadership.
pub(crate) trait Schedule: Send {
    /// Logs what is due. Returns the time until it must run again, if there is one.
    fn run_due(&mut self) -> impl Future<Output = Option<Duration>> + Send;

    /// Resolves when something else may be due than at the last run.
    fn changed(&mut self) -> impl Future<Output = ()> + Send;
}

/// Runs a new schedule whenever this member leads, until it ends.
pub(crate) fn run_on_leader<S: Schedule>(
    core: &Arc<MemberState>,
    task: &'static str,
    new_schedule: impl Fn() -> S + Send + 'static,
) {
    let mut seen = core.conditions().subscribe();
    let local = core.local();
    let leads = move |seen: &MemberCondition| seen.leads(local);

    core.tasks().spawn(task, async move {
        while seen.wait_for(leads).await.is_ok() {
            let mut schedule = new_schedule();
            let run = async move {
                loop {
                    match schedule.run_due().await {
                        Some(Duration::ZERO) => tokio::task::consume_budget().await,
                        pause => tokio::select! {
                            () = schedule.changed() => {}
                            () = sleep(shortened(pause.unwrap_or_default())), if pause.is_some() => {}
                        },
                    }
                }
            };

            tokio::select! {
                () = async { drop(seen.wait_for(|seen| !leads(seen)).await) } => {}
                _ = run => {}
            }
        }
    });
}

/// Returns a sleep that ends in time, also while the group's time gains.
fn shortened(pause: Duration) -> Duration {
    (pause - pause / SLEW).min(LONGEST_SLEEP)
}

/// Logs a command without a caller, and waits until it is applied here. Returns the time of its entry, or
/// the pause before the next attempt.
pub(super) async fn log_timer(
    core: &MemberState,
    command: &[u8],
    period: Option<TimerPeriod>,
) -> Result<u64, Duration> {
    let (node, log) = core.node().zip(core.formats().log()).ok_or(RETRY_PAUSE)?;

    let mut agreed = bytes::BytesMut::new();
    match &log.binding.down {
        Some(down) => {
            down.sent_command(command, Fidelity::Lossless, &mut agreed).or(Err(NOT_YET_PAUSE))?
        }
        None => agreed.extend_from_slice(command),
    }

    let now_us = core.now_us().max(period.map_or(0, |period| period.start_us));
    let payload = LogPayload::timer(now_us, &agreed, log.generation, period);
    match log_entry(core, &node, Access::Write, payload, ()).await {
        Ok(proposal) => proposal.committed().await.or(Err(RETRY_PAUSE))?,
        Err(GroupRequestError::Propose(_)) => return Err(RETRY_PAUSE),
        Err(_) => return Err(NOT_YET_PAUSE),
    };

    let is_applied =
        core.formats().log().is_some_and(|current| current.generation == log.generation);
    is_applied.then_some(now_us).ok_or(RETRY_PAUSE)
}

/// The next deadline of each timer, as of the last time that this member led.
#[derive(Default)]
pub(crate) struct TimerDeadlines(pub(crate) Mutex<BTreeMap<&'static str, Option<u64>>>);

impl TimerDeadlines {
    /// A deadline that panics counts as due since its first panic.
    fn set(&self, timer: &'static str, deadline: &Result<Option<u64>, String>, now_us: u64) {
        let mut all = self.0.lock();
        let known = all.entry(timer).or_default();
        *known = deadline.clone().unwrap_or(Some(known.unwrap_or(now_us).min(now_us)));
    }
}

/// Runs the timers of a state machine whenever this member leads.
pub(crate) fn start<M: StateMachine>(core: &Arc<MemberState>, state: &PublishedState<M>) {
    let mut timers = Vec::new();
    for Timer { name, command, due } in M::__timers() {
        let encoded = sealed::within(core.config().zone, || schema::encode(&command)).ok();
        let due = match due {
            TimerDue::At(at) => {
                ErasedDue::At(Box::new(TypedDeadline { state: state.clone(), command, at }))
            }
            TimerDue::Every(period) => ErasedDue::Every(period),
        };
        timers.push(ErasedTimer { name, command: encoded, due });
    }
    TimerSchedule::start(core, timers.into());
}

struct ErasedTimer {
    name: &'static str,
    /// A command without arguments cannot fail to be encoded.
    command: Option<Bytes>,
    due: ErasedDue,
}

enum ErasedDue {
    At(Box<dyn StateDeadline>),
    Every(Duration),
}

/// A deadline that follows from the state. It runs the user's code, which may panic.
trait StateDeadline: Send + Sync {
    fn next(&self) -> Option<Timestamp>;

    /// Takes the present state, and returns the work of [`TimerSchedule::trial`].
    fn trial(&self, ctx: ApplyContext) -> Box<dyn FnOnce() -> Option<u32> + Send>;
}

struct TypedDeadline<M: StateMachine> {
    state: PublishedState<M>,
    command: M::Command,
    at: fn(&M) -> Option<Timestamp>,
}

impl<M: StateMachine> StateDeadline for TypedDeadline<M> {
    fn next(&self) -> Option<Timestamp> {
        self.state.read(|state, _| (self.at)(state))
    }

    fn trial(&self, mut ctx: ApplyContext) -> Box<dyn FnOnce() -> Option<u32> + Send> {
        let at = self.at;
        let command = self.command.clone();
        let state = self.state.current();
        Box::new(move || {
            let mut copy = Arc::unwrap_or_clone(state);
            let due = at(&copy)?;
            let started = Instant::now();

            for runs in 1..=TRIAL_RUNS {
                copy.apply(command.clone(), &ctx);
                ctx.advance();
                outbox::clear(&mut copy);
                match at(&copy) {
                    Some(next) if next <= due || next == ctx.timestamp() => {}
                    _ => return Some(runs),
                }
                if started.elapsed() >= TRIAL_TIME {
                    break;
                }
            }
            None
        })
    }
}

/// The timers of a state machine, as one leader runs them.
struct TimerSchedule {
    core: Arc<MemberState>,
    applied: watch::Receiver<LogEndTracker>,
    timers: Arc<[ErasedTimer]>,
    /// The start of the last period that this leader has logged, by the timer's name.
    periods: BTreeMap<&'static str, u64>,
    /// The backup that was restored when `periods` began.
    restored: Option<Digest>,
    /// The timers that must pause: the end of the pause, and the pauses for a deadline that stays due.
    paused: BTreeMap<&'static str, (Instant, Backoff)>,
    panics: BTreeMap<&'static str, PanicThrottle>,
    /// The runs after which a timer's deadline moves, according to its trial.
    runs_left: BTreeMap<&'static str, u32>,
}

impl TimerSchedule {
    fn start(core: &Arc<MemberState>, timers: Arc<[ErasedTimer]>) {
        if !timers.is_empty() {
            let member = core.clone();
            run_on_leader(core, "groups.timers", move || Self::new(member.clone(), timers.clone()));
        }
    }

    fn new(core: Arc<MemberState>, timers: Arc<[ErasedTimer]>) -> Self {
        let applied = core.applied_watch().subscribe();
        Self {
            core,
            applied,
            timers,
            periods: BTreeMap::new(),
            restored: None,
            paused: BTreeMap::new(),
            panics: BTreeMap::new(),
            runs_left: BTreeMap::new(),
        }
    }

    /// Returns a timer's next deadline, as a time in the log. The error is the message of a panic.
    fn deadline(&self, timer: &ErasedTimer, now_us: u64) -> Result<Option<u64>, String> {
        let ahead_us = self.core.clock().ahead_us();
        Ok(match &timer.due {
            ErasedDue::At(at) => guarded(|| at.next())?.map(|at| {
                // Rounded up, since the command compares it with a time in whole microseconds.
                let is_between = at.subsec_nanosecond() % 1000 != 0;
                let date_us = clock::micros(at) + u64::from(is_between);
                date_us.saturating_add(ahead_us)
            }),
            ErasedDue::Every(period) => {
                let period = u64::try_from(period.as_micros()).unwrap_or(u64::MAX).max(1);
                let start = now_us - now_us.saturating_sub(ahead_us) % period;
                let has_run = self.periods.get(timer.name).is_some_and(|last| *last >= start);
                Some(if has_run { start.saturating_add(period) } else { start })
            }
        })
    }

    /// Runs a timer if it is due, and returns the time until it may be due next.
    async fn run(&mut self, position: usize) -> Option<Duration> {
        let timer = &self.timers[position];
        let now_us = self.core.now_us();
        let name = timer.name;
        if let Some((until, _)) = self.paused.get(name)
            && *until > Instant::now()
        {
            return Some(*until - Instant::now());
        }

        let started = Instant::now();
        if let Some(pause) = self.panics.get(name).map(|throttle| throttle.remaining(started))
            && !pause.is_zero()
        {
            return Some(pause);
        }

        let deadline = self.deadline(timer, now_us);
        self.core.service::<TimerDeadlines>().set(name, &deadline, now_us);
        let due_us = match deadline {
            Ok(Some(due_us)) if due_us <= now_us => due_us,
            Ok(later) => {
                self.paused.remove(name);
                return later.map(|due_us| Duration::from_micros(due_us - now_us));
            }
            Err(panic) => {
                return Some(
                    self.slow_down(name, &format!("has a deadline that panics ({panic})")),
                );
            }
        };
        let period = matches!(timer.due, ErasedDue::Every(_))
            .then(|| TimerPeriod { timer: SessionId::derive(&name).0, start_us: due_us });

        let panics = self.core.counts().timer_panics();
        let logged_us = match log_timer(&self.core, timer.command.as_ref()?, period).await {
            Ok(logged_us) => logged_us,
            Err(pause) => return Some(pause),
        };
        self.core.counts().count_timer_run();
        if self.core.counts().timer_panics() > panics {
            self.panics.entry(name).or_default().on_panic(started.elapsed(), Instant::now());
        }

        let runs_left = self.runs_left.remove(name).and_then(|runs| runs.checked_sub(1));
        if period.is_some() {
            self.periods.insert(name, due_us);
        } else if let Ok(Some(next_us)) = self.deadline(timer, now_us)
            && (next_us <= due_us || next_us == logged_us)
        {
            let runs_left = match runs_left {
                Some(runs) => runs,
                None => match self.runs_until_moved(position).await {
                    Ok(runs) => runs,
                    Err(pause) => return Some(pause),
                },
            };
            self.runs_left.insert(name, runs_left);
        }

        self.paused.remove(name);
        Some(Duration::ZERO)
    }

    /// Slows down a timer that has left its deadline due. Returns the runs after which that moves, if a
    /// trial shows them, and otherwise the pause.
    async fn runs_until_moved(&mut self, position: usize) -> Result<u32, Duration> {
        let name = self.timers[position].name;
        let pause = self.slow_down(name, "leaves its deadline due");
        if pause != TRIAL_AT {
            return Err(pause);
        }
        self.trial(position).await.ok_or(pause)
    }

    /// Runs a timer on a copy of the state until its deadline moves, and returns the number of runs. A
    /// change of the state would prove nothing, since a stuck timer may emit the same item for ever.
    async fn trial(&self, position: usize) -> Option<u32> {
        let ErasedDue::At(deadline) = &self.timers[position].due else {
            return None;
        };
        let core = &self.core;
        let applied = core.applied();
        let binding = core.formats().log()?.binding;

        let mut ctx = ApplyContext::new(core.config().id, *core.discovery().me().network_id());
        ctx.set_format(binding.agreed.version(), binding.up.is_none());
        ctx.begin(applied, applied.term(), TRIAL_RUNS, core.now_us());
        ctx.set_ahead(core.clock().ahead_us());
        ctx.set_timer();

        let count_runs = deadline.trial(ctx);
        core.tasks().blocking("groups.timer-trial", move || guarded(count_runs).ok()?).await?
    }

    fn slow_down(&mut self, timer: &'static str, cause: &str) -> Duration {
        let [first, longest] = STUCK_PAUSES;
        let (until, pauses) =
            self.paused.entry(timer).or_insert((Instant::now(), Backoff::new(first, longest)));
        let pause = pauses.pause();
        if pause < longest && pause * 2 >= longest {
            let group = self.core.config().id.fmt_short();
            let name = &self.core.config().title.name;
            tracing::warn!(%group, timer, "{name} has a timer that {cause}, and now runs it once a second; make the method move its deadline");
        }

        *until = Instant::now() + pause;
        pause
    }
}

impl Schedule for TimerSchedule {
    async fn run_due(&mut self) -> Option<Duration> {
        self.applied.mark_unchanged();
        let restored = self.core.origin().restored;
        if std::mem::replace(&mut self.restored, restored) != restored {
            self.periods.clear();
        }

        let mut next = None;
        for position in 0..self.timers.len() {
            let due =
                self.run(position).await.map(|pause| Instant::now() + pause.min(LONGEST_SLEEP));
            next = next.into_iter().chain(due).min();
        }
        next.map(|at: Instant| at.saturating_duration_since(Instant::now()))
    }

    async fn changed(&mut self) {
        // `core` holds the sender.
        let _ = self.applied.changed().await;
    }
}
