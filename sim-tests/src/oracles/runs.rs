//! Checks the runs of generated sagas, and the order of timers and messages within each run.
//!
//! | check | invariant |
//! |---|---|
//! | an instance sees its timers and its stored messages in the order of their times | INV-TIME-1, INV-TIME-2 |
//! | a saga with one run has each later start event in its history | INV-RENEW-1 |
//! | no two runs share the id of a step | INV-RENEW-2 |
//! | runs begin in the order of their start events | INV-RENEW-3 |
//! | no run gets a message that the run before it had to take | `ignored-message` |
//! | no run gets an event from before its start | `copied-event` |
//! | a call does not overtake a command of an earlier run | `run-overtakes` |
//!
//! It reads histories, so it covers every way that a message can take: deferred, held, or as a dead letter. The time of a message is
//! the broker's timestamp of its first copy.

use super::histories::entries;
use super::logs::Logs;
use super::order::TOLERANCE_MS;
use super::order::grace::fired_timer;
use super::rows::{broken, unreadable};
use super::sagas::start_of;
use super::{End, Turn, Violation};
use crate::findings::{Findings, Kind, Story};
use crate::generated::Feature;
use crate::generated::manifests::ITEM;
use crate::plan::{RETENTION_MS_LONG, WorldPlan};
use crate::workload::name;
use cloudlysis_core::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_core::manifest::Trigger;
use cloudlysis_core::outbox::{Origin, Row};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::history::{self, Entry, Received};
use cloudlysis_core::saga::{BeganWith, Instance, Status, keys, queries};
use cloudlysis_core::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_core::wire::subject::Route;
use cloudlysis_core::{ReadTxn, Table, Wall};
use cloudlysis_io_sim::store::Change;
use std::collections::{BTreeMap, BTreeSet};

/// An entry of a history, with its time.
enum Seen {
    Timer {
        due: Wall,
    },
    /// An event, a signal, or a result in the stream.
    Message {
        stored_at: Wall,
    },
    /// The response to a command. It may come first, however late it was stored.
    Response {
        stored_at: Wall,
    },
    /// An event that was first stored before the start of its run.
    Earlier,
}

/// A step, with the run that has requested it.
#[derive(Clone, Debug)]
struct Step {
    instance: Vec<u8>,
    /// The sequence of the first event of the run.
    run: u64,
    /// One message can have the start events of several runs.
    cause: String,
    description: String,
    requested_ns: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Runs {
    has_empty_cases: bool,
    steps: BTreeMap<CommandId, Step>,
    /// By row of an instance: the last timer that has fired for it, with its run and the time of that commit.
    last_timers: BTreeMap<Vec<u8>, (Wall, Option<u64>, u64)>,
}

impl Runs {
    pub(super) fn of(plan: &WorldPlan) -> Self {
        Self { has_empty_cases: plan.shape.has(Feature::EmptyCases), ..Self::default() }
    }

    /// `has_true_times` is false after a clock has jumped.
    pub(super) fn on_changes(
        &mut self,
        (turn, changes): (&Turn<'_>, &[Change]),
        logs: &Logs,
        has_true_times: bool,
        findings: &mut Findings,
    ) -> Result<(), Violation> {
        for change in changes.iter().filter(|change| change.table == Table::Saga) {
            let decode = |row: &Option<Vec<u8>>| Instance::decode(row.as_ref()?).ok();
            let Some((instance, (tenant, saga, id))) =
                decode(&change.after).zip(keys::parse_saga(&change.key))
            else {
                continue;
            };

            self.check_ids(turn, change, &instance)?;
            if decode(&change.before).is_some_and(|before| start_of(&before) > start_of(&instance)) {
                return Err(broken(
                    invariants::RENEW_3,
                    turn,
                    change,
                    "a run follows one with a later start event",
                ));
            }

            let has_new_entry = entries(changes).flatten().any(|(key, _)| key == change.key);
            if has_true_times && has_new_entry {
                let history = history::read(&turn.rows, (&tenant, &saga, &id), &instance)
                    .map_err(|halt| unreadable(&halt))?;
                let seen = Vec::from_iter(
                    history.entries.iter().map(|entry| (entry, seen(entry, &instance, &tenant, logs))),
                );
                if let Some((entry, _)) = seen.iter().find(|(_, seen)| matches!(seen, Some(Seen::Earlier))) {
                    findings
                        .note(Kind::CopiedEvent, format!("{saga} {id} gets the earlier {}", entry.received));
                }
                check_order(turn, change, &seen)?;
                if let Some((_, Some(Seen::Timer { due }))) = seen.last() {
                    check_uncorrelated(turn, change, &instance, *due, logs)?;
                }
                self.check_ignored(turn, change, &instance, &seen, findings);
            }
        }
        Ok(())
    }

    fn check_ids(&mut self, turn: &Turn<'_>, change: &Change, instance: &Instance) -> Result<(), Violation> {
        let Some(BeganWith { stream_seq: run, cause }) = &instance.began_with else { return Ok(()) };
        for work in &instance.works {
            let step = self.steps.entry(work.id.clone()).or_insert_with(|| Step {
                instance: change.key.clone(),
                run: *run,
                cause: cause.clone(),
                description: format!("the run of event {run} requests `{}`", work.name),
                requested_ns: turn.now_ns,
            });
            if step.cause != *cause {
                let detail = format!("the runs of {} and {cause} both have {work:?}", step.cause);
                return Err(broken(invariants::RENEW_2, turn, change, &detail));
            }
        }
        Ok(())
    }

    /// In the random sagas, the program for `item.touched` ends with an empty case. So a run takes each such event from before its last timer.
    fn check_ignored(
        &mut self,
        turn: &Turn<'_>,
        change: &Change,
        instance: &Instance,
        seen: &[(&Entry<'_>, Option<Seen>)],
        findings: &mut Findings,
    ) {
        let is_random =
            keys::parse_saga(&change.key).is_some_and(|(_, saga, _)| saga.as_str().starts_with("root"));
        if !is_random || !self.has_empty_cases || turn.editions.deployed.len() > 1 {
            return;
        }

        let run = start_of(instance);
        let earlier = self.last_timers.get(&change.key).copied().filter(|(_, other, _)| *other < run);
        for (entry, seen) in seen {
            match (seen, earlier) {
                (Some(Seen::Timer { due }), _) => {
                    self.last_timers.insert(change.key.clone(), (*due, run, turn.now_ns));
                }
                (Some(Seen::Message { stored_at }), Some((due, _, fired_ns)))
                    if *stored_at < due && entry.received.to_string().contains("item.touched") =>
                {
                    let stored_ns = fired_ns.saturating_sub(due.ms_since(*stored_at) * 1_000_000);
                    let story = Story(vec![
                        (
                            stored_ns,
                            "`item.touched` is stored; the open run has an empty case for it".to_owned(),
                        ),
                        (fired_ns, "a timer of that run fires".to_owned()),
                        (turn.now_ns, "the next run gets that event".to_owned()),
                    ]);
                    findings.add(Kind::IgnoredMessage, &story, format!("in {}", change.key.escape_ascii()));
                }
                (Some(Seen::Message { .. } | Seen::Response { .. } | Seen::Earlier) | None, _) => {}
            }
        }
    }

    /// Called before the call with this id is made. `sagas` are the rows of the runner that has requested it.
    pub(super) fn on_execute(
        &self,
        now_ns: u64,
        call: &CommandId,
        sagas: &dyn ReadTxn,
        findings: &mut Findings,
    ) {
        let Some(call) = self.steps.get(call) else { return };
        for (_, row) in Table::Outbox.rows(sagas, b"").flatten() {
            if let Ok(Row { entry, .. }) = Row::decode(&row)
                && let Origin::Command(work) = entry.origin
                && let Some(command) = self.steps.get(&work.work_id)
                && command.instance == call.instance
                && command.run < call.run
            {
                let story = Story(vec![
                    (command.requested_ns, format!("{}, a command", command.description)),
                    (call.requested_ns, format!("{}, a call", call.description)),
                    (now_ns, "the call is made, and the command is still in the outbox".to_owned()),
                ]);
                findings.add(Kind::RunOvertakes, &story, format!("in {}", call.instance.escape_ascii()));
            }
        }
    }
}

/// Checks INV-RENEW-1 at the end: the history of a saga with one run has each start event from its first one on.
/// `discarded` are the instances of which an operator has discarded all dead letters.
pub(super) fn check_ignored_starts(
    end: &End<'_>,
    logs: &Logs,
    discarded: &BTreeSet<Vec<u8>>,
) -> Result<(), Violation> {
    // After its retention, an instance starts again. The events of another producer have no versions.
    let is_checked =
        end.plan.retention_ms == RETENTION_MS_LONG && !end.plan.shape.has(Feature::OtherProducer);
    let items = logs.timelines().filter(|timeline| timeline.key.kind.as_str() == ITEM && !timeline.is_erased);

    for item in items.filter(|_| is_checked && end.editions.deployed.len() == 1) {
        let key = (&item.key.tenant, &name("root1"), &item.key.id);
        let instance = queries::show(&end.runner, key.0, key.1, key.2).map_err(|halt| unreadable(&halt))?;
        // An operator who kills an instance also drops the messages that were held for it.
        let Some(instance) = instance.filter(|instance| instance.status != Status::Killed) else { continue };
        if end.editions.saga(&instance.definition).is_none_or(|saga| saga.has_many_runs)
            || discarded.contains(&keys::saga(key.0, key.1, key.2))
        {
            continue;
        }

        let history = history::read(&end.runner, key, &instance).map_err(|halt| unreadable(&halt))?;
        let events = history.entries.iter().filter_map(|entry| entry.received.event_message(key.0));
        let seen = Vec::from_iter(events.map(|event| event.version));
        let earlier = item.points.iter().rfind(|point| Some(point.seq) <= start_of(&instance));
        let first = earlier.map_or(0, |point| point.version);
        let starts = item.events.iter().filter(|(kind, _)| kind.as_str() == "opened");
        let mut versions = starts.filter_map(|(_, event)| event["version"].as_u64());
        let is_missing = |version: &u64| {
            *version > first && !seen.contains(version) && !is_dead_letter(end, key, *version)
        };
        if let Some(version) = versions.find(is_missing) {
            let detail = format!("the history of {key:?} lacks the start event with the version {version}");
            return Err(Violation::new(invariants::RENEW_1, detail));
        }
    }
    Ok(())
}

/// Whether the event of an item with this version is still a dead letter of its instance. A world can end before its operator replays it.
fn is_dead_letter(end: &End<'_>, (tenant, saga, id): (&TenantId, &Name, &EntityId), version: u64) -> bool {
    let Some(key) = DeadLetterKey::instance(tenant, saga, id) else { return false };
    let prefix = format!("{}:", key.display());
    let cause = format!("\"event/{ITEM}/{id}/{version}\"");

    let mut letters = Table::DeadLetter.rows(&end.runner, prefix.as_bytes()).flatten();
    letters.any(|(_, row)| String::from_utf8_lossy(&row).contains(&cause))
}

/// Checks INV-TIME-1 when a timer has fired: no earlier event of its item is a dead letter that the saga could not correlate.
fn check_uncorrelated(
    turn: &Turn<'_>,
    change: &Change,
    instance: &Instance,
    due: Wall,
    logs: &Logs,
) -> Result<(), Violation> {
    let Some((tenant, saga, id)) = keys::parse_saga(&change.key) else { return Ok(()) };
    let subject = Route::Aggregate { tenant, kind: name(ITEM), id }.subject();
    let Some(key) = DeadLetterKey::events(&saga, subject.as_str()) else { return Ok(()) };

    let letters = DeadLetters::messages(&turn.rows, &key, 0, usize::MAX).map_err(|halt| unreadable(&halt))?;
    let mut later =
        letters.iter().map(|letter| letter.stream_seq).filter(|seq| Some(*seq) > start_of(instance));
    match later.find(|seq| logs.time_of_sequence(*seq).is_some_and(|stored_at| stored_at < due)) {
        Some(seq) => {
            Err(broken(invariants::TIME_1, turn, change, &format!("a timer passes the dead letter {seq}")))
        }
        None => Ok(()),
    }
}

fn check_order(
    turn: &Turn<'_>,
    change: &Change,
    seen: &[(&Entry<'_>, Option<Seen>)],
) -> Result<(), Violation> {
    let mut last_fired: Option<Wall> = None;
    let mut first_pending: Option<Wall> = None;
    let mut pending = &BTreeMap::new();

    for (Entry { received, decided, .. }, seen) in seen {
        match *seen {
            Some(Seen::Timer { due }) => {
                // The event of a postponed timer has its first time.
                let postponed = fired_timer(received).and_then(|timer| pending.get(timer)).copied();
                last_fired = last_fired.max(Some(due)).max(postponed);
            }
            Some(Seen::Message { stored_at } | Seen::Response { stored_at })
                if Some(stored_at) < last_fired =>
            {
                let detail =
                    format!("{received} of {stored_at:?} comes after a timer that was due at {last_fired:?}");
                return Err(broken(invariants::TIME_1, turn, change, &detail));
            }
            Some(Seen::Message { stored_at })
                if first_pending.is_some_and(|due| stored_at.ms_since(due) > TOLERANCE_MS) =>
            {
                let detail = format!(
                    "{received} of {stored_at:?} comes before a timer that was due at {first_pending:?}"
                );
                return Err(broken(invariants::TIME_2, turn, change, &detail));
            }
            Some(Seen::Message { .. } | Seen::Response { .. } | Seen::Earlier) | None => {}
        }

        // The later entries are start events that the instance ignores.
        if ![Status::Running.as_str(), "compensating"].contains(&&*decided.status) {
            break;
        }
        pending = &decided.timers;
        first_pending = pending.values().min().copied();
    }
    Ok(())
}

/// What an entry has received; `None` if it has no time on the broker.
fn seen(entry: &Entry<'_>, instance: &Instance, tenant: &TenantId, logs: &Logs) -> Option<Seen> {
    let Received::Message { trigger, event } = &entry.received else { return None };
    let message = |stored_at| Seen::Message { stored_at };

    match &**trigger {
        Trigger::Timer { .. } => Wall::of_rfc3339(event["due_at"].as_str()?).map(|due| Seen::Timer { due }),
        Trigger::Event { .. } => {
            let seq = logs.sequence_of(&entry.received.event_message(tenant)?)?;
            let is_earlier = seq > 0 && Some(seq) < start_of(instance);
            if is_earlier { Some(Seen::Earlier) } else { logs.time_of_sequence(seq).map(message) }
        }
        Trigger::Signal { .. } => logs.time_of_workflow_event(event["payload"]["id"].as_str()?).map(message),
        Trigger::Work { .. } => match event["payload"]["seq"].as_u64() {
            Some(seq) => logs.time_of_sequence(seq).map(|stored_at| Seen::Response { stored_at }),
            None => logs.time_of_workflow_event(event["command_id"].as_str()?).map(message),
        },
        Trigger::Schedule { .. } | Trigger::Parent { .. } => None,
    }
}
