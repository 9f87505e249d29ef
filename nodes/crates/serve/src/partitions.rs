//! The partitions of a runner with a journal in a stream, and what its probes say about them.
//!
//! The process is ready when it owns each of its partitions, or could take it over.

use axum::Router;
use cloudlysis_core::CollectTree;
use cloudlysis_core::journal::presence::Role;
use cloudlysis_core::partitions::Layout;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_io_nats::task;
use cloudlysis_process::probes::{Findings, Info};
use cloudlysis_process::replica::Replica;
use cloudlysis_process::settings::Settings;
use cloudlysis_process::status::Status;
use cloudlysis_process::telemetry::{self, catalogue};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

#[derive(Clone)]
pub(crate) struct Partitions(Arc<Shared>);

struct Shared {
    settings: Settings,
    state: Mutex<State>,
    /// That of the process, followed by those of all partitions.
    status: watch::Sender<Status>,
}

struct State {
    layout: Layout,
    stored: BTreeMap<u32, Stored>,
    of_process: Status,
    folder: Folder,
}

/// The folder of manifests that a takeover reads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Folder {
    /// That of its last valid manifests.
    pub fingerprint: String,
    pub has_error: bool,
}

/// A partition of which this runner has a store.
struct Stored {
    replica: Replica,
    status: watch::Receiver<Status>,
    owned: Option<Owned>,
}

/// The node of a partition that this runner owns.
pub(crate) struct Owned {
    pub routes: Router,
    pub tenants: watch::Receiver<Tenants>,
    pub info: Info,
}

impl State {
    fn owned(&self) -> impl Iterator<Item = (u32, &Owned)> {
        self.stored.iter().filter_map(|(number, stored)| Some((*number, stored.owned.as_ref()?)))
    }

    /// Names the partition in a message, if there are several.
    fn about(&self, number: u32, text: &str) -> String {
        if self.layout.0.len().max(self.stored.len()) > 1 {
            format!("partition {number}: {text}")
        } else {
            text.to_owned()
        }
    }

    fn status(&self) -> Status {
        let mut all = self.of_process.clone();
        for (number, stored) in &self.stored {
            let status = stored.status.borrow();
            let about = |text: &String| self.about(*number, text);
            all.not_ready.extend(status.not_ready.iter().map(about));
            all.catching_up.extend(status.catching_up.iter().map(about));
            all.halted = all.halted.or(status.halted.as_ref().map(about));
            all.store_error = all.store_error.or(status.store_error.as_ref().map(about));
        }
        all
    }
}

impl Partitions {
    #[must_use]
    pub(crate) fn new(settings: Settings) -> Self {
        let state = State {
            layout: Layout::default(),
            stored: BTreeMap::new(),
            of_process: Status::starting(),
            folder: Folder::default(),
        };
        Self(Arc::new(Shared { settings, status: watch::Sender::new(state.status()), state: state.into() }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);

        let new = state.status();
        self.0.status.send_if_modified(|status| std::mem::replace(status, new) != *status);
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.0.settings
    }

    #[must_use]
    pub(crate) fn status(&self) -> watch::Receiver<Status> {
        self.0.status.subscribe()
    }

    /// Sets the part of the status that no partition has.
    pub(crate) fn set_status(&self, status: Status) {
        self.change(|state| state.of_process = status);
    }

    #[must_use]
    pub(crate) fn layout(&self) -> Layout {
        self.state().layout.clone()
    }

    pub(crate) fn set_layout(&self, layout: Layout) {
        self.change(|state| state.layout = layout);
    }

    /// Returns whether that is a change.
    pub(crate) fn set_folder(&self, folder: Folder) -> bool {
        let mut state = self.state();
        std::mem::replace(&mut state.folder, folder) != state.folder
    }

    /// Adds a partition, or changes its role. `status` is followed until its sender is dropped.
    pub(crate) fn set(&self, replica: &Replica, mut status: watch::Receiver<Status>, owned: Option<Owned>) {
        let stored = Stored { replica: replica.clone(), status: status.clone(), owned };
        self.change(|state| drop(state.stored.insert(replica.journal().name().partition, stored)));

        let partitions = self.clone();
        task::spawn(async move {
            while status.changed().await.is_ok() {
                partitions.change(|_| {});
            }
        });
    }

    pub(crate) fn remove(&self, number: u32) {
        self.change(|state| drop(state.stored.remove(&number)));
    }

    #[must_use]
    pub(crate) fn replicas(&self) -> BTreeMap<u32, Replica> {
        self.state().stored.iter().map(|(number, stored)| (*number, stored.replica.clone())).collect_tree()
    }

    /// All partitions that this runner knows of.
    #[must_use]
    pub(crate) fn numbers(&self) -> BTreeSet<u32> {
        let state = self.state();
        state
            .layout
            .0
            .keys()
            .chain(state.stored.keys())
            .copied()
            .chain([self.0.settings.partition()])
            .collect_tree()
    }

    pub(crate) fn first_owned(&self) -> Option<u32> {
        self.state().owned().next().map(|(number, _)| number)
    }

    /// A parent keeps its tenants until the split, which the layout anticipates.
    pub(crate) fn of_tenant(&self, tenant: &TenantId) -> Option<u32> {
        let state = self.state();
        let owned = state.owned().find(|(_, owned)| owned.tenants.borrow().has(tenant));
        owned.map(|(number, _)| number).or_else(|| state.layout.partition_of(tenant))
    }

    /// The routes of a partition, while its journal confirms that this runner is the owner.
    pub(crate) fn routes(&self, number: u32) -> Option<Router> {
        let state = self.state();
        let stored = state.stored.get(&number).filter(|stored| stored.replica.may_serve())?;
        Some(stored.owned.as_ref()?.routes.clone())
    }

    /// The name of the process for operators. That of an owner is valid for `--target`.
    #[must_use]
    pub(crate) fn name(&self) -> String {
        let settings = &self.0.settings;
        self.first_owned().map_or_else(
            || format!("{} standby", settings.store_name()),
            |number| settings.store_name_in(number),
        )
    }

    #[must_use]
    pub(crate) fn findings(&self) -> Findings {
        let replicas = self.replicas().into_values();
        let (not_ready, warnings): (Vec<_>, Vec<_>) =
            replicas.map(|replica| (replica.not_ready(), replica.warnings())).unzip();

        let mut warnings = warnings.concat();
        if self.state().folder.has_error {
            warnings.push("the manifests in the folder cannot be used, so a takeover uses the last valid ones: see the log".to_owned());
        }
        Findings { not_ready: not_ready.concat(), warnings }
    }

    /// Whether a line of `/metrics` is current. Gauges keep their last values when a partition has gone elsewhere.
    #[must_use]
    pub(crate) fn is_current(&self, line: &str) -> bool {
        let state = self.state();
        match telemetry::partitions::of_line(line) {
            Some(number) if !state.stored.contains_key(&number) => false,
            number => {
                let is_owned = state.owned().any(|(owned, _)| owned == number.unwrap_or(0));
                is_owned || !catalogue::is_gauge_of_machine(line)
            }
        }
    }

    /// Adds the partitions to the body of `/info`.
    pub(crate) fn add_to(&self, info: &mut Value) {
        let state = self.state();
        match state.owned().next() {
            Some((_, owned)) => info["nodes"]["runner"] = (owned.info)(),
            None => {
                info["standby_of"] = json!(self.0.settings.journal_in_stream().map(|name| name.to_string()))
            }
        }

        let describe = |(number, stored): (&u32, &Stored)| {
            let (presence, lag) = stored.replica.progress();
            let owned = stored.owned.as_ref().filter(|_| presence.role == Role::Owner);
            let tenants = owned
                .map(|owned| owned.tenants.borrow().clone())
                .or_else(|| state.layout.tenants_of(*number));
            let node = owned.map(|owned| (owned.info)());
            json!({
                "partition": number,
                "folder": self.0.settings.store_name_in(*number),
                "store": node.as_ref().map_or(json!(""), |node| node["store"].clone()),
                "manifests": node.as_ref().map_or(json!(state.folder.fingerprint), |node| node["manifests"].clone()),
                "role": presence.role,
                "lag": lag,
                "takeovers": presence.term.saturating_sub(1),
                "tenants": tenants.map(|tenants| tenants.to_string()),
            })
        };
        info["partitions"] = state.stored.iter().map(describe).collect();
    }
}
