//! `cloudlysis saga why`: what an instance waits for, why, and what an operator can do.

use super::output::cell;
use super::print;
use super::request::RequestError;
use super::response::NodeResponse;
use crate::cli::SagaInstance;
use cloudlysis_backends::admin::messages::sagas::{ShownCause, ShownInstance};
use cloudlysis_core::Wall;
use cloudlysis_core::dead_letters::Cause;
use cloudlysis_core::effect::queries::Stage;
use cloudlysis_core::saga::ForcedEnd;
use cloudlysis_core::saga::queries::{EffectWaited, InboxSummary, Remedy, WaitCause, WaitingStart, WaitsFor};
use cloudlysis_core::wire::id::CommandId;
use serde_json::Value;

/// A list of work items can have a thousand causes of the same kind.
const CAUSES_SHOWN_MAX: usize = 5;
const MESSAGES_SHOWN_MAX: usize = 10;

/// The state of an instance: `running`, or `running, paused`, or `running, blocked`.
pub(super) fn state(status: &str, is_paused: bool, is_blocked: bool) -> String {
    let paused = if is_paused { ", paused" } else { "" };
    let blocked = if is_blocked { ", blocked" } else { "" };
    format!("{status}{paused}{blocked}")
}

/// The number of a run, as it follows the state. Empty for the first run.
pub(super) fn run_text(run: u64) -> String {
    if run > 1 { format!(", run {run}") } else { String::new() }
}

/// Prints the state of an instance, and one line for each thing that it waits for.
pub(super) fn print_why(
    instance: &SagaInstance,
    shown: &NodeResponse<ShownInstance>,
    as_json: bool,
) -> Result<(), RequestError> {
    if as_json {
        print_json(shown);
        return Ok(());
    }

    let ShownInstance {
        status,
        paused,
        intervention,
        quarantined,
        still_open,
        waits_for,
        causes,
        run,
        waiting_starts,
        inbox,
        ignored_starts,
        parent,
        definition,
        ..
    } = shown.read()?;
    let is_stuck = waits_for.iter().any(|item| matches!(item, WaitsFor::Cancel { .. }));
    let state =
        state(&status, paused.is_some(), quarantined.is_some()) + if is_stuck { ", stuck" } else { "" };
    print(&format!("{} {} is {state}{}", instance.saga, instance.correlation, run_text(run)));

    if let Some(parent) = parent {
        print(&format!("  it is the step `{}` of {} {}", parent.work, parent.saga, cell(parent.id.as_str())));
    }
    if let Some(why) = definition.not_migrated {
        print(&format!("  it keeps an earlier definition: {why}"));
    }
    let has_cause = |cause| causes.iter().any(|shown| shown.wait.cause == cause);
    if let Some(intervention) = intervention.as_ref().filter(|_| has_cause(WaitCause::NotRebuilt)) {
        print(&format!("  {}", intervention.reason));
    } else if let Some(intervention) = intervention {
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

    if !has_cause(WaitCause::Recovery) {
        print_still_open(&still_open);
    }
    for item in &waits_for {
        print(&format!("  {}", waits_for_text(item)));
    }

    for WaitingStart { trigger, at, stream_seq: _ } in &waiting_starts {
        let at = at.map_or(String::new(), |at| format!(" of {}", at.rfc3339()));
        print(&format!("  start event {trigger}{at} waits until this run has finished"));
    }
    inbox.iter().for_each(print_inbox);
    if ignored_starts > 0 {
        print(&format!("  ignored {ignored_starts} start event(s) after it had finished"));
    }

    causes.iter().take(CAUSES_SHOWN_MAX).for_each(print_cause);
    if causes.len() > CAUSES_SHOWN_MAX {
        print(&format!("  --json has {} more cause(s)", causes.len() - CAUSES_SHOWN_MAX));
    }
    Ok(())
}

/// Prints the fields of an instance that say why it waits.
fn print_json(shown: &NodeResponse<ShownInstance>) {
    let fields = [
        "status",
        "paused",
        "intervention",
        "waits_for",
        "causes",
        "still_open",
        "quarantined",
        "run",
        "waiting_starts",
        "inbox",
        "ignored_starts",
    ];
    let fields = fields.map(|field| (field, shown.json()[field].clone()));
    print(&Value::from_iter(fields).to_string());
}

fn print_inbox(InboxSummary { waits_for, total, messages, starts: _ }: &InboxSummary) {
    print(&format!("  inbox: {total} message(s); the first one waits for {}", waits_for.description()));
    for message in messages.iter().take(MESSAGES_SHOWN_MAX) {
        print(&format!(
            "    {}{}",
            message.trigger,
            if message.for_next_run { ", for the next run" } else { "" }
        ));
    }
}

fn waits_for_text(item: &WaitsFor) -> String {
    match item {
        WaitsFor::Resume { reason, since, held } => {
            let since = since.rfc3339();
            format!("paused since {since}: {reason}; {held} message(s) have arrived; waits for `saga resume`")
        }
        WaitsFor::Operator { position, can, key: _, cause: _ } => {
            let mut lines = format!("waits for an operator's decision about dead letter {position}:");
            for Remedy { command, outcome, action: _ } in can {
                lines.push_str(&format!("\n    `{command}`: {outcome}"));
            }
            lines
        }
        WaitsFor::Cancel { why, name: _, command_id: _ } => {
            format!("{why}; waits for an event, a signal, `saga retry` or `saga cancel`")
        }
        WaitsFor::Work { name, child: Some(child), .. } => {
            format!("waits for work item `{name}`: the child saga {} {}", child.saga, cell(child.id.as_str()))
        }
        WaitsFor::Work { name, command_id, effect, child: None, compensates: _ } => {
            format!("waits for work item `{name}` ({command_id}){}", effect_text(effect.as_ref(), command_id))
        }
        WaitsFor::Timer { name, due, overdue, blocked_by, postponed_from } => {
            let delay = match blocked_by {
                Some(key) => format!("; overdue: it waits for a dead letter, see `dlq show '{key}'`"),
                None if *overdue => "; overdue: it waits for earlier messages and responses".to_owned(),
                None => String::new(),
            };
            let outage = postponed_from
                .map(|from| format!("; an outage of NATS has postponed it from {}", from.rfc3339()));
            format!("waits for timer `{name}`, due {}{}{delay}", due.rfc3339(), outage.unwrap_or_default())
        }
        WaitsFor::Event { aggregate, event } => format!("reacts to event {aggregate}.{event}"),
        WaitsFor::Signal { signal } => format!("reacts to signal `{signal}`"),
        WaitsFor::Schedule { schedule } => format!("reacts to schedule `{schedule}`"),
    }
}

/// Prints the work items of a finished instance that are still carried out.
pub(super) fn print_still_open(works: &[WaitsFor]) {
    for work in works {
        let WaitsFor::Work { name, command_id, effect, .. } = work else { continue };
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

/// The error and the times of a cause, as far as they are known, one on each line.
pub(super) fn details(
    cause: WaitCause,
    error: Option<&str>,
    since: Option<Wall>,
    next_attempt_at: Option<Wall>,
) -> Vec<String> {
    let label = if cause == WaitCause::Recovery {
        "if resumed"
    } else if cause == WaitCause::Throttled {
        "reason"
    } else {
        "last error"
    };
    let error = error.map(|error| format!("{label}: {}", error.replace(['\r', '\n'], " ")));
    let since = since.map(|at| format!("since: {}", at.rfc3339()));
    let next_attempt = next_attempt_at.map(|at| format!("next attempt: {}", at.rfc3339()));
    [error, since, next_attempt].into_iter().flatten().collect()
}

fn print_cause(ShownCause { wait, text }: &ShownCause) {
    let step = wait.step.as_ref().map(|step| format!(" at `{step}`")).unwrap_or_default();
    print(&format!("  cause: {}{step}: {}", wait.cause, text.description));

    // The lines about what it waits for have said these already.
    let is_said = matches!(wait.cause, WaitCause::DeadLetter | WaitCause::Paused | WaitCause::Stuck);
    let error = wait.error.as_deref().filter(|_| !is_said);
    let next_attempt_at = wait.next_attempt_at.filter(|_| wait.cause != WaitCause::Timer);
    let remedies = wait.remedies.iter().filter(|_| wait.cause != WaitCause::DeadLetter);

    for line in details(wait.cause, error, wait.since, next_attempt_at) {
        print(&format!("    {line}"));
    }
    if let Some(advice) = &text.advice {
        print(&format!("    {advice}"));
    }
    for Remedy { command, outcome, action: _ } in remedies {
        print(&format!("    `{command}`: {outcome}"));
    }
}
