//! `cloudlysis saga`: inspects and controls saga instances through `/admin` of a running node.

use super::answer::Answer;
use super::output::{Table, cell, tenant};
use super::request::{self, Kind, PAGE, RequestError, call, call_with, for_each, with_idempotency_key};
use super::{VerbError, print, progress, saga_history};
use crate::cli::{NodeArguments, ReasonArgument, Saga, SagaInstance};
use cloudlysis_backends::admin::messages::sagas::{
    ChangedInstance, InstancesPage, InstancesQuery, ListItem, OperationBody, ReplayBody, ReplayReport,
    RestartBody, RestartedInstance, ShownInstance, SignalBody, StoredSignal,
};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::dead_letters::Cause;
use cloudlysis_core::effect::queries::Stage;
use cloudlysis_core::saga::queries::{EffectWaited, ListedInstance, Remedy, WaitingStart, WaitsFor};
use cloudlysis_core::saga::{ForcedEnd, ReplayCounts};
use cloudlysis_core::wire::id::CommandId;
use serde_json::{Value, json};

pub(super) async fn run(command: Saga) -> Result<(), VerbError> {
    match command {
        Saga::Ls { node, saga, open, by_hand, status, id, related_id } => {
            let filter =
                InstancesQuery { saga, open, by_hand, status, id, related_id, ..InstancesQuery::default() };
            list(&node, filter).await
        }
        Saga::Show { node, instance, history: true } => saga_history::timeline(&node, &instance).await,
        Saga::Show { node, instance, history: false } => {
            let instance = show(&node, &instance).await?;
            print(&format!("{instance:#}"));
            Ok(())
        }
        Saga::Why { node, instance } => why(&node, &instance).await,
        Saga::Signal { node, instance, signal, payload, id } => {
            send_signal(&node, &instance, &signal, payload.as_deref(), id.as_deref()).await
        }
        Saga::Pause { node, instance, because } => {
            operate(&node, &instance, Operation::SagaPause, Some(because.reason)).await
        }
        Saga::Cancel { node, instance, because } => {
            operate(&node, &instance, Operation::SagaCancel, Some(because.reason)).await
        }
        Saga::Kill { node, instance, because } => {
            operate(&node, &instance, Operation::SagaKill, Some(because.reason)).await
        }
        Saga::Migrate { node, instance, dry_run: true, reason: _ } => {
            saga_history::preview_migration(&node, &instance).await
        }
        Saga::Migrate { node, instance, dry_run: false, reason } => {
            operate(&node, &instance, Operation::SagaMigrate, reason).await
        }
        Saga::Export { node, saga, correlation } => saga_history::export(&node, saga, correlation).await,
        Saga::Restart { node, instance, because: ReasonArgument { reason }, restarts, dry_run } => {
            restart(&node, &instance, RestartBody { reason, restarts, dry_run }).await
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
        Saga::Resume { node, instance } => operate(&node, &instance, Operation::SagaResume, None).await,
    }
}

/// The arguments for the routes of an instance.
pub(super) fn arguments(instance: &SagaInstance) -> [&str; 2] {
    [&instance.saga, &instance.correlation]
}

async fn show(node: &NodeArguments, instance: &SagaInstance) -> Result<Answer<ShownInstance>, RequestError> {
    call(node, Operation::SagaShow, &arguments(instance), &()).await
}

async fn send_signal(
    node: &NodeArguments,
    instance: &SagaInstance,
    signal: &str,
    payload: Option<&str>,
    id: Option<&str>,
) -> Result<(), VerbError> {
    let payload = payload.map(request::payload).transpose()?;
    let payload = payload.as_ref().map(serde_json::value::to_raw_value).transpose();
    let body = SignalBody { payload: payload.map_err(RequestError::Payload)? };

    let arguments = [&instance.saga, &instance.correlation, signal];
    let with_id = |request| with_idempotency_key(request, id);
    let stored: Answer<StoredSignal> =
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
    let body = OperationBody { reason };
    let answer: Answer<ChangedInstance> = call(node, operation, &arguments(instance), &body).await?;

    // A kill does not stop work that was already requested, so the operator is shown what is still open.
    let killed = if operation == Operation::SagaKill { Some(show(node, instance).await?) } else { None };

    if node.json {
        let mut json = answer.into_json();
        if let Some(killed) = killed {
            json["still_open"] = killed.json()["still_open"].clone();
        }
        print(&json.to_string());
        return Ok(());
    }

    let ChangedInstance { status, paused, changed, released } = answer.read()?;
    let unchanged = if changed { "" } else { " (unchanged)" };
    let released = match released {
        0 => String::new(),
        count => format!("; {count} held message(s) are applied"),
    };
    // `false`: this answer does not say whether the instance is quarantined.
    let state = state(&status, paused, false);
    print(&format!("{} {} is {state}{unchanged}{released}", instance.saga, instance.correlation));
    if let Some(killed) = killed {
        print_still_open(&killed.read()?.still_open);
    }
    Ok(())
}

/// Restarts an instance. For a dry run, only prints what the instance would request.
async fn restart(node: &NodeArguments, instance: &SagaInstance, body: RestartBody) -> Result<(), VerbError> {
    let restarted: Answer<RestartedInstance> =
        call(node, Operation::SagaRestart, &arguments(instance), &body).await?;
    restarted.print(node, |RestartedInstance { status, paused, changed, asks }| {
        let requests: Vec<&str> = asks.iter().map(|name| name.as_str()).collect();
        let requests = if requests.is_empty() { "nothing".to_owned() } else { requests.join(", ") };
        let name = format!("{} {}", instance.saga, instance.correlation);
        // `false`: this answer does not say whether the instance is quarantined.
        let state = state(&status, paused, false);

        if body.dry_run {
            format!("{name} is {state}; a restart would first request {requests}")
        } else if changed {
            format!("{name} is {state} again and requests {requests}")
        } else {
            format!("{name} is {state} (unchanged)")
        }
    })?;
    Ok(())
}

/// The state of an instance: `running`, or `running, paused`, or `running, blocked`.
fn state(status: &str, is_paused: bool, is_blocked: bool) -> String {
    let paused = if is_paused { ", paused" } else { "" };
    let blocked = if is_blocked { ", blocked" } else { "" };
    format!("{status}{paused}{blocked}")
}

/// The number of a run, as it follows the state. Empty for the first run.
fn run_text(run: u64) -> String {
    if run > 1 { format!(", run {run}") } else { String::new() }
}

fn columns(tenant: &str, saga: &str, id: &str, state: &str) -> String {
    format!("{tenant:<16} {saga:<20} {id:<32} {state}")
}

fn row(item: ListItem) -> String {
    let ListedInstance { tenant_id, saga, correlation, status, paused, stuck, run, .. } = item.listed;
    let state = state(&status, paused, item.quarantined) + if stuck { ", stuck" } else { "" };
    let state = state + &run_text(run.unwrap_or(1));
    columns(tenant(&tenant_id), saga.as_str(), &cell(correlation.as_str()), &state)
}

async fn list(node: &NodeArguments, filter: InstancesQuery) -> Result<(), VerbError> {
    let mut table = Table::new(columns("TENANT", "SAGA", "INSTANCE", "STATUS"));
    let query = |after| InstancesQuery { after, limit: Some(PAGE), ..filter.clone() };
    let mut is_empty = true;
    for_each::<InstancesPage<Answer<ListItem>>, _>(node, Operation::SagaList, &[], query, |instance| {
        is_empty = false;
        instance.print_row(node, &mut table, row)
    })
    .await?;

    // The list may be empty because the name is mistyped.
    if is_empty && let Some(saga) = &filter.saga {
        request::check_exists(node, Kind::Saga, saga).await?;
    }
    Ok(())
}

/// Replays events with several requests. Each answer contains the sequence at which the next request starts. After a
/// failure, the operator can continue from there.
async fn replay(node: &NodeArguments, saga: &str, mut body: ReplayBody) -> Result<(), VerbError> {
    let mut messages = 0;
    let mut sums = ReplayCounts::default();
    loop {
        let answer = call(node, Operation::SagaReplay, &[saga], &body).await;
        let report = answer.and_then(|answer: Answer<ReplayReport>| answer.read());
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

/// Prints the state of an instance, and one line for each thing that it waits for.
async fn why(node: &NodeArguments, instance: &SagaInstance) -> Result<(), VerbError> {
    let shown = show(node, instance).await?;
    if node.json {
        let fields = [
            "status",
            "paused",
            "intervention",
            "waits_for",
            "still_open",
            "quarantined",
            "run",
            "waiting_starts",
            "ignored_starts",
        ];
        let fields = fields.map(|field| (field, shown.json()[field].clone()));
        print(&Value::from_iter(fields).to_string());
        return Ok(());
    }

    let ShownInstance {
        status,
        paused,
        intervention,
        quarantined,
        still_open,
        waits_for,
        run,
        waiting_starts,
        ignored_starts,
        parent,
        ..
    } = shown.read()?;
    let is_stuck = waits_for.iter().any(|item| matches!(item, WaitsFor::Cancel { .. }));
    let state =
        state(&status, paused.is_some(), quarantined.is_some()) + if is_stuck { ", stuck" } else { "" };
    print(&format!("{} {} is {state}{}", instance.saga, instance.correlation, run_text(run)));

    if let Some(parent) = parent {
        print(&format!("  it is the step `{}` of {} {}", parent.work, parent.saga, cell(parent.id.as_str())));
    }
    if let Some(intervention) = intervention {
        let verb = match intervention.verb {
            ForcedEnd::Cancelled => "cancelled",
            ForcedEnd::Killed => "killed",
        };
        print(&format!("  {verb} by an operator at {}: {}", intervention.at.rfc3339(), intervention.reason));
    }
    if let Some(blocked) = quarantined {
        let Cause { kind, detail } = blocked.cause;
        print(&format!("  blocked: {}: {kind}: {detail}", blocked.key));
    }

    print_still_open(&still_open);
    for item in &waits_for {
        print(&format!("  {}", waits_for_text(item)));
    }

    for WaitingStart { trigger, at, stream_seq: _ } in &waiting_starts {
        let at = at.map_or(String::new(), |at| format!(" of {}", at.rfc3339()));
        print(&format!("  start event {trigger}{at} waits until this run has finished"));
    }
    if ignored_starts > 0 {
        print(&format!("  ignored {ignored_starts} start event(s) after it had finished"));
    }
    Ok(())
}

fn waits_for_text(item: &WaitsFor) -> String {
    match item {
        WaitsFor::Resume { reason, since, held } => {
            let since = since.rfc3339();
            format!("paused since {since}: {reason}; {held} held message(s); waits for `saga resume`")
        }
        WaitsFor::Operator { position, can, key: _, cause: _ } => {
            let mut lines = format!("waits for an operator's decision about dead letter {position}:");
            for Remedy { command, outcome } in can {
                lines.push_str(&format!("\n    `{command}`: {outcome}"));
            }
            lines
        }
        WaitsFor::Cancel { why, name: _, command_id: _ } => {
            format!("{why}; waits for an event, a signal or `saga cancel`")
        }
        WaitsFor::Work { name, child: Some(child), .. } => {
            format!("waits for work item `{name}`: the child saga {} {}", child.saga, cell(child.id.as_str()))
        }
        WaitsFor::Work { name, command_id, effect, child: None, compensates: _ } => {
            format!("waits for work item `{name}` ({command_id}){}", effect_text(effect.as_ref(), command_id))
        }
        WaitsFor::Timer { name, due, overdue, blocked_by } => {
            let delay = match blocked_by {
                Some(key) => format!("; overdue: it waits for a dead letter, see `dlq show '{key}'`"),
                None if *overdue => "; overdue: it waits for earlier messages and responses".to_owned(),
                None => String::new(),
            };
            format!("waits for timer `{name}`, due {}{delay}", due.rfc3339())
        }
        WaitsFor::Event { aggregate, event } => format!("reacts to event {aggregate}.{event}"),
        WaitsFor::Signal { signal } => format!("reacts to signal `{signal}`"),
        WaitsFor::Schedule { schedule } => format!("reacts to schedule `{schedule}`"),
    }
}

/// Prints the work items of a finished instance that are still carried out.
fn print_still_open(works: &[WaitsFor]) {
    for work in works {
        let WaitsFor::Work { name, command_id, effect, compensates: _, .. } = work else { continue };
        let note = match effect.as_ref().map(|effect| effect.stage) {
            // It needs manual action, or has ended: the state says so.
            Some(Stage::NeedsAttention | Stage::Settled) => "",
            Some(Stage::Open) | None => "; it will still be carried out",
        };
        let effect = effect_text(effect.as_ref(), command_id);
        print(&format!("  still open: work item `{name}` ({command_id}){effect}{note}"));
    }
}

/// Describes the state of an effect, and the verbs that an operator can use.
fn effect_text(effect: Option<&EffectWaited>, command_id: &CommandId) -> String {
    let Some(EffectWaited { effect, stage, attempts, ambiguous, reason, last, unauthorized, held_by, job }) =
        effect
    else {
        return String::new();
    };
    let last = last.as_ref().map_or(String::new(), |last| format!(", last: {last}"));
    match stage {
        Stage::NeedsAttention => format!(
            ": effect `{effect}` is parked: {}{last}; `effect retry {command_id} --reason WHY` or \
             `effect settle {command_id} succeeded|failed --reason WHY`",
            reason.as_deref().unwrap_or_default()
        ),
        Stage::Open => {
            let attempts = super::effect::attempts_text(*attempts, *ambiguous);
            let mut text = format!(": effect `{effect}`, {attempts}{last}");
            if *unauthorized {
                text.push_str("; waits for new credentials: replace its secret");
            }
            if let Some(job) = job {
                text.push_str(&format!("; {job}"));
            }
            if let Some(upstream) = held_by {
                text.push_str(&format!("; held by the circuit breaker of {}", cell(upstream)));
            }
            text
        }
        Stage::Settled => String::new(),
    }
}
