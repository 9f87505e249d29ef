//! Joins the store of a runner with its journal in a stream: reads what [`attach`] needs, and does what it decides.
//!
//! The store moves to a folder of its own, so that no runner with a local journal starts on it.

use crate::ServeError;
use crate::node_store::{self, STREAM_SUFFIX};
use crate::streams::{self, STREAMS_PAUSE, check_empty_runner};
use cloudlysis_core::journal::attach::{self, Attach, Beginning, Found};
use cloudlysis_core::journal::position::Position;
use cloudlysis_core::manifest::App;
use cloudlysis_core::partitions::Origin;
use cloudlysis_core::placement::{PARTITION_MAX, Share, Tenants};
use cloudlysis_core::wire::stream::{ConsumerRole, OWNER_METADATA};
use cloudlysis_core::{CollectTree, Store, Txn, WriteBatch};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::erasure::ErasureError;
use cloudlysis_io_nats::journal::{Journal, JournalError, id_of};
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_io_nats::streams::StreamsError;
use cloudlysis_process::placement::PartitionTenants;
use cloudlysis_process::replica::Start;
use cloudlysis_process::settings::{Key, Settings};
use cloudlysis_process::status::Status;
use std::collections::BTreeMap;
use std::path::Path;
use tokio::sync::watch;

pub(crate) struct Attachment<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) app: &'a App,
    pub(crate) broker: &'a JetStreamClient,
    pub(crate) journal: &'a Journal,
    /// Gets the reason for which the runner waits.
    pub(crate) status: &'a watch::Sender<Status>,
}

enum Decision {
    Start(Start),
    Wait(String),
}

/// Opens the stores that the data directory has for the partitions of this runner.
pub(crate) fn open_stores(settings: &Settings, app: &App) -> Result<BTreeMap<u32, HeedStore>, ServeError> {
    let data = Path::new(settings.text(Key::Data));
    let is_stored = |number: &u32| {
        let local = settings.store_name_in(*number);
        data.join(&local).exists() || data.join(local + STREAM_SUFFIX).exists()
    };

    let numbers = if settings.shares_partitions() {
        (0..=PARTITION_MAX).filter(is_stored).collect()
    } else {
        vec![settings.partition()]
    };
    numbers
        .into_iter()
        .map(|number| Ok((number, open_store(&settings.in_partition(number), app)?)))
        .try_collect_tree()
}

/// Opens the store of a replica. That is the store of a local journal until it is attached.
pub(crate) fn open_store(settings: &Settings, app: &App) -> Result<HeedStore, ServeError> {
    let data = Path::new(settings.text(Key::Data));
    let local = settings.store_name();
    let of_stream = format!("{local}{STREAM_SUFFIX}");

    match (data.join(&local).exists(), data.join(&of_stream).exists()) {
        (true, true) => Err(ServeError::Conflict(format!(
            "{} has both `{local}` and `{of_stream}`: move `{of_stream}` away if you have restored a backup, or else `{local}`",
            data.display()
        ))),
        (true, false) => node_store::open_named(settings, app, &local),
        (false, _) => node_store::open_named(settings, app, &of_stream),
    }
}

impl Attachment<'_> {
    /// Waits until the store can follow or begin the journal.
    pub(crate) async fn attach(&self, mut store: HeedStore) -> Result<(HeedStore, Start), ServeError> {
        loop {
            let reason = match self.decide(&mut store).await {
                Ok(Decision::Start(start)) => return Ok((self.move_store(store)?, start)),
                Ok(Decision::Wait(reason)) => reason,
                Err(
                    ServeError::Journal(JournalError::NoResponse)
                    | ServeError::Erasure(ErasureError::NoResponse),
                ) => JournalError::NoResponse.to_string(),
                Err(error) => return Err(error),
            };

            let not_ready = vec![format!("starting: {reason}")];
            if self.status.borrow().not_ready != not_ready {
                tracing::warn!("waiting: {reason}");
                self.status.send_modify(|status| status.not_ready = not_ready);
            }
            tokio::time::sleep(STREAMS_PAUSE).await;
        }
    }

    async fn decide(&self, store: &mut HeedStore) -> Result<Decision, ServeError> {
        let name = self.journal.name();
        let position = read_position(store)?;
        let has_work = node_store::has_checkpoints(store);

        let info = self.journal.describe().await?;
        info.iter().try_for_each(|info| self.journal.check(info))?;
        let found = info.as_ref().map(|info| Found {
            id: id_of(info),
            has_begun: info.state.last_seq > 0 || Origin::of(&info.config.metadata).parent.is_some(),
        });
        match attach::decide(found, position.as_ref(), has_work) {
            Attach::Follow(journal) => {
                return Ok(Decision::Start(Start::Follow { journal: journal.to_owned(), confirmed: None }));
            }
            Attach::Conflict => {
                return Err(ServeError::Conflict(format!(
                    "journal {name} exists, and {} has the work of another runner or of a backup: move this folder away to \
                     follow the journal, or see docs/operations/recovery.md to begin a new journal from it",
                    store.directory().display()
                )));
            }
            Attach::NotBegun => {}
        }

        if let Some(reason) = self.why_not_begin(store.store_id(), has_work).await? {
            return Ok(Decision::Wait(format!("journal {name} has not begun, and {reason}")));
        }
        if !has_work
            && self.settings.shares_partitions()
            && self.settings.is_on(Key::Adopt)
            && !self.adopt_tenants(store).await?
        {
            return Ok(Decision::Wait(format!(
                "journal {name} has not begun, and no consumer names its tenants"
            )));
        }
        if info.is_none() {
            let origin = Origin { tenants: node_store::share(store)?.tenants, parent: None };
            self.journal
                .create(self.settings.number(Key::JournalGib) << 30, self.replicas().await?, &origin)
                .await?;
        }

        let info = self.journal.describe().await?.ok_or(JournalError::NoResponse)?;
        Ok(Decision::Start(Start::Begin { journal: id_of(&info).to_owned(), has_work }))
    }

    /// Gives an empty store the tenants that the lost one had after its splits. Returns `false` if these are unknown.
    async fn adopt_tenants(&self, store: &mut HeedStore) -> Result<bool, ServeError> {
        match streams::tenants_of(&streams::consumers(self.broker).await?, self.journal.name()) {
            None | Some(Tenants::All) => Ok(self.settings.partition() == 0),
            Some(tenants) => {
                write(store, |batch| Share { tenants, has_foreign_rows: false }.stage(batch)).map(|()| true)
            }
        }
    }

    /// A lost journal is never begun again from a store that lacks the work of the partition.
    async fn why_not_begin(&self, store_id: &str, has_work: bool) -> Result<Option<String>, ServeError> {
        if self.settings.is_on(Key::Adopt) {
            return Ok(None);
        }

        let consumers = streams::consumers(self.broker).await?;
        let mut own = consumers.iter().filter(|consumer| streams::is_of(self.journal.name(), &consumer.name));
        let beginning = Beginning {
            has_work,
            has_other_store: own.any(|consumer| {
                consumer.config.metadata.get(OWNER_METADATA).is_some_and(|owner| owner != store_id)
            }),
            is_child: self.settings.shares_partitions() && self.settings.partition() > 0,
            is_bootstrap: self.settings.is_on(Key::Bootstrap),
        };
        match beginning.check() {
            Err(reason) => return Ok(Some(reason.to_string())),
            Ok(()) if has_work => return Ok(None),
            Ok(()) => {}
        }

        let placed = PartitionTenants::find(self.settings, self.broker, false).await?;
        match check_empty_runner(self.broker, self.app, self.settings, &placed).await {
            Err(error @ (StreamsError::RunnerLost(_) | StreamsError::RunnerNotRestored(_))) => {
                Ok(Some(error.to_string()))
            }
            result => Ok(result.map(|()| None)?),
        }
    }

    /// A journal has as many replicas as the events.
    async fn replicas(&self) -> Result<u8, ServeError> {
        let events =
            cloudlysis_io_nats::streams::describe(self.broker, ConsumerRole::SagaEvents.stream()).await;
        Ok(events.ok().flatten().ok_or(JournalError::NoResponse)?.config.num_replicas)
    }

    fn move_store(&self, store: HeedStore) -> Result<HeedStore, ServeError> {
        let name = format!("{}{STREAM_SUFFIX}", self.settings.store_name());
        let target = store.directory().with_file_name(&name);
        if store.directory() == target {
            return Ok(store);
        }

        node_store::rename(store, &target)?;
        tracing::info!(directory = %target.display(), "the store has moved");
        node_store::open_named(self.settings, self.app, &name)
    }
}

pub fn read_position(store: &mut HeedStore) -> Result<Option<Position>, ServeError> {
    let position = store.begin().map_err(Into::into).and_then(|txn| Position::read(&txn));
    position.map_err(|halt| ServeError::Halted(halt.to_string()))
}

pub fn write(store: &mut HeedStore, stage: impl FnOnce(&mut WriteBatch)) -> Result<(), ServeError> {
    let mut batch = WriteBatch::default();
    stage(&mut batch);

    let written = store.begin().and_then(|mut txn| txn.apply(&batch).and_then(|()| txn.commit()));
    written.map_err(|error| ServeError::Halted(error.to_string()))
}
