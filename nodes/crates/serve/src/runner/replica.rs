//! Runs one partition of a runner whose journal is in a stream.
//!
//! ```text
//! attach ─► standby: follow the journal ─► claim ─► owner: the runner node ─► SIGTERM: drain, release, exit
//!            │  ▲                                         │
//!            │  └── a takeover, a handover, a split, or an error of the store
//!            └─► enough other runners have it: remove the store
//! ```
//!
//! A takeover is like a start: it reads the manifests and the placement again.

use super::Runner;
use super::attach::{self, Attachment};
use super::splitting::Splitting;
use crate::ServeError;
use crate::node::{self, Common, Node, Reloading};
use crate::partitions::Owned;
use crate::stopped::Stopped;
use crate::streams::read_tenants;
use axum::Router;
use cloudlysis_backends::runner::Watcher;
use cloudlysis_core::drain::Report;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::journal::Limits;
use cloudlysis_io_nats::journal::Journal;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_io_nats::task;
use cloudlysis_process::partition;
use cloudlysis_process::placement::PartitionTenants;
use cloudlysis_process::replica::{Claimed, Handback, Replica, Start};
use cloudlysis_process::settings::{Key, Settings};
use cloudlysis_process::status::Status;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The interval at which an owner checks whether it should give its partition up.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// How a partition has ended in this process.
#[derive(Default)]
pub(crate) struct Ended {
    pub(crate) stopped: Stopped,
    pub(crate) report: Option<Report>,
}

enum AfterOwning {
    Follow(Handback),
    Ended(Ended),
}

pub(crate) struct Partition<'r> {
    runner: &'r Runner,
    settings: Settings,
    replica: Replica,
    /// Gets the status until it is claimed.
    status: watch::Sender<Status>,
}

impl<'r> Partition<'r> {
    /// Adds a partition to the runner.
    pub(crate) fn new(runner: &'r Runner, number: u32) -> Self {
        let settings = runner.process.settings.in_partition(number);
        let name = settings.journal_in_stream().expect("all partitions have the same kind of journal");
        let limits = Limits { confirm_ms: settings.number(Key::ConsumerConfirmMs), ..Limits::DEFAULT };
        let replica =
            Replica::start(Journal::new(runner.process.broker.clone(), name), runner.name.clone(), limits);

        let status = watch::Sender::new(Status::starting());
        runner.partitions.set(&replica, status.subscribe(), None);
        Self { runner, settings, replica, status }
    }

    /// Runs until the process drains, or no longer needs the store. `store` is `None` if it does not exist yet.
    pub(crate) async fn run(self, store: Option<HeedStore>) -> Result<Ended, ServeError> {
        let stop = &self.runner.stop;
        let (mut store, mut start) = tokio::select! {
            attached = self.attach(store) => attached?,
            _ = stop.requested() => return Ok(Ended::default()),
        };
        let directory = store.directory().to_owned();
        if let Some(stores) = &self.runner.process.other_stores {
            stores.set_runner(self.settings.partition(), store.rewrites());
        }

        loop {
            let claimed = tokio::select! {
                biased;
                _ = stop.requested() => return Ok(Ended::default()),
                claimed = self.follow(store, start) => claimed?,
            };
            let Some(claimed) = claimed else { return remove_store(directory).await };

            match self.own(claimed).await? {
                AfterOwning::Ended(ended) => return Ok(ended),
                AfterOwning::Follow(Handback { store: back, journal, confirmed }) => {
                    store = back;
                    start = Start::Follow { journal, confirmed: Some(confirmed) };
                }
            }
        }
    }

    async fn attach(&self, store: Option<HeedStore>) -> Result<(HeedStore, Start), ServeError> {
        let Self { runner, settings, replica, status } = self;
        let app = &runner.app();
        let store = store.map_or_else(|| attach::open_store(settings, app), Ok)?;
        Attachment { settings, app, broker: &runner.process.broker, journal: replica.journal(), status }
            .attach(store)
            .await
    }

    /// Follows the journal until this runner has claimed it. Returns `None` if the replica is retired first.
    async fn follow(&self, store: HeedStore, start: Start) -> Result<Option<Claimed>, ServeError> {
        match follow(&self.replica, store, start, self.status.clone()).await {
            Err(_) if self.replica.is_retired() => Ok(None),
            claimed => claimed.map(Some),
        }
    }

    /// Runs the node until the process drains, or this runner is no longer the owner.
    async fn own(&self, claimed: Claimed) -> Result<AfterOwning, ServeError> {
        let Runner { process, stop, commands, partitions, reloaders, .. } = self.runner;
        let Claimed { store, ownership, handback } = claimed;
        let (placed, erased) = tokio::select! {
            tenants = self.read_tenants(&store) => tenants?,
            _ = stop.requested() => return Ok(AfterOwning::Ended(Ended::default())),
        };

        let app = self.runner.manifests.for_takeover(&store).await?;
        placed.set_count(partitions.numbers().len());
        let mut common = process.common(self.settings.clone(), app, placed, erased);
        if let Reloading::Runner(_, of_partitions) = &mut common.reloading {
            of_partitions.clone_from(reloaders);
        }
        let splitting =
            Splitting::new(self.runner, &self.replica, &store, common.placed.tenants().borrow().clone())?;
        let backup = node::backup_routes(&common, &store);
        let journal = partition::Journal::Stream(Box::new(ownership));
        let node = node::runner_with(&common, store, journal, commands.gateway.clone(), Watcher::default())?;

        let routes = self.routes(&common, &node, backup);
        let owned = Owned { routes, tenants: common.placed.tenants(), info: Arc::clone(&node.info) };
        partitions.set(&self.replica, node.status.clone(), Some(owned));

        // A partition that has halted hands nothing back, and stays until the process drains.
        let after = tokio::select! {
            biased;
            deadline = stop.requested() => {
                node.begin_drain(deadline);
                let status = node.status.clone();
                let stopped = node.stop().await;
                AfterOwning::Ended(Ended { stopped, report: status.borrow().drained })
            }
            Ok(handback) = handback => {
                self.status.send_replace(Status::starting());
                partitions.set(&self.replica, self.status.subscribe(), None);
                node.join().await;
                AfterOwning::Follow(handback)
            }
            never = self.give_up_when_asked(&common, &node, splitting) => match never {},
        };
        reloaders.remove(self.settings.partition());
        Ok(after)
    }

    async fn read_tenants(&self, store: &HeedStore) -> Result<(PartitionTenants, Erased), ServeError> {
        let placed = read_tenants(&self.runner.process.broker, &self.settings, store).await?;
        Ok((placed, self.runner.erased().await))
    }

    fn routes(&self, common: &Common, node: &Node, backup: Router) -> Router {
        let Runner { process, probes, drain, .. } = self.runner;
        let admin = node::admin_router_in(drain.clone(), common, &[node], probes, probes.draining());
        process
            .guard
            .around(admin.merge(backup))
            .merge(process.protect(&self.settings, node.services.clone()))
    }

    /// Drains the node for a handover or a split. Then its partition hands the store back.
    async fn give_up_when_asked(&self, common: &Common, node: &Node, mut splitting: Splitting<'_>) -> ! {
        loop {
            task::tick(CHECK_EVERY).await;
            common.placed.set_count(self.runner.partitions.numbers().len());
            splitting.continue_requests().await;

            let is_ready = node.status.borrow().not_ready.is_empty();
            if is_ready && (self.replica.must_hand_over() || splitting.is_due().await) {
                node.begin_drain(Instant::now() + self.settings.time(Key::DrainDeadlineMs));
                std::future::pending::<!>().await;
            }
        }
    }
}

/// The routes of a partition refer to all partitions, so its store stays open until it is removed from them.
impl Drop for Partition<'_> {
    fn drop(&mut self) {
        self.replica.retire();
        self.runner.partitions.remove(self.settings.partition());
    }
}

/// Follows a journal until it is claimed. `status` must keep a receiver.
pub async fn follow(
    replica: &Replica,
    store: HeedStore,
    start: Start,
    status: watch::Sender<Status>,
) -> Result<Claimed, ServeError> {
    let thread = replica.follow(store, start, status);
    let thread = thread.map_err(|source| ServeError::System { what: "the thread of a standby", source })?;
    thread
        .join()
        .await
        .flatten()
        .ok_or_else(|| ServeError::Halted("the thread of the standby has ended".to_owned()))
}

async fn remove_store(directory: PathBuf) -> Result<Ended, ServeError> {
    tracing::info!(directory = %directory.display(), "enough other runners have this partition: removing its store");
    let removed =
        task::blocking(|| std::fs::remove_dir_all(directory)).await.map_err(std::io::Error::other).flatten();
    removed.map_err(|source| ServeError::System { what: "removing the store of a standby", source })?;
    Ok(Ended::default())
}
