//! Runs a runner whose journal is in a stream.
//!
//! ```text
//! attach ─► standby: follow the journal ─► claim ─► owner: the runner node ─► SIGTERM: drain, release, exit
//!              ▲                                          │
//!              └─── another replica has taken over, or the store has failed
//! ```
//!
//! Both phases serve on the same socket. A takeover is like a start: it reads the manifests and the tenants again.

use super::attach::{self, Attachment};
use super::{Process, check_streams, load_application, read_tenants, secrets};
use crate::cli::NodeFlags;
use crate::verbs::VerbError;
use cloudlysis_backends::runner::Watcher;
use cloudlysis_backends::upstream::Upstream;
use cloudlysis_core::journal::Limits;
use cloudlysis_core::journal::stream::JournalName;
use cloudlysis_core::manifest::App;
use cloudlysis_io_nats::journal::Journal;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_process::partition;
use cloudlysis_process::probes::{self, Probes};
use cloudlysis_process::replica::{Claimed, Handback, Replica, Start};
use cloudlysis_process::settings::{Key, Settings};
use cloudlysis_process::shutdown::Signals;
use cloudlysis_process::status::Status;
use cloudlysis_serve::{node, node_store, standby};
use serde_json::json;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;

/// A store that is not the owner's.
enum Waiting {
    /// The process has just started.
    Unattached(HeedStore),
    HandedBack(Handback),
}

struct Runner<'f> {
    process: Process<'f>,
    replica: Replica,
    /// The manifests that were read last.
    app: Arc<App>,
    gateway: Upstream,
}

pub(super) async fn serve(
    settings: Settings,
    flags: &NodeFlags,
    name: JournalName,
    gateway: Upstream,
) -> Result<(), VerbError> {
    let app = load_application(flags)?;
    let store = attach::open_store(&settings, &app)?;
    let (process, mut signals) = Process::start(settings, flags).await?;

    let limits = Limits { confirm_ms: process.settings.number(Key::ConsumerConfirmMs), ..Limits::DEFAULT };
    let replica =
        Replica::start(Journal::new(process.broker.clone(), name), replica_name(process.address), limits);
    let mut runner = Runner { process, replica, app, gateway };

    let mut waiting = Waiting::Unattached(store);
    loop {
        let (status, watched) = watch::channel(Status::starting());
        let standby = runner.serve_as_standby(watched)?;
        let claimed = tokio::select! {
            claimed = runner.follow(waiting, status) => claimed?,
            _ = signals.requested() => return Ok(()),
        };

        match runner.own(claimed, standby, &mut signals).await? {
            Some(handback) => waiting = Waiting::HandedBack(handback),
            None => return Ok(()),
        }
    }
}

/// The address of a replica as operators know it.
fn replica_name(address: SocketAddr) -> String {
    let host =
        std::fs::read_to_string("/proc/sys/kernel/hostname").ok().filter(|_| address.ip().is_unspecified());
    host.map_or_else(|| address.to_string(), |host| format!("{}:{}", host.trim(), address.port()))
}

/// Stops the server of a standby when it is dropped.
struct StandbyServer(watch::Sender<bool>);

impl Drop for StandbyServer {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

impl Runner<'_> {
    fn serve_as_standby(&self, status: watch::Receiver<Status>) -> Result<StandbyServer, VerbError> {
        let Process { settings, flags, metrics, broker, guard, .. } = &self.process;
        let host = self.process.host(Path::new(settings.text(Key::Data)));
        let of_process =
            crate::verbs::info::of(&self.app, &[], &flags.application.time_zones, settings.to_json(), host);
        let journal = self.replica.journal().name().to_string();
        let info = Arc::new(move || {
            let mut info = of_process();
            info["standby_of"] = json!(journal);
            info
        });

        let (stop, stopping) = watch::channel(false);
        let parts = probes::Parts {
            broker: Some(broker.connection().clone()),
            partitions: vec![("runner", status)],
            draining: stopping.clone(),
            metrics: metrics.clone(),
            info,
        };
        let name = format!("{} standby", settings.store_name());
        let probes = Probes::new(parts).of_standby().with_replica(self.replica.clone()).start_sampling(&name);

        // The server finishes its requests in the background.
        drop(self.process.serve(standby::router(&probes, guard, settings.store_name()), stopping)?);
        Ok(StandbyServer(stop))
    }

    /// Follows the journal until this runner has claimed it.
    async fn follow(&self, waiting: Waiting, status: watch::Sender<Status>) -> Result<Claimed, VerbError> {
        let Process { settings, broker, .. } = &self.process;
        let (store, start) = match waiting {
            Waiting::HandedBack(Handback { store, journal, confirmed }) => {
                (store, Start::Follow { journal, confirmed: Some(confirmed) })
            }
            Waiting::Unattached(store) => {
                self.process.announce(&self.app);
                check_streams(broker, &self.app, settings, node_store::has_checkpoints(&store)).await?;

                let journal = self.replica.journal();
                Attachment { settings, app: &self.app, broker, journal, status: &status }
                    .attach(store)
                    .await?
            }
        };

        crate::verbs::partition::follow(&self.replica, store, start, status).await
    }

    /// Runs the node until a signal. Returns its store instead, if it is no longer the owner.
    async fn own(
        &mut self,
        claimed: Claimed,
        standby: StandbyServer,
        signals: &mut Signals,
    ) -> Result<Option<Handback>, VerbError> {
        let Claimed { store, ownership, handback } = claimed;
        self.read_application();

        let (placed, erased) = tokio::select! {
            tenants = read_tenants(&self.process.broker, &self.process.settings, &store) => tenants?,
            _ = signals.requested() => return Ok(None),
        };
        let common = self.process.common(&self.app, placed, erased);
        let journal = partition::Journal::Stream(Box::new(ownership));
        let start = |common: &_, store| {
            node::runner_with(common, store, journal, self.gateway.clone(), Watcher::default())
        };
        let running = self.process.start_node(&common, store, start, Some(&self.replica))?;
        drop(standby);

        // A partition that has halted or was drained hands nothing back, and stays until the signal.
        tokio::select! {
            Ok(handback) = handback => {
                running.abandon().await;
                Ok(Some(handback))
            }
            _ = signals.requested() => running.stop().await.map(|()| None),
        }
    }

    /// The folder may have changed since this process started, and the owner may have reloaded it.
    fn read_application(&mut self) {
        let read = load_application(self.process.flags).and_then(|app| {
            node::check_secrets(&app, &secrets(&self.process.settings))?;
            Ok(app)
        });

        match read {
            Ok(app) if app.name == self.app.name => self.app = app,
            Ok(app) => {
                tracing::error!(%app.name, "the manifests are of another application now; using the earlier ones")
            }
            Err(error) => {
                tracing::error!(%error, "the manifests cannot be read again; using the earlier ones")
            }
        }
    }
}
