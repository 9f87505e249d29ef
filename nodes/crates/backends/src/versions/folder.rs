//! What has become of the folder of a process: `/ready` and a metric say if it does not run, and a reload waits for its switch.

use super::{State, Versions};
use cloudlysis_core::manifest::App;
use cloudlysis_process::admin_error::AdminError;
use cloudlysis_process::probes::Findings;
use cloudlysis_process::telemetry;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const LOOK_EVERY: Duration = Duration::from_millis(5);
/// A machine ends its drain by the deadline. So a switch that takes this much longer means that its shell does not work.
const SLACK: Duration = Duration::from_secs(5);
const UNDECIDED: &str = "the folder waits for its plan, which needs the owners of all partitions";

#[derive(Clone, Debug)]
pub enum FolderState {
    /// A starting process has not got its plan yet. It is not ready until its roles have the result, or until this time.
    Undecided(Instant),
    /// It has become this version, or was the active one.
    Deployed(u32),
    Unused(String),
    Refused(String),
}

#[derive(Default)]
pub(super) struct Decision {
    /// With the version that was active then. A later deployment outdates it.
    state: Option<(u32, FolderState)>,
    starts_until: Option<Instant>,
}

impl Versions {
    /// `version` is the one with which the folder was compared.
    pub fn set_folder(&self, folder: &App, version: u32, decided: FolderState) {
        let mut state = self.state();
        state.folder = Some(folder.fingerprint.clone());

        match &decided {
            FolderState::Undecided(until) => state.decision.starts_until = Some(*until),
            FolderState::Refused(why) => tracing::error!("{why}"),
            FolderState::Deployed(_) | FolderState::Unused(_) => {}
        }
        state.decision.state = Some((version, decided));
    }

    fn folder_state(&self) -> Option<FolderState> {
        let version = self.latest().version();
        let (decided_at, state) = self.state().decision.state.clone()?;
        (decided_at >= version || matches!(state, FolderState::Deployed(_))).then_some(state)
    }

    pub(super) fn report_folder(&self) {
        if self.has_folder() {
            telemetry::folder_refused(matches!(self.folder_state(), Some(FolderState::Refused(_))));
        }
    }

    pub(super) fn findings_of_folder(&self) -> Findings {
        let (latest, running, decided) = (self.latest(), self.running(), self.folder_state());
        let State { folder, decision, .. } = &mut *self.state();
        let is_unused =
            latest.version() > 0 && folder.as_ref().is_some_and(|folder| *folder != latest.fingerprint);

        let (is_pending, text) = match decided {
            Some(FolderState::Undecided(_)) => (true, Some(UNDECIDED.to_owned())),
            Some(FolderState::Deployed(version)) if running < version => (true, None),
            Some(FolderState::Refused(why)) => (false, Some(why)),
            Some(FolderState::Unused(why)) => (false, Some(why)),
            Some(FolderState::Deployed(_)) | None => (false, is_unused.then(|| older_than(latest.version()))),
        };

        decision.starts_until.take_if(|until| !is_pending || *until < Instant::now());
        if decision.starts_until.is_some() {
            let reason = text.unwrap_or_else(|| "the roles switch to the folder".to_owned());
            return Findings { not_ready: vec![reason], warnings: Vec::new() };
        }
        Findings { not_ready: Vec::new(), warnings: Vec::from_iter(text) }
    }

    /// Sets how long the next switch waits for requests in flight. [`Self::wait_for_switch`] ends that.
    pub fn set_drain_deadline(&self, deadline: Duration) {
        let mut state = self.state();
        state.drain_deadline = Some(deadline);
        state.in_flight = 0;
    }

    /// Waits until all roles run this version. Returns the number of requests that had no response by then.
    pub async fn wait_for_switch(&self, version: u32) -> Result<usize, AdminError> {
        let latest = Instant::now() + self.state().drain_deadline.unwrap_or_default() + SLACK;
        while (self.running() < version || self.state().switching > 0) && Instant::now() < latest {
            sleep(LOOK_EVERY).await;
        }

        self.state().drain_deadline = None;
        if self.running() < version {
            return Err(AdminError::unknown(format!(
                "version {version} is deployed, but a role has not switched yet: see the log"
            )));
        }
        Ok(self.state().in_flight)
    }
}

/// Why a folder is not used.
#[must_use]
pub fn older_than(active: u32) -> String {
    format!(
        "the folder is not used, because version {active} was deployed after it: update the folder, or use `cloudlysis deploy`"
    )
}
