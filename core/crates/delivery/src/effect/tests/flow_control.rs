//! Slots, head starts and rates of jobs, and the failures that end a job at once.

use super::jobs::{Runner, cancel, complete, fail, report, take};
use super::{
    Config, Input, TestRunner, command, config, ledger_row, outcomes, phase, received, results, tenant,
};
use crate::effect::Phase;
use crate::effect::job::{JobRefusal, JobRequest, JobResponse, JobStatus, Report, WaitingJobs, slot_holder};
use crate::shop::shop_with;
use cloudlysis_machine::driver::{Checks, Driver};
use cloudlysis_machine::store::Visit;
use cloudlysis_machine::testkit::{MemoryStore, quick_or_full};
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::envelope::{EffectCommand, PAYLOAD_BYTES_MAX};
use cloudlysis_machine::{InjectedFaults, ReadTxn, Store, StoreError, Table, Txn, WriteBatch};
use proptest::prelude::*;
use serde_json::json;
use std::cell::Cell;
use std::collections::BTreeMap;

/// `worker` has the fields of that section, and `more` those of the effect.
fn config_with(worker: &str, more: &str) -> Config {
    let text = format!("effect: render\nworker: {{ {worker} }}\n{more}");
    Config { definitions: shop_with(&[("effects/render.yaml", &text)]).effects, ..config() }
}

fn limited_to(at_once: u64) -> Config {
    let worker =
        format!("at_once: {at_once}, key: = command.payload.key, head_start: = command.payload.ahead");
    config_with(&worker, "retry: { attempts_max: 2, backoff_ms: 100, backoff_ms_max: 100 }")
}

fn job(id: &str, key: &str, ahead: &str) -> Input {
    received(EffectCommand { payload: json!({ "key": key, "ahead": ahead }), ..command("render", id) })
}

/// Takes all queued jobs. All leases have the same id.
fn take_all(runner: &mut Runner) -> Vec<String> {
    std::iter::from_fn(|| Some(take(runner, "lease")?.id.to_string())).collect()
}

fn end(runner: &mut Runner, id: &str, said: Report) {
    report(runner, id, "lease", said).expect("accepted");
    runner.run_due_timers();
}

fn waiting(runner: &Runner) -> WaitingJobs {
    runner.machine().0.waiting_jobs().next().expect("one effect has workers").1
}

#[test]
pub(super) fn a_key_has_its_slots_and_delays_no_other() {
    let mut runner = Runner::new(limited_to(2));
    let busy = (0..300).map(|number| job(&format!("a-{number}"), "a", "0s"));
    runner.turn(busy.chain([job("b-0", "b", "0s")]));
    runner.run_due_timers();

    let mut taken = take_all(&mut runner);
    taken.sort();
    assert_eq!(taken, ["a-0", "a-1", "b-0"]);
    assert_eq!(waiting(&runner), WaitingJobs { for_slot: 298, for_rate: 0, for_worker: 0 });

    let row = ledger_row(&runner, "a-2").expect("a row");
    assert_eq!(row.job_status(), Some(JobStatus::WaitingForSlot));
    assert!(
        slot_holder(&runner.store, &tenant(), &row)
            .expect("read")
            .is_some_and(|id| taken[..2].contains(&id.to_string()))
    );

    end(&mut runner, "a-1", complete());
    assert_eq!(take_all(&mut runner), ["a-2"]);
}

#[test]
pub(super) fn a_job_keeps_its_slot_during_retries_and_frees_it_when_it_is_parked_or_cancelled() {
    let mut runner = Runner::new(limited_to(1));
    runner.turn(["1", "2", "3", "4"].map(|id| job(id, "a", "0s")));
    runner.run_due_timers();

    assert_eq!(take_all(&mut runner), ["1"]);
    end(&mut runner, "1", fail(true));
    runner.advance(100);
    assert_eq!(take_all(&mut runner), ["1"]);

    end(&mut runner, "1", fail(true));
    assert!(matches!(phase(&runner, "1"), Phase::NeedsAttention { .. }));
    cancel(&mut runner, &["2", "3"]);
    runner.advance(1);
    assert_eq!(outcomes(&runner), ["2 failed", "3 failed"]);
    assert_eq!(take_all(&mut runner), ["4"]);

    end(&mut runner, "4", complete());
    assert_eq!(runner.store.table(Table::Job).count(), 0);
}

/// Counts the rows that are read.
struct Counted<'c, T>(T, &'c Cell<usize>);

impl<T: ReadTxn> ReadTxn for Counted<'_, T> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        self.1.update(|rows| rows + 1);
        self.0.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.0.scan(table, from, &mut |key, value| {
            self.1.update(|rows| rows + 1);
            visit(key, value)
        })
    }
}

impl<T: Txn> Txn for Counted<'_, T> {
    fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        self.0.apply(batch)
    }

    fn commit(self) -> Result<(), StoreError> {
        self.0.commit()
    }
}

impl<S: Store> Store for Counted<'_, S> {
    type Txn<'s>
        = Counted<'s, S::Txn<'s>>
    where
        Self: 's;

    fn begin(&mut self) -> Result<Self::Txn<'_>, StoreError> {
        Ok(Counted(self.0.begin()?, self.1))
    }
}

/// The rows that one take reads, with this number of jobs of one key.
fn rows_read_by_take(jobs: usize) -> usize {
    let rows = Cell::new(0);
    let mut store = Counted(MemoryStore::default(), &rows);
    let mut driver = Driver::<TestRunner>::recover(
        limited_to(2),
        &mut store,
        Checks::InHandlersOnly,
        InjectedFaults::NONE,
    )
    .expect("recovers");

    let now = Now { mono: Mono::ZERO, wall: Wall::from_ms(1_795_231_870_000) };
    let inputs = (0..jobs).map(|number| job(&format!("a-{number}"), "a", "0s"));
    let _ = driver.turn(&mut store, now, inputs).expect("a turn");
    let _ = driver.turn(&mut store, now, []).expect("a turn");

    rows.set(0);
    let effect = "render".parse().expect("valid");
    let take = JobRequest::Take { effect, tenant: None, lease: "lease".into(), worker: "w".into() };
    let _ = driver.turn(&mut store, now, [Input::Job(Box::new(take))]).expect("a turn");
    assert!(matches!(driver.machine().2, Some(Ok(JobResponse::Taken(_)))));
    rows.get()
}

#[test]
fn a_take_reads_as_many_rows_with_many_waiting_jobs_as_with_ten() {
    assert_eq!(rows_read_by_take(quick_or_full(1_000, 100_000)), rows_read_by_take(10));
}

#[test]
fn a_head_start_passes_only_the_jobs_that_have_waited_less_long() {
    for at_once in [1, 9] {
        let mut runner = Runner::new(limited_to(at_once));
        runner.turn([job("running", "a", "0s"), job("old", "a", "0s")]);
        runner.advance(20_000);
        runner.turn([job("new", "a", "0s"), job("urgent", "a", "10s")]);
        runner.run_due_timers();

        let mut order = Vec::new();
        while let Some(job) = take(&mut runner, "lease") {
            end(&mut runner, job.id.as_str(), complete());
            order.push(job.id.to_string());
        }
        assert_eq!(order, ["running", "old", "urgent", "new"], "at_once: {at_once}");
    }
}

#[test]
fn jobs_of_one_millisecond_keep_their_order() {
    let mut runner = Runner::new(config_with("", ""));
    let ids = Vec::from_iter((0..20).map(|number| format!("j-{number}")));
    runner.turn(ids[..10].iter().map(|id| job(id, "", "")));
    runner.crash();
    runner.turn(ids[10..].iter().map(|id| job(id, "", "")));
    assert_eq!(take_all(&mut runner), ids);
}

#[test]
pub(super) fn a_deployment_changes_the_limit_of_waiting_jobs() {
    let mut runner = Runner::new(limited_to(1));
    runner.turn(["1", "2", "3", "4"].map(|id| job(id, "a", "0s")));
    runner.run_due_timers();

    let mut runner = Runner::with(runner.store.clone(), limited_to(3));
    runner.advance(1);
    assert_eq!(take_all(&mut runner), ["1", "2", "3"]);

    let mut runner = Runner::with(runner.store.clone(), config_with("", ""));
    runner.advance(1);
    assert_eq!(take_all(&mut runner), ["4"]);
}

#[test]
fn a_job_whose_key_or_head_start_fails_is_parked() {
    let mut runner = Runner::new(limited_to(1));
    runner.turn([job("1", &"k".repeat(257), "0s"), job("2", "a", "31d")]);

    for (id, expected) in [("1", "its key cannot be computed"), ("2", "its head start cannot be computed")] {
        let Phase::NeedsAttention { reason } = phase(&runner, id) else { panic!("{id} is not parked") };
        assert!(reason.starts_with(expected), "{reason}");
    }
    assert_eq!(runner.store.table(Table::Job).count(), 0);
}

#[test]
fn no_minute_has_more_attempts_than_the_rate_also_across_restarts() {
    let mut runner =
        Runner::new(config_with("", "limits: { per_minute: 6 }\nretry: { backoff_ms_max: 100 }"));
    runner.turn([job("1", "", ""), job("2", "", "")]);

    let mut starts = Vec::new();
    for second in 0..200 {
        if second % 71 == 70 {
            runner.crash();
        }
        for id in take_all(&mut runner) {
            starts.push(second);
            end(&mut runner, &id, fail(true));
        }
        assert_eq!(waiting(&runner).for_worker, 0, "a queued job waits for the rate");
        runner.advance(1_000);
    }
    assert!(starts.len() >= 17 && starts.windows(7).all(|seven| seven[6] - seven[0] >= 60), "{starts:?}");
}

#[test]
pub(super) fn a_rate_counts_from_the_start_of_the_runner() {
    let mut runner = Runner::new(config_with("", "limits: { per_minute: 1 }"));
    runner.advance(60_000);
    runner.turn([job("1", "", ""), job("2", "", "")]);
    assert_eq!(take_all(&mut runner), ["1"]);
    assert_eq!(waiting(&runner), WaitingJobs { for_slot: 0, for_rate: 1, for_worker: 0 });
}

#[test]
fn a_result_that_is_too_large_fails_its_job_at_once() {
    let mut runner = Runner::new(config_with("", ""));
    runner.turn([job("1", "", "")]);
    take_all(&mut runner);

    let large = Report::Complete { result: json!("x".repeat(PAYLOAD_BYTES_MAX)) };
    for _ in 0..2 {
        assert_eq!(report(&mut runner, "1", "lease", large.clone()), Err(JobRefusal::ResultTooLarge));
    }
    let [(_, result)] = &results(&runner)[..] else { panic!("one result") };
    assert_eq!(
        (&result["payload"]["error"], &result["in_doubt"]),
        (&json!("result_too_large"), &json!(true))
    );
}

#[test]
fn a_job_that_asks_for_a_failure_is_not_parked_after_a_final_error() {
    let mut runner = Runner::new(config_with("", "retry: { backoff_ms_max: 100, then: fail }"));
    runner.turn([job("1", "", "")]);
    for retry in [true, false] {
        assert_eq!(take_all(&mut runner), ["1"]);
        end(&mut runner, "1", fail(retry));
        runner.advance(100);
    }
    assert_eq!(outcomes(&runner), ["1 failed"]);
    assert_eq!(results(&runner)[0].1["in_doubt"], true);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// The model is one list for each key. Its first two jobs have the slots.
    #[test]
    fn the_first_open_jobs_of_each_key_have_the_slots(steps in prop::collection::vec((0..5_u8, 0..3_u8, 0..4_usize), 0..60)) {
        let mut runner = Runner::new(limited_to(2));
        let mut open: BTreeMap<u8, Vec<String>> = BTreeMap::new();

        for (number, (action, key, nth)) in steps.into_iter().enumerate() {
            let jobs = open.entry(key).or_default();
            match action {
                0 if nth < jobs.len().min(2) => end(&mut runner, &jobs.remove(nth), complete()),
                1 if (2..jobs.len()).contains(&nth) => cancel(&mut runner, &[&jobs.remove(nth)]),
                2 => runner.crash(),
                _ => {
                    jobs.push(format!("j-{number}"));
                    runner.turn([job(&format!("j-{number}"), &key.to_string(), "0s")]);
                }
            }
            runner.advance(1);
            take_all(&mut runner);

            for (nth, id) in open.values().flat_map(|jobs| jobs.iter().enumerate()) {
                let status = ledger_row(&runner, id).and_then(|row| row.job_status());
                prop_assert_eq!(matches!(status, Some(JobStatus::Leased { .. })), nth < 2, "{} is {:?}", id, status);
            }
        }
    }
}
