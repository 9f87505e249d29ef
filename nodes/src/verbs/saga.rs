//! `cloudlysis saga`: inspects and controls saga instances through `/admin` of a running node.

use super::request::{self, RequestError, call, call_with, with_idempotency_key};
use super::response::NodeResponse;
use super::saga_why::{print_still_open, print_why, state};
use super::{VerbError, print, progress, saga_history, saga_list};
use crate::cli::{NodeArguments, ReasonArgument, RestartStep, Saga, SagaInstance};
use cloudlysis_backends::admin::messages::sagas::{
    ChangedInstance, InstancesQuery, OperationBody, ReplayBody, ReplayReport, RestartBody, RestartedInstance,
    ShownInstance, SignalBody, StoredSignal,
};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::saga::{Leftover, ReplayCounts};
use serde_json::json;
use std::num::NonZeroUsize;

pub(super) async fn run(command: Saga) -> Result<(), VerbError> {
    match command {
        Saga::Ls { node, filter, sort, limit } => {
            let query = InstancesQuery { sort, ..super::clock::query_at(&node, filter).await? };
            saga_list::list(&node, query, limit.map_or(usize::MAX, NonZeroUsize::get)).await
        }
        Saga::Totals { node } => saga_list::totals(&node).await,
        Saga::Causes { node } => saga_list::causes(&node).await,
        Saga::Show { node, instance, history: true } => saga_history::timeline(&node, &instance).await,
        Saga::Show { node, instance, history: false } => {
            let instance = show(&node, &instance).await?;
            print(&format!("{instance:#}"));
            Ok(())
        }
        Saga::Why { node, instance } => Ok(print_why(&instance, &show(&node, &instance).await?, node.json)?),
        Saga::Signal { node, instance, signal, payload, id } => {
            send_signal(&node, &instance, &signal, payload.as_deref(), id.as_deref()).await
        }
        Saga::Pause { node, instance, because } => {
            operate(&node, &instance, Operation::SagaPause, Some(because.reason)).await
        }
        Saga::Cancel { node, instance, because } => {
            operate(&node, &instance, Operation::SagaCancel, Some(because.reason)).await
        }
        Saga::Kill { node, instance, earlier_runs, because } => {
            let body =
                OperationBody { reason: Some(because.reason), earlier_runs, ..OperationBody::default() };
            operate_with(&node, &instance, Operation::SagaKill, &body).await
        }
        Saga::Migrate { node, instance, dry_run: true, .. } => {
            saga_history::preview_migration(&node, &instance).await
        }
        Saga::Migrate { node, instance, dry_run: false, reason, force } => {
            let body = OperationBody { reason, force, ..OperationBody::default() };
            operate_with(&node, &instance, Operation::SagaMigrate, &body).await
        }
        Saga::Retry { node, instance, because } => {
            operate(&node, &instance, Operation::SagaRetry, Some(because.reason)).await
        }
        Saga::Export { node, saga, correlation } => saga_history::export(&node, saga, correlation).await,
        Saga::Restart { node, instance, because: ReasonArgument { reason }, restarts, step, dry_run } => {
            let RestartStep { from, despite } = step;
            restart(&node, &instance, RestartBody { reason, restarts, dry_run, from, despite }).await
        }
        Saga::Replay {
            node,
            saga,
            from_seq,
            to_seq,
            may_repeat,
            dry_run,
            because: ReasonArgument { reason },
        } => replay(&node, &saga, ReplayBody { from_seq, to_seq, may_repeat, dry_run, reason }).await,
        Saga::Resume { node, instance, keep_hold } => {
            let body = OperationBody { keep_hold, ..OperationBody::default() };
            operate_with(&node, &instance, Operation::SagaResume, &body).await
        }
    }
}

/// The arguments for the routes of an instance.
pub(super) fn arguments(instance: &SagaInstance) -> [&str; 2] {
    [&instance.saga, &instance.correlation]
}

async fn show(
    node: &NodeArguments,
    instance: &SagaInstance,
) -> Result<NodeResponse<ShownInstance>, RequestError> {
    call(node, Operation::SagaShow, &arguments(instance), &()).await
}

async fn send_signal(
    node: &NodeArguments,
    instance: &SagaInstance,
    signal: &str,
    payload: Option<&str>,
    id: Option<&str>,
) -> Result<(), VerbError> {
    let text = payload.map(super::command::read_payload).transpose()?;
    let payload = text.as_deref().map(request::payload).transpose()?;
    let payload = payload.as_ref().map(serde_json::value::to_raw_value).transpose();
    let body = SignalBody { payload: payload.map_err(RequestError::Payload)? };

    let arguments = [&instance.saga, &instance.correlation, signal];
    let with_id = |request| with_idempotency_key(request, id);
    let stored: NodeResponse<StoredSignal> =
        call_with(node, Operation::SagaSignal, &arguments, &body, with_id).await?;
    print(&stored.to_string());
    Ok(())
}

/// Sends an operator's verb for an instance, and prints the new state of the instance.
async fn operate(
    node: &NodeArguments,
    instance: &SagaInstance,
    operation: Operation,
    reason: Option<String>,
) -> Result<(), VerbError> {
    operate_with(node, instance, operation, &OperationBody { reason, ..OperationBody::default() }).await
}

async fn operate_with(
    node: &NodeArguments,
    instance: &SagaInstance,
    operation: Operation,
    body: &OperationBody,
) -> Result<(), VerbError> {
    let response: NodeResponse<ChangedInstance> = call(node, operation, &arguments(instance), body).await?;

    // A kill does not stop work that was already requested, so the operator is shown what is still open.
    let killed = if operation == Operation::SagaKill { Some(show(node, instance).await?) } else { None };

    if node.json {
        let mut json = response.into_json();
        if let Some(killed) = killed {
            json["still_open"] = killed.json()["still_open"].clone();
        }
        print(&json.to_string());
        return Ok(());
    }

    let ChangedInstance { status, paused, changed, released } = response.read()?;
    let unchanged = match changed {
        true => "",
        false if operation == Operation::SagaRetry => {
            " (unchanged: it is not stuck; `saga why` names what it waits for)"
        }
        false => " (unchanged)",
    };
    let released = match released {
        0 => String::new(),
        count if operation == Operation::SagaKill => format!("; {count} waiting message(s) are dropped"),
        count => format!("; {count} waiting message(s) are applied"),
    };
    // `false`: this response does not say whether the instance is quarantined.
    let state = state(&status, paused, false);
    print(&format!("{} {} is {state}{unchanged}{released}", instance.saga, instance.correlation));
    if let Some(killed) = killed {
        print_still_open(&killed.read()?.still_open);
    }
    Ok(())
}

/// Restarts an instance. For a dry run, only prints what the instance would request.
async fn restart(node: &NodeArguments, instance: &SagaInstance, body: RestartBody) -> Result<(), VerbError> {
    let restarted: NodeResponse<RestartedInstance> =
        call(node, Operation::SagaRestart, &arguments(instance), &body).await?;
    restarted.print(node, |RestartedInstance { status, paused, changed, asks, keeps, leftovers }| {
        let requests: Vec<&str> = asks.iter().map(|name| name.as_str()).collect();
        let requests = if requests.is_empty() { "nothing".to_owned() } else { requests.join(", ") };
        let name = format!("{} {}", instance.saga, instance.correlation);
        // `false`: this response does not say whether the instance is quarantined.
        let state = state(&status, paused, false);

        let summary = if body.dry_run {
            format!("{name} is {state}; a restart would first request {requests}")
        } else if changed {
            format!("{name} is {state} again and requests {requests}")
        } else {
            return format!("{name} is {state} (unchanged)");
        };

        let mut lines = vec![summary];
        lines.extend((!keeps.is_empty()).then(|| format!("it keeps {}", keeps.join(", "))));
        lines.extend(leftover_lines("done twice or left out:", &leftovers, true));
        lines.extend(leftover_lines("refused, unless you name these with --despite:", &leftovers, false));
        lines.push("not checked: aggregates of which the instance has received no event".to_owned());
        lines.join("\n")
    })?;
    Ok(())
}

/// A list of the leftovers that are accepted, or of the others. It is empty if there are none.
fn leftover_lines(heading: &str, leftovers: &[Leftover], accepted: bool) -> Vec<String> {
    let listed = leftovers.iter().filter(|leftover| leftover.accepted == accepted);
    let Some(width) = listed.clone().map(|leftover| leftover.name.len()).max() else { return Vec::new() };

    let rows = listed.map(|Leftover { name, detail, .. }| format!("  {name:width$}  {detail}"));
    [heading.to_owned()].into_iter().chain(rows).collect()
}

/// Replays events with several requests. Each response contains the sequence at which the next request starts. After a
/// failure, the operator can continue from there.
async fn replay(node: &NodeArguments, saga: &str, mut body: ReplayBody) -> Result<(), VerbError> {
    let mut messages = 0;
    let mut sums = ReplayCounts::default();
    loop {
        let response = call(node, Operation::SagaReplay, &[saga], &body).await;
        let report = response.and_then(|response: NodeResponse<ReplayReport>| response.read());
        let report =
            report.inspect_err(|_| progress(&format!("to continue, use --from-seq {}", body.from_seq)))?;

        messages += report.messages;
        sums.add(report.events);
        match report.next_seq {
            Some(next) => body.from_seq = next,
            None => break,
        }
        progress(&format!("{messages} messages; the next sequence is {}", body.from_seq));
    }

    if node.json {
        let mut report = json!(sums);
        report["messages"] = json!(messages);
        print(&report.to_string());
        return Ok(());
    }

    let replayed = if body.dry_run { "would be replayed" } else { "were replayed" };
    print(&format!("{messages} message(s) {replayed} for {saga}"));
    print_replayed_events(sums);
    Ok(())
}

fn print_replayed_events(sums: ReplayCounts) {
    let ReplayCounts { begun, reacted, known, ended, held_back, forgotten, nobody, unreadable } = sums;
    let counters = [
        (begun, "start an instance"),
        (reacted, "reach a running instance"),
        (known, "were already applied"),
        (ended, "are for finished instances"),
        (held_back, "are for blocked instances"),
        (forgotten, "are for instances that may have existed and been removed (--may-repeat)"),
        (nobody, "are for no instance"),
        (unreadable, "cannot be read"),
    ];
    for (count, description) in counters.into_iter().filter(|(count, _)| *count > 0) {
        print(&format!("  {count} event(s) {description}"));
    }
}
