//! Restart of a finished saga instance: sends the step or the first event to the machine.
//!
//! The row of the instance contains the sequence of that event. The machine checks that it is still the same event.

use super::fields;
use super::sagas::{Key, Sagas};
use crate::runner::first_events;
use cloudlysis_core::CollectTree;
use cloudlysis_core::operator::Reason;
use cloudlysis_core::runner::operate::{Restart, RestartFrom};
use cloudlysis_core::saga::{self, FromStep, InstanceAfterCommand};
use cloudlysis_io_nats::client::MessageSelector;
use cloudlysis_process::admin_error::{AdminError, Kind};

/// The most names in `despite`.
const DESPITE_MAX: usize = 256;
const LEFTOVER_BYTES_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestartRequest {
    pub reason: Reason,
    /// How often the instance was restarted before. With this number, a repeated request restarts it only once. If it is
    /// absent, the current number is used.
    pub restarts: Option<u32>,
    /// Change nothing, and only report what the instance would request first.
    pub dry_run: bool,
    /// `None` for a restart with the first event.
    pub from: Option<FromStep>,
}

impl Sagas {
    /// Restarts a finished instance.
    ///
    /// # Errors
    /// When the instance is not restarted, or the outcome is unknown.
    pub async fn restart(
        &self,
        key: Key,
        request: RestartRequest,
    ) -> Result<InstanceAfterCommand, AdminError> {
        let instance = self.show(key.clone())?.instance;
        let RestartRequest { reason, restarts, dry_run, from } = request;

        let from = match from {
            Some(from) => RestartFrom::Step(from),
            None => {
                let stream_seq = instance.first_event().map_err(not_restartable)?;
                let stored = self.event_message(MessageSelector::At(stream_seq)).await?;
                let message = first_events::decode(stream_seq, stored).map_err(not_restartable)?;
                RestartFrom::FirstEvent { message: Box::new(message), stream_seq }
            }
        };

        let Key { tenant, saga, correlation } = key;
        let restarts = restarts.unwrap_or(instance.restarts);
        let instance = saga::Restart { tenant, saga, correlation, reason, restarts, dry_run };
        Ok(self.operator.ask_restart(Restart { instance, from }).await?)
    }
}

/// Checks the fields `from` and `despite` of a request.
pub(super) fn from_step(from: Option<&str>, despite: &[String]) -> Result<Option<FromStep>, AdminError> {
    if despite.len() > DESPITE_MAX || despite.iter().any(|name| name.len() > LEFTOVER_BYTES_MAX) {
        let detail = format!("expected at most {DESPITE_MAX} names of at most {LEFTOVER_BYTES_MAX} bytes");
        return Err(AdminError::invalid("despite", detail));
    }
    if from.is_none() && !despite.is_empty() {
        return Err(AdminError::invalid("despite", "it requires `from`"));
    }

    let request = from.map(|from| fields::parsed("from", from.parse())).transpose()?;
    let despite = despite.iter().map(|name| name.trim().to_owned()).collect_tree();
    Ok(request.map(|request| FromStep { request, despite }))
}

fn not_restartable(detail: impl Into<String>) -> AdminError {
    AdminError::new(Kind::Refused, "not_restartable", detail)
}
