//! Replay: sends earlier events to one saga again, a limited number per call.
//!
//! ```text
//! caller ─ from_seq ─► read a message ─► machine ─► count the result ─► next message … ─► report, next_seq
//! ```
//!
//! Each message is a request of its own. An event that was applied before changes nothing, so a call can be repeated safely.

use super::sagas::{EVENTS, Sagas};
use cloudlysis_core::operator::Reason;
use cloudlysis_core::runner::operate::Replay;
use cloudlysis_core::saga::ReplayCounts;
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_io_nats::client::MessageSelector;
use cloudlysis_process::admin_error::{AdminError, Kind};
use serde::{Deserialize, Serialize};

/// The maximum number of messages in one call. Each message needs a request to the broker and a turn of the machine.
const MESSAGES_MAX: u64 = 100;

/// Which events to replay for which saga.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplayRequest {
    pub saga: Name,
    /// If present, only events of this tenant.
    pub tenant: Option<TenantId>,
    /// The first sequence in `AGGREGATE_EVENTS`.
    pub from_seq: u64,
    /// The last sequence. If it is absent, the replay ends at the last event that the saga's consumer has read.
    pub to_seq: Option<u64>,
    /// Also start instances that may have existed before.
    pub may_repeat: bool,
    /// Change nothing, and only report what would happen.
    pub dry_run: bool,
    pub reason: Reason,
}

/// The results of one call. For a dry run, the expected results.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReplayReport {
    /// The number of messages that were read.
    pub messages: u64,
    /// The results for the events in these messages.
    #[serde(flatten)]
    pub events: ReplayCounts,
    /// The `from_seq` of the next call; `None` at the end.
    pub next_seq: Option<u64>,
}

impl Sagas {
    /// Replays events in order, until there are no more or the limit of one call is reached.
    ///
    /// # Errors
    /// When the saga does not exist, the broker does not answer, or the runner does not accept a message. Earlier messages
    /// may have been replayed.
    pub async fn replay(&self, request: ReplayRequest) -> Result<ReplayReport, AdminError> {
        let ReplayRequest { saga, tenant, from_seq, to_seq, may_repeat, dry_run, reason } = request;
        if self.current_definition(&saga).is_none() {
            let detail = format!("the application has no saga `{saga}`");
            return Err(AdminError::new(Kind::NotFound, "unknown_saga", detail));
        }

        let tenant_token = tenant.as_ref().map_or_else(|| "*".to_owned(), TenantId::token);
        let subject = format!("tenant.{tenant_token}.aggregate.>");
        let mut report = ReplayReport::default();
        let mut next_seq = from_seq.max(1);
        while report.messages < MESSAGES_MAX {
            let stored = self.event_message(MessageSelector::NextOn(&subject, next_seq)).await?;

            // The replay ends with the stream, or after `to_seq`.
            let Some(stored) = stored.filter(|stored| to_seq.is_none_or(|to| stored.seq <= to)) else {
                return Ok(report);
            };

            let seq = stored.seq;
            let position = format!("{}:{seq}", EVENTS.name());
            match EventMessage::decode(&stored.subject, &stored.headers, &stored.payload, &position) {
                Err(_) => report.events.unreadable += 1,
                Ok(message) => {
                    let replay = Replay {
                        saga: saga.clone(),
                        message,
                        stream_seq: seq,
                        may_repeat,
                        dry_run,
                        reason: reason.clone(),
                    };
                    match self.operator.ask_replay(replay).await? {
                        Some(replayed) => report.events.add(replayed),
                        // The consumer has not read this message yet, so the saga will get it anyway.
                        None => return Ok(report),
                    }
                }
            }

            report.messages += 1;
            next_seq = seq + 1;
        }
        Ok(ReplayReport { next_seq: Some(next_seq), ..report })
    }
}
