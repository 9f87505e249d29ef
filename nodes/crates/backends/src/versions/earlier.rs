//! The sagas of earlier versions. A runner that has lost its store rebuilds each instance with the version of its start event.
//!
//! Limits: the last [`VERSIONS_MAX`] versions, as far as they can be read within [`READ_WITHIN`]. An instance of another version is
//! rebuilt with the current one, and its parked calls need `--may-repeat`.

use super::Versions;
use cloudlysis_core::saga::SagaDefs;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::versions::Bucket;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

const VERSIONS_MAX: usize = 256;
const READ_WITHIN: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(250);

pub struct EarlierSagas {
    versions: Versions,
    bucket: Bucket,
    runtime: Handle,
    /// `None` for a version that the bucket lacks, or that this release cannot compile.
    known: Mutex<BTreeMap<u32, Option<SagaDefs>>>,
}

impl EarlierSagas {
    #[must_use]
    pub fn new(versions: Versions, broker: JetStreamClient) -> Self {
        Self { versions, bucket: Bucket(broker), runtime: Handle::current(), known: Mutex::default() }
    }

    /// The sagas of the versions before this one. It blocks while it reads them, so only the thread of a partition may call it.
    pub fn before(&self, current: u32) -> BTreeMap<u32, SagaDefs> {
        let deadline = Instant::now() + READ_WITHIN;
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let mut found = BTreeMap::new();

        for number in (1..current).rev().take(VERSIONS_MAX) {
            if let Entry::Vacant(entry) = known.entry(number) {
                let Some(sagas) = self.read(number, deadline) else {
                    tracing::warn!(
                        "cannot read version {number} of the application, so its instances are rebuilt with version {current}"
                    );
                    break;
                };
                entry.insert(sagas);
            }
            found.extend(known[&number].clone().map(|sagas| (number, sagas)));
        }
        found
    }

    /// `None` if NATS does not respond in time.
    #[expect(clippy::option_option, reason = "the inner one is an entry of `known`")]
    fn read(&self, number: u32, deadline: Instant) -> Option<Option<SagaDefs>> {
        let (sender, receiver) = mpsc::channel();
        let versions = self.versions.clone();
        let bucket = Bucket(self.bucket.0.clone());
        let task = self
            .runtime
            .spawn(async move { sender.send(read_sagas(&versions, &bucket, number).await).is_ok() });

        let sagas = receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok();
        task.abort();
        sagas
    }
}

async fn read_sagas(versions: &Versions, bucket: &Bucket, number: u32) -> Option<SagaDefs> {
    loop {
        match bucket.version(number).await {
            Ok(version) => return versions.compile(version?.app).await.ok().map(|app| app.sagas),
            Err(error) => tracing::debug!("cannot read version {number} yet: {error}"),
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}
