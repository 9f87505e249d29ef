//! The sagas of earlier versions. A runner that has lost its store rebuilds each instance with the version of its start event.
//!
//! Limits: the last [`VERSIONS_MAX`] versions, as far as they can be read within [`READ_WITHIN`]. An instance of another version is
//! rebuilt with the current one, and its parked calls need `--may-repeat`.

use super::Versions;
use cloudlysis_core::Wall;
use cloudlysis_core::manifest::{App, UnfitHistory};
use cloudlysis_core::plan::RebuildGuards;
use cloudlysis_core::saga::{DEFINITIONS_MAX, SagaVersion};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::versions::{Bucket, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

const VERSIONS_MAX: usize = 256;
const READ_WITHIN: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(250);

pub struct EarlierSagas {
    versions: Versions,
    bucket: Bucket,
    runtime: Handle,
    /// The last complete review. A deployment continues it.
    known: Mutex<Option<Reviewed>>,
}

/// A version, and when it was deployed.
type Deployed = (App, Wall);

struct Reviewed {
    last: App,
    /// Up to the last one.
    sagas: BTreeMap<u32, SagaVersion>,
    guards: RebuildGuards,
}

fn sagas_of((app, deployed_at): Deployed) -> (u32, SagaVersion) {
    (app.version(), SagaVersion { deployed_at: Some(deployed_at), sagas: app.sagas })
}

impl Reviewed {
    fn of(newest_first: Vec<Deployed>, current: &App) -> Self {
        let mut guards = RebuildGuards::default();
        guards.add(&versions_to_review(&newest_first, current));
        Self { last: current.clone(), sagas: newest_first.into_iter().map(sagas_of).collect(), guards }
    }

    fn is_followed_by(&self, next: &App) -> bool {
        next.version() == self.last.version() + 1 && self.sagas.len() < 2 * VERSIONS_MAX
    }

    fn continued(mut self, next: &App, read: Vec<Deployed>) -> Self {
        self.guards.add(&[&self.last, next]);
        self.sagas.extend(read.into_iter().map(sagas_of));
        Self { last: next.clone(), ..self }
    }
}

/// What a rebuild needs of the versions up to the current one.
#[derive(Default)]
pub struct Earlier {
    /// By version.
    pub sagas: BTreeMap<u32, SagaVersion>,
    /// By the hash of a definition.
    pub unfit_since: BTreeMap<String, UnfitHistory>,
}

impl EarlierSagas {
    #[must_use]
    pub fn new(versions: Versions, broker: JetStreamClient) -> Self {
        Self { versions, bucket: Bucket(broker), runtime: Handle::current(), known: Mutex::default() }
    }

    /// Reads and reviews the versions up to this one. It blocks meanwhile, so only the thread of a partition may call it.
    pub fn up_to(&self, current: &App) -> Earlier {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let (reviewed, is_complete) = match known.take() {
            Some(known) if known.last.version() == current.version() => (known, true),
            Some(known) if known.is_followed_by(current) => {
                let (read, is_complete) = self.read_newest(current.version(), 1);
                (known.continued(current, read), is_complete)
            }
            Some(_) | None => {
                let (newest_first, is_complete) = self.read_newest(current.version(), 1 + VERSIONS_MAX);
                (Reviewed::of(newest_first, current), is_complete)
            }
        };

        let earlier =
            Earlier { sagas: reviewed.sagas.clone(), unfit_since: reviewed.guards.unfit_since.clone() };
        *known = is_complete.then_some(reviewed);
        earlier
    }

    /// This many versions from the current one back, and whether there was time for all.
    fn read_newest(&self, current: u32, count: usize) -> (Vec<Deployed>, bool) {
        let deadline = Instant::now() + READ_WITHIN;

        let mut found = Vec::new();
        for number in (1..=current).rev().take(count) {
            let Ok(app) = self.read(number, deadline) else {
                tracing::warn!(
                    "cannot read version {number} of the application, so a rebuild uses version {current} in place of it and of all earlier ones"
                );
                return (found, false);
            };
            found.extend(app);
        }
        (found, true)
    }

    /// `None` for a version that the bucket lacks, or that this release cannot compile.
    fn read(&self, number: u32, deadline: Instant) -> Result<Option<Deployed>, RecvTimeoutError> {
        let (sender, receiver) = mpsc::channel();
        let versions = self.versions.clone();
        let bucket = Bucket(self.bucket.0.clone());
        let task = self
            .runtime
            .spawn(async move { sender.send(read_app(&versions, &bucket, number).await).is_ok() });

        let app = receiver.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        task.abort();
        app
    }
}

/// In ascending order, the newest versions whose definitions a runner has room for. The review of more would only take time.
fn versions_to_review<'a>(newest_first: &'a [Deployed], current: &'a App) -> Vec<&'a App> {
    let mut hashes = BTreeSet::new();
    let has_room = |app: &&'a App| {
        hashes.extend(app.sagas.values().map(|saga| &saga.hash));
        hashes.len() <= DEFINITIONS_MAX + current.sagas.len()
    };

    let earlier = newest_first.iter().map(|(app, _)| app).filter(|app| app.version() < current.version());
    let mut versions = Vec::from_iter([current].into_iter().chain(earlier).take_while(has_room));
    versions.reverse();
    versions
}

async fn read_app(versions: &Versions, bucket: &Bucket, number: u32) -> Option<Deployed> {
    loop {
        match bucket.version(number).await {
            Ok(version) => {
                let Version { app, origin } = version?;
                return Some((versions.compile(app).await.ok()?, origin.at));
            }
            Err(error) => tracing::debug!("cannot read version {number} yet: {error}"),
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}
