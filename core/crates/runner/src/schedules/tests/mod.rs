//! Tests of recurring schedules. [`TestSchedules`] stores the fired occurrences in a table, and their saga instances run
//! until a test ends them.

mod backfilling;
mod exhaustive;
mod operating;
mod properties;
mod script;

use super::{Config, Occurrence, Operation, RowKey, Schedules, Verb};
use crate::saga::keys;
use crate::schedules::registry::faults;
use crate::shop::shop_with;
use crate::timers::Limits;
use cloudlysis_consumer::erasure::Erased;
use cloudlysis_consumer::placement::Tenants;
use cloudlysis_machine::cx::{Cx, Machine, Tick};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::response_of;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::testkit::{Committed, Harness, MutationTests, injected_faults, rows, test_mutations};
use cloudlysis_machine::time::{Mono, Now, Wall, ns_of_rfc3339};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use cloudlysis_manifest::manifest::{FilledTarget, ScheduleDef};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) const MUTATION_TESTS: MutationTests = &[
    (faults::RECURRING_FIRE_AND_STAY, script::each_occurrence_fires_at_its_time_and_once),
    (faults::RECURRING_FORGET_MISSED, script::missed_occurrences_are_caught_up_with_as_the_manifest_says),
    (faults::RECURRING_TRUST_SLEEP, script::a_clock_put_back_repeats_nothing),
    (faults::RECURRING_IGNORE_OVERLAP, script::an_occurrence_is_skipped_while_the_previous_one_is_running),
    (faults::RECURRING_PAUSE_LEAKS, operating::a_paused_schedule_catches_up_when_it_is_resumed),
    (faults::RECURRING_TRIGGER_AGAIN, operating::a_trigger_fires_one_occurrence_for_each_key),
    (faults::RECURRING_BACKFILL_STAYS, backfilling::a_backfill_fires_past_occurrences_in_order),
    (faults::RECURRING_ROW_NOT_STORED, script::each_occurrence_fires_at_its_time_and_once),
    (faults::RECURRING_SKIPS_LATE, script::late_occurrences_wait_for_each_other),
];

#[test]
fn every_injected_fault_of_recurring_schedules_is_noticed() {
    test_mutations(MUTATION_TESTS);
}

/// The time at which a test starts: a multiple of ten seconds.
const START_MS: u64 = 1_795_231_870_000;
const LIMITS: Limits = Limits { fired_max: 2, clock_check_ms_max: 5_000, settle_ms: 0 };

const ROUND: &str = "
saga: round
starts_on: [schedule.skips, schedule.queues]
on_event: { schedule.skips: {}, schedule.queues: {} }
";
/// Two schedules that start this saga. Its manifest is valid only if both exist.
const SKIPS: &str = "{ schedule: skips, every: 10s, saga: { name: round }, overlap: skip }";
const QUEUES: &str = "{ schedule: queues, every: 10s, saga: { name: round }, overlap: queue_one }";

/// The definitions in these manifests, and the two schedules of the saga.
fn definitions(more: &[&str]) -> BTreeMap<Name, Arc<ScheduleDef>> {
    let paths: Vec<String> = (0..more.len()).map(|index| format!("schedules/{index}.yaml")).collect();
    let mut files =
        vec![("sagas/round.yaml", ROUND), ("schedules/skips.yaml", SKIPS), ("schedules/queues.yaml", QUEUES)];
    files.extend(paths.iter().map(String::as_str).zip(more.iter().copied()));
    shop_with(&files).schedules
}

/// A configuration with these schedules only.
fn config(more: &[&str], names: &[&str]) -> Config {
    let mut definitions = definitions(more);
    definitions.retain(|name, _| names.contains(&name.as_str()));
    Config {
        definitions,
        tenants: Tenants::All,
        erased: Erased::default(),
        limits: LIMITS,
        gas_max: 100_000,
        faults: injected_faults(),
    }
}

/// A manifest of a schedule that adds tea to the stock, with additional fields.
fn beat(fields: &str) -> String {
    format!(
        "{{ schedule: beat, command: {{ aggregate: stock, id: tea, name: add, payload: {{ at: = occurrence.due_at }} }}, \
         {fields} }}"
    )
}

/// The recurring schedules of one partition.
#[derive(Clone, PartialEq, Debug)]
struct TestSchedules(Schedules);

#[derive(Clone, PartialEq, Debug)]
enum Input {
    /// The saga instance of this occurrence has ended.
    Finished(CommandId),
    /// The command of this occurrence was answered.
    Responded(CommandId, Option<&'static str>),
    /// An operator action.
    Operate(Operation),
    Tick(Tick),
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

fn instance(status: &str) -> Vec<u8> {
    let row = json!({
        "definition": "", "status": status, "state": null, "works": [], "context": Context::generate("i"),
    });
    row.to_string().into_bytes()
}

fn instance_key(id: &CommandId) -> Vec<u8> {
    let (Ok(saga), Ok(correlation)) = ("round".parse(), id.as_str().parse()) else { panic!("names") };
    keys::saga(&TenantId::default_tenant(), &saga, &correlation)
}

fn due(occurrence: &Occurrence) -> Wall {
    let due = ns_of_rfc3339(occurrence.seen["due_at"].as_str().unwrap_or_default()).expect("a time");
    Wall::from_ms(due / 1_000_000)
}

/// Stores the occurrences that fire, and starts their saga instances.
fn record_fired(now: Now, fired: impl IntoIterator<Item = Occurrence>, cx: &mut Cx<'_, Input, String>) {
    let before = rows(cx.txn(), Table::Outbox).len() as u64;
    for (position, occurrence) in (before..).zip(fired) {
        assert!(due(&occurrence) <= now.wall, "INV-CRON-2: {occurrence:?} at {:?}", now.wall);
        if matches!(occurrence.target, FilledTarget::Saga { .. }) {
            assert!(running(cx.txn(), &occurrence.schedule).is_empty(), "INV-CRON-5");
            cx.put(Table::Saga, &instance_key(&occurrence.id), &instance("running"));
        }
        let seconds = (due(&occurrence).as_ms() - START_MS) / 1_000;
        let by = occurrence.seen["by"].as_str().unwrap_or_default();
        let row = format!("{} {seconds} {} {by}", occurrence.schedule, occurrence.id);
        cx.put(Table::Outbox, &keys::position(position), row.as_bytes());
        cx.emit(match by {
            "calendar" => format!("{} {seconds}", occurrence.schedule),
            _ => format!("{} {seconds}, {by}", occurrence.schedule),
        });
    }
}

impl Machine for TestSchedules {
    type Config = Config;
    type Input = Input;
    type Output = String;
    type Timer = ();
    type Durable = BTreeMap<RowKey, super::Row>;

    fn recover(config: Config, _: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        Ok(Self(Schedules::recover(config, txn)?))
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, String>) -> Result<(), Halt> {
        match input {
            Input::Finished(id) => {
                cx.put(Table::Saga, &instance_key(&id), &instance("completed"));
                self.0.on_instance_ended(now);
            }
            Input::Responded(id, error) => {
                self.0.ended(now, &TenantId::default_tenant(), &id, error, cx);
            }
            Input::Operate(operation) => match response_of(self.0.operate(now, &operation, cx))? {
                Ok((operated, fired)) => {
                    record_fired(now, fired, cx);
                    cx.emit(match operated.changed {
                        true => format!(
                            "{}: due {}, missed {}",
                            operation.verb.as_str(),
                            operated.fell_due,
                            operated.missed
                        ),
                        false => "as before".to_owned(),
                    });
                }
                Err(refusal) => cx.emit(refusal.to_string()),
            },
            Input::Tick(Tick) => {
                let fired = self.0.tick(now, Wall::MAX, cx)?;
                record_fired(now, fired, cx);
            }
        }
        Ok(())
    }

    fn deadline(&self) -> Option<(Mono, ())> {
        self.0.deadline().map(|at| (at, ()))
    }

    fn durable(&self) -> Self::Durable {
        self.0.durable()
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.0.check(txn)
    }
}

/// All fired occurrences in order: schedule, seconds since the start, id, and what fired them.
fn all_fired(txn: &dyn ReadTxn) -> Vec<((String, u64, CommandId), String)> {
    let parse = |(_, row): (Vec<u8>, Vec<u8>)| {
        let text = String::from_utf8(row).expect("text");
        let mut parts = text.split(' ');
        let mut part = || parts.next().expect("a part").to_owned();
        let occurrence = (part(), part().parse().expect("seconds"), part().parse().expect("an id"));
        (occurrence, part())
    };
    rows(txn, Table::Outbox).into_iter().map(parse).collect()
}

/// The occurrences that fired by the calendar.
fn fired(txn: &dyn ReadTxn) -> Vec<(String, u64, CommandId)> {
    all_fired(txn).into_iter().filter(|(_, by)| by == "calendar").map(|(occurrence, _)| occurrence).collect()
}

/// The occurrences of a schedule whose saga instances are running.
fn running(txn: &dyn ReadTxn, schedule: &Name) -> Vec<CommandId> {
    let completed = instance("completed");
    let is_running = |id: &CommandId| {
        txn.get(Table::Saga, &instance_key(id)).expect("readable").is_some_and(|row| row != completed)
    };
    let occurrences = all_fired(txn)
        .into_iter()
        .map(|(occurrence, _)| occurrence)
        .filter(|(name, ..)| name == schedule.as_str());
    occurrences.map(|(.., id)| id).filter(is_running).collect()
}

fn times(harness: &Harness<TestSchedules>) -> Vec<u64> {
    fired(&harness.store).into_iter().map(|(_, at, _)| at).collect()
}

/// The results of a schedule's occurrences: fired, missed, skipped, failed.
fn counts(harness: &Harness<TestSchedules>, schedule: &str) -> (u64, u64, u64, u64) {
    let row = harness.machine().0.rows().find(|(key, _)| key.schedule.as_str() == schedule).expect("a row").1;
    (row.counts.fired, row.counts.missed, row.counts.skipped, row.counts.failed)
}
