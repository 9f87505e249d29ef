//! Log lines for events that need manual action: dead letters, effects, ignored start events, messages out of
//! order, and slow tenants.
//!
//! A line about one message has its tenant, correlation id and trace id. That of a dead letter also has its position in the
//! stream and the reason. For parked effects and for outbox entries that
//! could not be delivered, the log contains only their number. The details are in the store.

use cloudlysis_core::dead_letters::Subject;
use cloudlysis_core::effect::NotSent;
use cloudlysis_core::fairness::Fairness;
use cloudlysis_core::manifest::UNAUTHORIZED_STATUSES;
use cloudlysis_core::registry::marks;
use cloudlysis_core::runner::KeyBlocked;
use cloudlysis_core::saga::IgnoredStart;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::{Mark, MarkCounts, Outcome};
use cloudlysis_io_nats::http::CallResult;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Coverage marks that need manual action, and the command that lists the details.
const NEED_ACTION: [(Mark, &str); 4] = [
    (marks::EFFECT_NEEDS_ATTENTION, "effect ls --stage parked"),
    (marks::OUTBOX_GAVE_UP, "dlq ls"),
    (marks::SAGA_COMMAND_HELD, "saga ls --cause recovery"),
    (marks::SAGA_NOT_REBUILT, "saga ls --cause not_rebuilt"),
];

/// Minimum time between two lines about slow tenants.
const SLOW_TENANT_EVERY: Duration = Duration::from_secs(60);

/// Logs the tenant with the most deferred messages, but not too often.
pub(crate) fn slow_tenant(node: &'static str, fairness: &Fairness) {
    static LAST_LOGGED: Mutex<BTreeMap<&'static str, Instant>> = Mutex::new(BTreeMap::new());
    let Some((flow, messages)) = fairness.longest() else { return };
    let mut last_logged = LAST_LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    if last_logged.get(node).is_some_and(|at| at.elapsed() < SLOW_TENANT_EVERY) {
        return;
    }
    last_logged.insert(node, Instant::now());

    let tenant_id = flow.tenant.to_string();
    let name = flow.name.as_str();
    let (view, saga) = if node == "projection" { (Some(name), None) } else { (None, Some(name)) };
    tracing::warn!(
        node,
        tenant_id,
        view,
        saga,
        messages,
        "the messages of a tenant need more time than its time slice, so they are deferred"
    );
}

/// The correlation id and the trace id.
fn ids(context: Option<&Context>) -> (Option<&str>, Option<&str>) {
    (context.map(|context| context.correlation_id.as_str()), context.and_then(Context::trace_id))
}

/// Logs a call that got no response, a server error, or whose credentials were not accepted.
pub fn failed_call(
    result: &CallResult,
    tenant: &TenantId,
    context: Option<&Context>,
    effect: &Name,
    key: &str,
    attempt: u32,
) {
    let (correlation_id, trace_id) = ids(context);
    let why = match &result.outcome {
        Outcome::Done(response) => {
            if response.status >= 500 {
                tracing::warn!(
                    tenant_id = %tenant, correlation_id, trace_id, %effect, key, attempt, status = response.status,
                    "a call got an error response"
                );
            } else if UNAUTHORIZED_STATUSES.contains(&response.status) {
                tracing::warn!(
                    tenant_id = %tenant, correlation_id, trace_id, %effect, key, attempt, status = response.status,
                    "the credentials of a call were not accepted: check the secrets of the effect"
                );
            }
            return;
        }
        Outcome::Refused(NotSent { detail, .. }) => Some(detail),
        Outcome::Unknown => result.no_response.as_ref(),
    };

    let ended = super::call_outcome_name(&result.outcome);
    tracing::warn!(tenant_id = %tenant, correlation_id, trace_id, %effect, key, attempt, ended, why, "a call failed");
}

/// Logs a message that blocks its key: its subject, its position in the stream and the reason.
pub fn dead_letter(node: &'static str, blocked: &KeyBlocked) {
    let KeyBlocked { key, cause, position, context } = blocked;
    let (correlation_id, trace_id) = ids(context.as_ref());
    let subject = key.subject();
    let tenant_id = subject.as_ref().and_then(|subject| subject.tenant()).map(|tenant| tenant.to_string());
    let (saga, instance, consumer) = match &subject {
        Some(Subject::Instance { saga, correlation, .. }) => {
            (Some(saga.as_str()), Some(correlation.as_str()), None)
        }
        Some(Subject::Events { saga, .. }) => (Some(saga.as_str()), None, None),
        Some(Subject::Source { consumer, .. }) => (None, None, Some(consumer.as_str())),
        Some(Subject::Lane { .. }) | None => (None, None, None),
    };
    let stream = position.map(|(stream, _)| stream.name());
    let stream_seq = position.map(|(_, seq)| seq);
    let reason = format!("{}: {}", cause.kind, cause.detail);

    tracing::warn!(
        node,
        tenant_id,
        correlation_id,
        trace_id,
        saga,
        instance,
        stream,
        stream_seq,
        consumer,
        reason,
        key = key.display(),
        "a message is a dead letter: see `dlq ls`"
    );
}

/// Logs a start event that a finished instance has ignored.
pub fn ignored_start(ignored: &IgnoredStart) {
    let IgnoredStart { tenant, saga, correlation, trigger, stream_seq, context } = ignored;
    tracing::warn!(
        node = "runner",
        tenant_id = tenant.to_string(),
        correlation_id = context.correlation_id,
        trace_id = context.trace_id(),
        saga = saga.as_str(),
        instance = correlation.as_str(),
        trigger = trigger.to_string(),
        stream_seq = *stream_seq,
        "a start event is ignored, because its instance has finished: see `saga show --history`"
    );
}

/// Logs the marks that need manual action and were hit after `reported`.
pub(crate) fn needs_manual_action(node: &'static str, reported: &MarkCounts, marks: &MarkCounts) {
    for (mark, command) in NEED_ACTION {
        let times = marks.count(mark).saturating_sub(reported.count(mark));
        if times > 0 {
            tracing::warn!(node, mark = mark.id(), times, "{}: see `{command}`", mark.sentence());
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    //! The tests of the partition also use [`lines`].

    use super::*;
    use cloudlysis_core::dead_letters::{Cause, DeadLetterKey};
    use std::io;
    use std::sync::{Arc, Mutex};

    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Log {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("nobody panicked").extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Runs a function, and returns the lines that it logs.
    pub(crate) fn lines(write: impl FnOnce()) -> Vec<String> {
        let log = Log::default();
        let writer = log.clone();
        let subscriber =
            tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
        tracing::subscriber::with_default(subscriber, write);
        let bytes = log.0.lock().expect("nobody panicked").clone();
        String::from_utf8(bytes).expect("text").lines().map(str::to_owned).collect()
    }

    #[test]
    fn a_saga_step_that_fails_is_one_line_with_its_instance_and_reason() {
        let names = ("checkout".parse().expect("a name"), "o-17".parse().expect("an id"));
        let tenant = "acme".parse().expect("a tenant");
        let key = DeadLetterKey::instance(&tenant, &names.0, &names.1).expect("a key");
        let cause = Cause { kind: "program_failed".into(), detail: "no such field".into() };
        let log = lines(|| dead_letter("runner", &KeyBlocked { key, cause, position: None, context: None }));
        let [line] = &log[..] else { panic!("{log:?}") };
        for text in [
            "WARN",
            "tenant_id=\"acme\"",
            "saga=\"checkout\"",
            "instance=\"o-17\"",
            "reason=\"program_failed: no such field\"",
        ] {
            assert!(line.contains(text), "{text}: {line}");
        }
    }
}
