//! Operations on the aggregates of an aggregate node.

use super::messages::aggregates::{Claimed, ShownAggregate};
use super::rows;
use crate::aggregate::Commands;
use crate::load;
use cloudlysis_core::Outcome;
use cloudlysis_core::aggregate::{AggregateKey, Inspection, Reply, Until};
use cloudlysis_core::manifest::App;
use cloudlysis_core::operator::Reason;
use cloudlysis_core::program::contract::{PROGRAM_FAILED, Refusal};
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{AGGREGATE_ERASED, Command, GAP_ACCEPTED};
use cloudlysis_core::wire::id::CommandId;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_process::admin_error::{AdminError, Kind, tenant_hint};
use serde_json::Value;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How the events of an aggregate are read if the node has no row for it.
const MESSAGES_AT_ONCE: usize = 256;
const READ_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct Aggregates {
    pub commands: Commands,
    pub app: watch::Receiver<Arc<App>>,
    pub snapshots: Snapshots,
    pub broker: JetStreamClient,
    pub gas_max: u64,
}

impl Aggregates {
    /// The current state of an aggregate, or an earlier one. Another node may have appended events, so the stream is read too.
    ///
    /// # Errors
    /// When the aggregate does not exist, or the broker does not answer.
    pub async fn show(&self, key: AggregateKey, until: Option<Until>) -> Result<ShownAggregate, AdminError> {
        let Some(definition) = self.app.borrow().aggregates.get(&key.kind).cloned() else {
            let detail = format!("the application has no aggregate type `{}`", key.kind);
            return Err(AdminError::new(Kind::NotFound, "unknown_aggregate", detail));
        };
        let mut inspection =
            rows::read(&self.snapshots, |txn| Inspection::start(&key, &definition, self.gas_max, txn))?;
        self.apply_stored_events(&mut inspection).await?;

        // The events of an erased aggregate may not be deleted yet.
        let last_version = inspection.record.version;
        if let Some(until) = until.filter(|_| last_version > 0 && !inspection.record.is_erased) {
            inspection.rewind(until);
            self.apply_stored_events(&mut inspection).await?;
            check_reached(&key, &inspection, until)?;
        }

        let AggregateKey { tenant, kind, id } = key;
        let Inspection { record, error, .. } = inspection;
        let has_gap = record.behind.is_some();
        // A gap in the events and an error of reading are shown as one text, together with the state that could be read.
        let problems = record.behind.map(|after_gaps| after_gaps.to_string()).into_iter().chain(error);
        let problem = problems.reduce(|gap, error| format!("{gap}; {error}"));
        if record.last_seq == 0 && problem.is_none() {
            let detail = format!("{kind} `{id}` has no events {}", tenant_hint(&tenant));
            return Err(AdminError::new(Kind::NotFound, "aggregate_not_found", detail));
        }

        Ok(ShownAggregate {
            tenant_id: tenant,
            aggregate: kind,
            id,
            version: record.version,
            stream_seq: record.last_seq,
            state: record.state,
            is_erased: record.is_erased,
            problem,
            has_gap,
        })
    }

    /// Brings the state up to the end of the stream. If that takes too long, the inspection gets an error.
    async fn apply_stored_events(&self, inspection: &mut Inspection<'_>) -> Result<(), AdminError> {
        let started = Instant::now();
        while inspection.error.is_none() {
            let tail =
                load::tail(&self.broker, &inspection.subject, inspection.next_seq(), MESSAGES_AT_ONCE).await;
            let Outcome::Done(tail) = tail else {
                let detail = "the broker did not respond; retry the request";
                return Err(AdminError::new(Kind::Unavailable, "broker_away", detail));
            };

            let is_complete = rows::read(&self.snapshots, |txn| Ok(inspection.apply(&tail, txn)))?;
            if is_complete {
                break;
            }
            if started.elapsed() > READ_WITHIN {
                inspection.error.get_or_insert_with(|| {
                    "the history is too long to read now; this is an earlier state".into()
                });
            }
        }
        Ok(())
    }

    /// Accepts that events of an aggregate are missing. Returns false if no events are missing.
    ///
    /// # Errors
    /// When the aggregate cannot be read for another reason, or the outcome is unknown. The request can be repeated safely.
    pub async fn accept_gap(&self, key: AggregateKey, reason: Reason) -> Result<bool, AdminError> {
        let AggregateKey { tenant, kind, id } = &key;
        tracing::info!(
            tenant_id = %tenant, aggregate = %kind, id = %id, %reason,
            "an operator accepts missing events of an aggregate"
        );

        // An accepted gap is stored as a recorded refusal with this code, so that reply means success.
        let reply = self.commands.accept_gap(placeholder_command(key)?, reason).await;
        if matches!(&reply, Reply::Refused(refusal) if refusal.code == GAP_ACCEPTED) {
            return Ok(true);
        }

        let has_no_gap = matches!(&reply, Reply::Invalid(refusal) if refusal.code == "no_gap");
        if has_no_gap { Ok(false) } else { Err(error_of(reply)) }
    }

    /// Lets an aggregate claim the unique values that it has.
    ///
    /// # Errors
    /// When the aggregate cannot be read, or its type has no unique values. The request can be repeated safely.
    pub async fn claim(&self, key: AggregateKey) -> Result<Claimed, AdminError> {
        if self.app.borrow().aggregates.get(&key.kind).is_some_and(|definition| definition.unique.is_empty())
        {
            let detail = format!("the manifest of `{}` has no `unique` at this node", key.kind);
            return Err(AdminError::new(Kind::Refused, "no_unique_values", detail));
        }

        match self.commands.claim(placeholder_command(key)?).await {
            Reply::Accepted { .. } => Ok(Claimed { problem: None }),
            Reply::Refused(refusal) => {
                Ok(Claimed { problem: (refusal.code != AGGREGATE_ERASED).then_some(refusal.message) })
            }
            Reply::Invalid(failure) if failure.code == PROGRAM_FAILED => {
                Ok(Claimed { problem: Some(failure.message) })
            }
            reply @ (Reply::Invalid(_)
            | Reply::PreconditionFailed { .. }
            | Reply::Busy { .. }
            | Reply::Unknown
            | Reply::Unreadable { .. }) => Err(error_of(reply)),
        }
    }
}

/// The aggregate must have had the earlier state that was asked for.
fn check_reached(key: &AggregateKey, inspection: &Inspection<'_>, until: Until) -> Result<(), AdminError> {
    let AggregateKey { kind, id, .. } = key;
    let reached = inspection.record.version;
    let detail = match until {
        // Its problem is shown instead.
        _ if inspection.error.is_some() || inspection.record.behind.is_some() => return Ok(()),
        Until::Version(version) if reached < version => format!("{kind} `{id}` is only at version {reached}"),
        Until::Time(at) if reached == 0 => format!("{kind} `{id}` had no events at {}", at.rfc3339()),
        Until::Version(_) | Until::Time(_) => return Ok(()),
    };
    Err(AdminError::new(Kind::NotFound, "version_not_found", detail))
}

/// The machine takes the request of an operator in the form of a command. No program runs, so its name and payload do not matter.
pub(super) fn placeholder_command(key: AggregateKey) -> Result<Command, AdminError> {
    let AggregateKey { tenant, kind, id } = key;
    let request_id = uuid::Uuid::now_v7().to_string();
    Ok(Command {
        tenant,
        aggregate: kind.clone(),
        id,
        name: kind,
        payload: Value::Null,
        command_id: CommandId::parse(&request_id)
            .map_err(|error| AdminError::invalid("command_id", error))?,
        context: Context::generate(&request_id),
        record_refusal: true,
        precondition: None,
        caller: None,
        read: None,
    })
}

/// The error for a reply that is not the one of a success.
pub(super) fn error_of(reply: Reply) -> AdminError {
    match reply {
        Reply::Invalid(Refusal { code, message, .. })
            if code == "unknown_aggregate" || code == "aggregate_not_found" =>
        {
            AdminError::new(Kind::NotFound, code, message)
        }
        Reply::Refused(Refusal { code, message, .. }) | Reply::Invalid(Refusal { code, message, .. }) => {
            AdminError::new(Kind::Refused, code, message)
        }
        Reply::Unreadable { detail } => {
            let message =
                format!("the aggregate cannot be read, but not because of missing events: {detail}");
            AdminError::new(Kind::Refused, "aggregate_unreadable", message)
        }
        Reply::Busy { reason } => {
            AdminError::new(Kind::Unavailable, "node_busy", format!("nothing was done: {reason}"))
        }
        Reply::Accepted { .. } | Reply::PreconditionFailed { .. } | Reply::Unknown => {
            AdminError::unknown("the outcome is unknown; the request can be repeated safely")
        }
    }
}
