//! Runs a runner whose journals are in streams: it finds the partitions, and follows or owns its share of them.
//!
//! ```text
//! the journals ─► layout ─┐
//! the other runners ──────┴─► plan ─► start a partition, hand one over, or remove a store
//! ```
//!
//! With a placement, it only has the partition of its settings. While there is only one partition, every runner follows it.

pub mod attach;
mod manifests;
mod replica;
mod splitting;

pub use replica::follow;

use crate::partitions::Partitions;
use crate::process::Process;
use crate::routing;
use crate::stopped::Stopped;
use crate::{ServeError, address, streams};
use axum::Router;
use cloudlysis_backends::admin::drain::{self, Drainable};
use cloudlysis_backends::admin::reload::Reloaders;
use cloudlysis_backends::upstream::{Call, Upstream};
use cloudlysis_core::drain::{Remaining, Report};
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::journal::members::{Member, Members, NextMoves, ROW_FORMAT};
use cloudlysis_core::journal::message::ProcessId;
use cloudlysis_core::journal::presence::PRESENCE_MS;
use cloudlysis_core::manifest::App;
use cloudlysis_core::placement::PARTITION_MAX;
use cloudlysis_core::wire::stream::{ConsumerName, ConsumerRole};
use cloudlysis_core::{CollectTree, Mono};
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::journal::{Journal, partition_of};
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_io_nats::task;
use cloudlysis_process::erasure;
use cloudlysis_process::partition::Stop;
use cloudlysis_process::probes::{self, Probes};
use cloudlysis_process::random::unique_id;
use cloudlysis_process::settings::Key;
use cloudlysis_process::status::Status;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use manifests::Manifests;
use replica::{Ended, Partition};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

/// The intervals at which it looks for new journals, and makes a plan.
const LAYOUT_EVERY: Duration = Duration::from_secs(1);
const PLAN_EVERY: Duration = Duration::from_millis(250);
const PROBE_EVERY: Duration = Duration::from_secs(2);
/// A runner cannot work if it has had no node for its commands for this time. A restart of a gateway is shorter.
const WITHOUT_COMMANDS_MAX: Duration = Duration::from_secs(5);

/// What all partitions of the process share. They run in one task.
pub(crate) struct Runner {
    pub(crate) process: Process,
    /// Its address as operators know it.
    pub(crate) name: String,
    manifests: Manifests,
    pub(crate) commands: Commands,
    pub(crate) partitions: Partitions,
    pub(crate) reloaders: Reloaders,
    pub(crate) probes: Probes,
    /// Drains all partitions, after a signal or through `drain`.
    pub(crate) stop: Stop,
    pub(crate) drain: drain::Process,
    /// The journal of the partition in the settings.
    journal: Journal,
    id: ProcessId,
    erased: watch::Receiver<Option<Erased>>,
    members: RefCell<Members>,
    cannot_work: Cell<bool>,
    clock: Clock,
}

/// Where the commands of sagas go.
pub(crate) struct Commands {
    pub(crate) gateway: Upstream,
    /// The status of the aggregate node, if it is in this process.
    pub(crate) node: Option<watch::Receiver<Status>>,
}

impl Commands {
    async fn are_possible(&self) -> bool {
        match &self.node {
            Some(node) => node.borrow().not_ready.is_empty() && node.borrow().store_error.is_none(),
            None => self.gateway.probe(Call::within(PROBE_EVERY)).await == Some(true),
        }
    }
}

/// The probes of a process that also has these partitions.
pub(crate) fn probes_with(mut parts: probes::Parts, partitions: &Partitions) -> Probes {
    let [for_info, for_findings, for_metrics] = [(); 3].map(|()| partitions.clone());
    let of_process = parts.info;
    parts.info = Arc::new(move || {
        let mut info = of_process();
        for_info.add_to(&mut info);
        info
    });
    parts.partitions.push(("runner", partitions.status()));

    Probes::new(parts)
        .with_findings(move || for_findings.findings())
        .with_metrics_filter(move |line| for_metrics.is_current(line))
}

impl Runner {
    pub(crate) fn new(process: Process, partitions: Partitions, probes: Probes, commands: Commands) -> Self {
        let id = ProcessId(unique_id());
        let name = process.settings.journal_in_stream().expect("its journals are in streams");
        let stop = Stop::default();
        let drain = drain::Process {
            partitions: [Drainable { name: "runner", stop: stop.clone(), status: partitions.status() }]
                .into(),
            deadline: process.settings.time(Key::DrainDeadlineMs),
        };

        Self {
            name: address::name_of(process.address),
            journal: Journal::new(process.broker.clone(), name),
            erased: erasure::follow_bucket(&process.broker),
            reloaders: Reloaders::default(),
            members: Members::new(id).into(),
            clock: Clock::default(),
            cannot_work: Cell::new(false),
            manifests: Manifests::new(&process, partitions.clone()),
            process,
            probes,
            commands,
            partitions,
            stop,
            drain,
            id,
        }
    }

    pub(crate) fn routes(&self) -> Router {
        let Process { versions, guard, .. } = &self.process;
        routing::router(self.partitions.clone(), &self.probes, versions.clone(), self.drain.clone(), guard)
    }

    pub(crate) fn app(&self) -> Arc<App> {
        self.manifests.own()
    }

    /// The erased tenants that were read last. The node of a partition learns of later ones itself.
    pub(crate) async fn erased(&self) -> Erased {
        let known = self.erased.borrow().clone();
        match known {
            Some(erased) => erased,
            None => erasure::find(&self.process.broker).await,
        }
    }

    fn now(&self) -> Mono {
        self.clock.now().mono
    }

    pub(crate) fn has_standby(&self, partition: u32) -> bool {
        self.members.borrow().has_standby(self.now(), partition)
    }

    pub(crate) fn begin_drain(&self) {
        self.stop.request(Instant::now() + self.drain.deadline);
    }

    /// Runs the partitions until all have drained. If one fails, the others are drained.
    pub(crate) async fn run(&self, stores: BTreeMap<u32, HeedStore>) -> Result<Stopped, ServeError> {
        let mut running = FuturesUnordered::new();
        let mut results = Vec::new();
        let work = async {
            let orphans = self.prepare(&stores).await?;
            running.extend(
                stores.into_iter().map(|(number, store)| Partition::new(self, number).run(Some(store))),
            );

            let mut watch = pin!(self.watch());
            let mut manifests = pin!(self.manifests.follow());
            let mut plans = interval(PLAN_EVERY);
            plans.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    never = &mut watch => match never {},
                    never = &mut manifests => match never {},
                    _ = plans.tick() => {
                        running.extend(self.follow_plan(&orphans).into_iter().map(|number| Partition::new(self, number).run(None)));
                    }
                    Some(ended) = running.next() => results.push(Ok(ended?)),
                }
            }
        };
        let failure: Option<Result<!, ServeError>> = tokio::select! {
            biased;
            _ = self.stop.requested() => None,
            failure = work => Some(failure),
        };

        self.begin_drain();
        let draining = Status { not_ready: vec!["draining".to_owned()], ..Status::default() };
        self.partitions.set_status(draining.clone());
        results.extend(running.collect::<Vec<_>>().await);

        failure.transpose()?;
        let (stopped, report) = sum(results.into_iter().collect::<Result<_, _>>()?);
        let halted = stopped.failure();
        self.partitions.set_status(Status {
            drained: halted.is_none().then_some(report),
            halted,
            ..draining
        });
        Ok(stopped)
    }

    /// Reads the layout. Returns the partitions that `--adopt` begins again, because only their consumers are left.
    async fn prepare(&self, stores: &BTreeMap<u32, HeedStore>) -> Result<BTreeSet<u32>, ServeError> {
        let Process { settings, broker, .. } = &self.process;
        if !settings.shares_partitions() {
            return Ok(BTreeSet::new());
        }

        // A restart does not wait for this, so that its stores take over as early as possible.
        if stores.is_empty() {
            self.read_layout().await;
        }
        if !settings.is_on(Key::Adopt) {
            return Ok(BTreeSet::new());
        }

        let consumers = streams::consumers(broker).await?;
        let of_runners = consumers.iter().filter(|consumer| !ConsumerRole::Projection.is_of(&consumer.name));
        Ok(of_runners.filter_map(|consumer| Some(ConsumerName::node_of(&consumer.name)?.0)).collect_tree())
    }

    /// Keeps the layout and the members current.
    async fn watch(&self) -> ! {
        if !self.process.settings.shares_partitions() {
            std::future::pending::<!>().await;
        }

        let read = async {
            loop {
                self.read_layout().await;
                task::tick(LAYOUT_EVERY).await;
            }
        };
        let announce = async {
            loop {
                self.journal.announce_member(&self.member()).await;
                task::tick(Duration::from_millis(PRESENCE_MS)).await;
            }
        };
        let listen = async {
            if let Some(members) = self.journal.listen_to_members().await {
                members.for_each(async |member| self.members.borrow_mut().hear(self.now(), member)).await;
            }
        };
        tokio::join!(read, announce, listen, self.watch_commands()).0
    }

    /// Finds out whether this runner can work.
    async fn watch_commands(&self) -> ! {
        let mut possible_at = self.now();
        loop {
            task::tick(PROBE_EVERY).await;
            if self.commands.are_possible().await {
                possible_at = self.now();
            }

            let cannot_work = Duration::from_millis(self.now().ms_since(possible_at)) > WITHOUT_COMMANDS_MAX;
            let could_not_work = self.cannot_work.replace(cannot_work);
            if cannot_work && !could_not_work {
                tracing::warn!(
                    "no node takes the commands of this runner: it leaves its partitions to standbys that have one"
                );
            }
        }
    }

    /// Reads the journals that can have changed. Their numbers follow each other, so the NATS user need not list streams.
    async fn read_layout(&self) {
        let mut layout = self.partitions.layout();
        let mut numbers = self.partitions.numbers();
        numbers.extend(self.members.borrow().partitions(self.now()));

        while let Some(number) = numbers.pop_first() {
            if layout.0.get(&number).is_none_or(|known| known.splits_from().is_some()) {
                match self.journal.of_partition(number).describe().await {
                    Ok(Some(info)) => drop(layout.0.insert(number, partition_of(&info))),
                    Ok(None) => drop(layout.0.remove(&number)),
                    Err(_) => {}
                }
            }
            numbers.extend(layout.0.contains_key(&number).then_some(number + 1));
        }
        self.partitions.set_layout(layout);
    }

    fn member(&self) -> Member {
        let replicas = self.partitions.replicas().into_iter();
        Member {
            process: self.id,
            roles: replicas.map(|(number, replica)| (number, replica.progress().0.role)).collect_tree(),
            cannot_work: self.cannot_work.get(),
            row_format: ROW_FORMAT,
        }
    }

    /// Passes the plan on to the partitions, and returns the new ones that this runner must follow.
    fn follow_plan(&self, orphans: &BTreeSet<u32>) -> BTreeSet<u32> {
        let own = self.member();
        let numbers = &self.partitions.numbers() | orphans;
        let plan = if numbers.len() == 1 {
            Some(NextMoves { follow: numbers, ..NextMoves::default() })
        } else {
            let stable_ms = self.process.settings.number(Key::BalanceAfterMs);
            self.members.borrow().plan(self.now(), &own, &numbers, stable_ms)
        };
        let Some(NextMoves { mut follow, remove, hand_over }) = plan else { return BTreeSet::new() };
        let hand_over = self.members.borrow().to_give_up(self.now(), &own).or(hand_over);

        for (number, replica) in self.partitions.replicas() {
            // The standby that owns the fewest claims first.
            replica.set_owned(if own.cannot_work { PARTITION_MAX as usize } else { own.owned() });
            if remove.contains(&number) {
                replica.retire();
            } else if hand_over == Some(number) {
                replica.hand_over();
            }
        }

        // It is not ready before it has all the partitions that it should have.
        follow.retain(|number| !own.roles.contains_key(number));
        if follow.is_empty() {
            self.partitions.set_status(Status::default());
        }
        follow
    }
}

fn sum(all: Vec<Ended>) -> (Stopped, Report) {
    let mut stopped = Stopped::default();
    let mut sum = Report { clean: true, left: Remaining::default() };
    for ended in all {
        stopped = stopped.and(ended.stopped);
        if let Some(Report { clean, left }) = ended.report {
            sum.clean &= clean;
            sum.left.in_flight += left.in_flight;
            sum.left.waiting += left.waiting;
        }
    }
    (stopped, sum)
}
