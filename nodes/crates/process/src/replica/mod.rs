//! A replica of a partition whose journal is in a stream. It follows the journal until it has claimed it, and then gives its
//! store to a [partition](crate::partition), which hands it back if another replica takes over.
//!
//! | module | contents |
//! |---|---|
//! | here | what the threads of a replica share: its role, and which other replicas are present |
//! | `following` | the thread of a follower |
//! | `ownership` | what the thread of a partition needs as the owner |
//!
//! The replica names its role to the others only while the thread with that role responds.

mod following;
mod ownership;

pub use following::{Claimed, Start};
pub(crate) use ownership::NotConfirmed;
pub use ownership::{Handback, Ownership};

use crate::growth::DAYS_MAX;
use crate::random::unique_id;
use crate::stream_usage::StreamUsage;
use crate::telemetry;
use cloudlysis_core::journal::message::{FORMAT, ProcessId};
use cloudlysis_core::journal::presence::{PRESENCE_MS, PROBE_MS, Presence, Replicas, Role, SILENCE_MS};
use cloudlysis_core::journal::stream::JournalName;
use cloudlysis_core::journal::{Config, Limits};
use cloudlysis_core::partitions::Child;
use cloudlysis_core::{InjectedFaults, Mono};
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::journal::{Journal, Probes};
use cloudlysis_io_nats::task;
use futures_util::StreamExt;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// A thread that has reported nothing for this time does not respond. An idle one reports every second.
const RESPONDS_MS: u64 = 2_000;
/// The interval at which the size of the stream is read.
const USAGE_EVERY: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub struct Replica(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    journal: Journal,
    limits: Limits,
    clock: Clock,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    presence: Presence,
    replicas: Replicas,
    /// `None` while the role needs no report: the partition starts, or has halted.
    reported_at: Option<Mono>,
    /// When the owner last had a confirmation.
    confirmed_at: Mono,
    is_full: bool,
    can_split: bool,
    warnings: Vec<String>,
    orders: Orders,
}

/// What the process wants of this replica. A claim cancels all orders.
#[derive(Debug, Default)]
struct Orders {
    retire: bool,
    hand_over: bool,
    split: Option<Child>,
    end_split: bool,
}

impl Replica {
    /// Starts the tasks that announce the replica and listen to the others, until it is dropped. `name` is for operators.
    #[must_use]
    pub fn start(journal: Journal, name: String, limits: Limits) -> Self {
        let process = ProcessId(unique_id());
        let presence = Presence {
            process,
            name,
            role: Role::Loading,
            journal: String::new(),
            seq: 0,
            term: 0,
            format: FORMAT,
            owned: 0,
            takes_probes: true,
        };
        let state = State {
            presence,
            replicas: Replicas::new(process),
            reported_at: None,
            confirmed_at: Mono::ZERO,
            is_full: false,
            can_split: false,
            warnings: Vec::new(),
            orders: Orders::default(),
        };

        telemetry::journal::count_takeovers(journal.name(), 0);
        let shared = Arc::new(Shared {
            journal: journal.clone(),
            limits,
            clock: Clock::default(),
            state: state.into(),
        });
        task::spawn(exchange_presence(journal.clone(), Arc::downgrade(&shared)));
        task::spawn(probe_owner(journal.clone(), process, Arc::downgrade(&shared)));
        task::spawn(follow_usage(journal, Arc::downgrade(&shared)));
        Self(shared)
    }

    #[must_use]
    pub fn journal(&self) -> &Journal {
        &self.0.journal
    }

    fn name(&self) -> JournalName {
        self.0.journal.name()
    }

    fn now(&self) -> Mono {
        self.0.clock.now().mono
    }

    async fn sleep_until(&self, at: Mono) {
        tokio::time::sleep_until(self.0.clock.instant_of(at).into()).await;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The configuration for the stream with this id.
    fn config(&self, journal: String, child: Option<String>) -> Config {
        let presence = &mut self.state().presence;
        presence.journal.clone_from(&journal);
        Config {
            process: presence.process,
            journal,
            child,
            limits: self.0.limits,
            faults: InjectedFaults::NONE,
        }
    }

    /// Records that the thread responds. `progress` is its sequence and its term.
    fn report(&self, role: Role, progress: (u64, u64)) {
        let mut state = self.state();
        state.presence.role = role;
        (state.presence.seq, state.presence.term) = progress;
        state.reported_at = Some(self.now());
    }

    /// Keeps the role until the next report.
    fn hold(&self) {
        self.state().reported_at = None;
    }

    /// Makes a follower end without a claim.
    pub fn retire(&self) {
        self.state().orders.retire = true;
    }

    #[must_use]
    pub fn is_retired(&self) -> bool {
        self.state().orders.retire
    }

    /// Asks an owner to drain and to follow again, because its runner owns too many partitions.
    pub fn hand_over(&self) {
        self.state().orders.hand_over = true;
    }

    #[must_use]
    pub fn must_hand_over(&self) -> bool {
        self.state().orders.hand_over
    }

    /// Whether the journal and the other replicas allow a split.
    #[must_use]
    pub fn can_split(&self) -> bool {
        self.state().can_split
    }

    pub fn split_after_drain(&self, child: Child) {
        self.state().orders.split = Some(child);
    }

    /// Lets an owner purge again, because the child of its last split no longer needs this journal.
    pub fn end_split(&self) {
        self.state().orders.end_split = true;
    }

    /// Sets the number of partitions that this runner owns. Those with fewer claim first.
    pub fn set_owned(&self, owned: usize) {
        self.state().presence.owned = owned;
    }

    /// Whether requests may be answered from the store. An owner without a recent confirmation may have a successor.
    #[must_use]
    pub fn may_serve(&self) -> bool {
        let state = self.state();
        let is_confirmed =
            state.reported_at.is_none() || self.now().ms_since(state.confirmed_at) < SILENCE_MS;
        state.presence.role == Role::Owner && is_confirmed
    }

    /// Why an owner does not work.
    #[must_use]
    pub fn not_ready(&self) -> Vec<String> {
        let (role, is_full) = {
            let state = self.state();
            (state.presence.role, state.is_full)
        };

        let name = self.name();
        if role != Role::Owner || self.may_serve() {
            Vec::new()
        } else if is_full {
            vec![format!("stream_full: {name} takes no more messages")]
        } else {
            vec![format!("journal_unconfirmed: {name} does not confirm appends")]
        }
    }

    /// Problems that do not stop the replica yet.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let now = self.now();
        let state = self.state();

        let mut warnings = state.warnings.clone();
        if now >= Mono::ZERO.plus_ms(SILENCE_MS) && state.replicas.listening_since(now).is_none() {
            let subject = self.name().presence_subject();
            warnings.push(format!(
                "no takeover is possible, because this runner does not hear itself on {subject}"
            ));
        }
        warnings
    }

    /// What the replica says about itself, and how many messages it is behind the others.
    #[must_use]
    pub fn progress(&self) -> (Presence, u64) {
        let now = self.now();
        let state = self.state();

        let mut presence = state.presence.clone();
        if state.reported_at.is_some_and(|at| now.ms_since(at) >= RESPONDS_MS) {
            presence.role = Role::Absent;
        }

        let last = state.replicas.present(now, &presence.journal).map(|other| other.seq).max();
        let lag = last.unwrap_or_default().saturating_sub(presence.seq);
        (presence, lag)
    }

    fn to_probe(&self) -> Option<ProcessId> {
        let state = self.state();
        state
            .replicas
            .to_probe(self.now(), &state.presence.journal)
            .filter(|_| state.presence.role == Role::Standby)
    }

    /// Also updates the metrics.
    fn presence(&self) -> Presence {
        let (presence, lag) = self.progress();
        let state = self.state();
        telemetry::journal::observe(
            self.name(),
            &presence,
            lag,
            state.replicas.present(self.now(), &presence.journal),
        );
        presence
    }
}

async fn exchange_presence(journal: Journal, shared: Weak<Shared>) {
    let Some(others) = journal.listen().await else { return };
    let mut others = pin!(others);
    let mut tick = pin!(tokio::time::sleep(Duration::ZERO));

    loop {
        let heard = tokio::select! {
            () = &mut tick => None,
            Some(presence) = others.next() => Some(presence),
        };

        let Some(replica) = shared.upgrade().map(Replica) else { return };
        match heard {
            Some(presence) => replica.state().replicas.hear(replica.now(), presence),
            None => {
                journal.announce(&replica.presence()).await;
                tick.set(task::tick(Duration::from_millis(PRESENCE_MS)));
            }
        }
    }
}

async fn probe_owner(journal: Journal, own: ProcessId, shared: Weak<Shared>) {
    let Some(mut probes) = Probes::subscribe(&journal, own).await else { return };
    let probe_every = Duration::from_millis(PROBE_MS);
    let mut tick = pin!(task::tick(probe_every));

    loop {
        let missed = tokio::select! {
            biased;
            Some(owner) = probes.next_miss() => Some(owner),
            () = &mut tick => None,
        };

        let Some(replica) = shared.upgrade().map(Replica) else { return };
        match missed {
            Some(owner) => {
                replica.state().replicas.miss(replica.now(), owner);
                tick.set(task::tick(probe_every));
            }
            None => {
                let owner = replica.to_probe();
                probes.send(owner).await;

                let is_idle = owner.is_none() || replica.state().replicas.is_owner_idle(replica.now());
                tick.set(task::tick(if is_idle { Duration::from_millis(PRESENCE_MS) } else { probe_every }));
            }
        }
    }
}

async fn follow_usage(journal: Journal, shared: Weak<Shared>) {
    loop {
        let mut usage = StreamUsage::default();
        if let Ok(Some(info)) = journal.describe().await {
            // A journal shrinks after each copy, so its growth says nothing.
            telemetry::stream(&info.config.name, info.state.bytes, info.config.max_bytes, DAYS_MAX);
            usage.add(&info.config.name, info.state.bytes, &info.config);
        }

        let Some(replica) = shared.upgrade().map(Replica) else { return };
        replica.state().warnings = usage.warnings;
        drop(replica);
        task::tick(USAGE_EVERY).await;
    }
}
