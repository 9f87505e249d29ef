//! Jobs: scripts that follow the diagram of [`job`](crate::effect::job), and a property with random workers.

use super::{
    Input, TestRunner, command, config, harness, ledger_row, only, outcomes, phase, received, results, tenant,
};
use crate::effect::job::{
    JobRefusal, JobRequest, JobResponse, JobStatus, PROGRESS_BYTES_MAX, Report, TakenJob,
};
use crate::effect::operate::{Operation, Verb};
use crate::effect::queries::{self, EffectFilter, Stage};
use crate::effect::{Phase, RESULTS_MAX};
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::testkit::Harness;
use cloudlysis_machine::wire::envelope::{EffectCommand, EffectOutcome};
use cloudlysis_machine::wire::id::TenantId;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const RENDER: &str = "
effect: render
worker: { heartbeat: 3s, timeout: 20s }
retry: { attempts_max: 5, backoff_ms: 100, backoff_ms_max: 100, total_ms_max: 120000 }
schemas: { response: { type: object, required: [pages] } }
";

pub(super) type Runner = Harness<TestRunner>;
pub(super) type Response = Result<JobResponse, JobRefusal>;

fn with_jobs(ids: &[&str]) -> Runner {
    let mut runner = harness();
    for id in ids {
        assert_eq!(runner.turn([received(command("render", id))]), []);
        runner.advance(1);
    }
    runner
}

pub(super) fn ask(runner: &mut Runner, request: JobRequest) -> Response {
    runner.turn([Input::Job(Box::new(request))]);
    runner.machine().2.clone().expect("an answer")
}

pub(super) fn take_of(runner: &mut Runner, tenant: Option<TenantId>, lease: &str) -> Option<TakenJob> {
    let request = JobRequest::Take {
        effect: "render".parse().expect("valid"),
        tenant,
        lease: lease.into(),
        worker: "w".into(),
    };
    let JobResponse::Taken(job) = ask(runner, request).expect("no refusal") else { return None };
    Some(*job)
}

pub(super) fn take(runner: &mut Runner, lease: &str) -> Option<TakenJob> {
    take_of(runner, None, lease)
}

pub(super) fn report(runner: &mut Runner, id: &str, lease: &str, report: Report) -> Response {
    let (effect, id) = ("render".parse().expect("valid"), id.parse().expect("valid"));
    ask(runner, JobRequest::Report { effect, tenant: tenant(), id, lease: lease.into(), report })
}

const fn heartbeat(progress: Option<Value>) -> Report {
    Report::Heartbeat { progress }
}

pub(super) fn complete() -> Report {
    Report::Complete { result: json!({ "pages": 3 }) }
}

pub(super) fn fail(retry: bool) -> Report {
    Report::Fail { error: "no font".into(), details: json!(7), retry }
}

pub(super) fn cancel(runner: &mut Runner, ids: &[&str]) {
    runner.turn([Input::Cancel(ids.iter().map(|id| id.parse().expect("valid")).collect())]);
    runner.run_due_timers();
}

const GOES_ON: Response = Ok(JobResponse::Extended { is_cancelled: false });

#[test]
fn a_job_is_queued_leased_and_completed_once() {
    let mut runner = with_jobs(&["j-2", "j-1"]);
    let open = EffectFilter { stage: Some(Stage::Open), ..EffectFilter::default() };
    assert_eq!(queries::list(&runner.store, &open, b"", 10).expect("a page").effects.len(), 2);

    let job = take(&mut runner, "a").expect("a job");
    assert_eq!((job.id.as_str(), job.attempt, job.idempotency_key.as_str()), ("j-2", 1, "acme:j-2"));
    assert_eq!(job.payload["cents"], 5);
    assert_eq!(ledger_row(&runner, "j-1").expect("a row").job_status(), Some(JobStatus::Queued));

    assert_eq!(report(&mut runner, "j-2", "a", complete()), Ok(JobResponse::Ended { took_ms: 0 }));
    assert_eq!(report(&mut runner, "j-2", "a", complete()), Ok(JobResponse::Duplicate));
    assert_eq!(report(&mut runner, "j-2", "a", fail(false)), Err(JobRefusal::LeaseLost));

    take(&mut runner, "b").expect("a job");
    report(&mut runner, "j-1", "b", fail(false)).expect("accepted");
    assert_eq!(outcomes(&runner), ["j-2 succeeded", "j-1 failed"]);
    assert_eq!(results(&runner)[1].1["payload"], json!({ "error": "no font", "details": 7 }));
    assert_eq!((take(&mut runner, "c"), runner.store.table(Table::Job).count()), (None, 0));
}

#[test]
pub(super) fn a_worker_that_lost_its_lease_cannot_end_the_job() {
    let mut runner = with_jobs(&["j-1"]);
    take(&mut runner, "a").expect("a job");
    runner.advance(2_999);
    assert_eq!(report(&mut runner, "j-1", "a", heartbeat(Some(json!({ "page": 2 })))), GOES_ON);
    runner.advance(2_999);
    assert_eq!(report(&mut runner, "j-1", "a", heartbeat(None)), GOES_ON);
    assert_eq!(take(&mut runner, "b"), None);

    runner.advance(3_100);
    let second = take(&mut runner, "b").expect("a job");
    assert_eq!((second.attempt, second.progress), (2, Some(json!({ "page": 2 }))));
    for late in [heartbeat(None), complete(), fail(false)] {
        assert_eq!(report(&mut runner, "j-1", "a", late), Err(JobRefusal::LeaseLost));
    }

    let row = ledger_row(&runner, "j-1").expect("a row");
    assert_eq!((row.ambiguous, row.last.as_deref()), (1, Some("no heartbeat from worker `w` for 3 s")));
}

#[test]
fn heartbeats_do_not_extend_the_timeout() {
    let mut runner = with_jobs(&["j-1"]);
    take(&mut runner, "a").expect("a job");
    for _ in 0..19 {
        runner.advance(1_000);
        assert_eq!(report(&mut runner, "j-1", "a", heartbeat(None)), GOES_ON);
    }

    runner.advance(1_000);
    assert_eq!(report(&mut runner, "j-1", "a", complete()), Err(JobRefusal::LeaseLost));
}

#[test]
fn a_lease_ends_after_one_period_unless_a_commit_was_slow() {
    let mut runner = with_jobs(&["j-1", "j-2"]);
    take(&mut runner, "a").expect("a job");
    runner.advance(3_000);
    assert_eq!(report(&mut runner, "j-1", "a", complete()), Err(JobRefusal::LeaseLost));

    take(&mut runner, "b").expect("a job");
    runner.block_for(5_000);
    runner.advance(2_999);
    assert!(report(&mut runner, "j-2", "b", complete()).is_ok());
}

#[test]
fn a_lease_outlives_an_outage_of_the_runner_by_one_period() {
    let mut runner = with_jobs(&["j-1", "j-2"]);
    take(&mut runner, "a").expect("a job");
    take(&mut runner, "b").expect("a job");
    runner.advance_without_waking(10_000);
    runner.crash();

    runner.advance(2_999);
    assert!(report(&mut runner, "j-1", "a", complete()).is_ok());
    runner.advance(1);
    assert_eq!(report(&mut runner, "j-2", "b", complete()), Err(JobRefusal::LeaseLost));
    assert_eq!(ledger_row(&runner, "j-1").expect("a row").ambiguous, 0);
}

#[test]
pub(super) fn a_cancelled_job_is_not_taken_or_retried() {
    let mut runner = with_jobs(&["stops", "finishes", "dies", "queued"]);
    for lease in ["a", "b", "c"] {
        take(&mut runner, lease).expect("a job");
    }
    cancel(&mut runner, &["stops", "finishes", "dies", "queued", "unknown"]);
    assert_eq!(take(&mut runner, "d"), None);

    assert_eq!(
        report(&mut runner, "stops", "a", heartbeat(None)),
        Ok(JobResponse::Extended { is_cancelled: true })
    );
    report(&mut runner, "stops", "a", fail(false)).expect("accepted");
    report(&mut runner, "finishes", "b", complete()).expect("accepted");
    runner.advance(3_000);

    assert_eq!(outcomes(&runner), ["queued failed", "stops failed", "finishes succeeded", "dies failed"]);
    let in_doubt = Vec::from_iter(results(&runner).iter().map(|(_, result)| result["in_doubt"] == true));
    assert_eq!(in_doubt, [false, true, false, true]);
}

#[test]
fn a_parked_job_that_was_cancelled_ends_when_it_is_retried() {
    let mut runner = with_jobs(&["j-1"]);
    runner.advance(120_000);
    cancel(&mut runner, &["j-1"]);
    assert_eq!(outcomes(&runner), [""; 0]);

    let verb =
        Verb::Retry { may_repeat: false, reason: Reason::parse("the workers are back").expect("valid") };
    let command_id = "j-1".parse().expect("valid");
    runner.turn([Input::OperatorVerb(Box::new(Operation { tenant: tenant(), command_id, verb }))]);
    assert_eq!(take(&mut runner, "a"), None);
    runner.run_due_timers();
    assert_eq!(results(&runner)[0].1["payload"]["error"], "cancelled");
}

#[test]
fn a_refused_report_keeps_the_lease() {
    let mut runner = with_jobs(&["j-1"]);
    take(&mut runner, "a").expect("a job");

    let refusal =
        report(&mut runner, "j-1", "a", Report::Complete { result: json!({}) }).expect_err("refused");
    assert!(refusal.to_string().contains("pages"), "{refusal}");
    let large = heartbeat(Some(json!("x".repeat(PROGRESS_BYTES_MAX))));
    assert!(matches!(
        report(&mut runner, "j-1", "a", large),
        Err(JobRefusal::TooLarge { field: "progress", .. })
    ));

    let (effect, id) = ("ping".parse().expect("valid"), "j-1".parse().expect("valid"));
    let of_other_effect =
        JobRequest::Report { effect, tenant: tenant(), id, lease: "a".into(), report: complete() };
    assert_eq!(ask(&mut runner, of_other_effect), Err(JobRefusal::LeaseLost));
    assert!(report(&mut runner, "j-1", "a", complete()).is_ok());
}

#[test]
fn tenants_take_turns_and_a_worker_of_one_tenant_gets_no_other() {
    let mut runner = harness();
    let of = |tenant: &str| TenantId::parse(tenant).expect("valid");
    for (nth, tenant) in ["a", "a", "a", "a-b", "", "a-b"].into_iter().enumerate() {
        runner
            .turn([received(EffectCommand { tenant: of(tenant), ..command("render", &format!("j-{nth}")) })]);
    }

    assert_eq!(take_of(&mut runner, Some(of("b")), "x"), None);
    let tenants =
        Vec::from_iter(std::iter::from_fn(|| take(&mut runner, "x")).map(|job| job.tenant.to_string()));
    assert_eq!(tenants, ["", "a-b", "a", "a-b", "a", "a"]);
}

#[test]
fn jobs_without_a_worker_delay_no_call_and_are_parked_after_their_time_limit() {
    let ids = Vec::from_iter((0..3 * RESULTS_MAX).map(|nth| format!("j-{nth}")));
    let mut runner = with_jobs(&Vec::from_iter(ids.iter().map(String::as_str)));
    only(runner.turn([received(command("poke", "p-1"))]));

    runner.advance_without_waking(120_000);
    assert_eq!(take(&mut runner, "a"), None);
    runner.run_due_timers();
    let reason = "its time limit is over: no worker took it".to_owned();
    assert!(ids.iter().all(|id| phase(&runner, id) == Phase::NeedsAttention { reason: reason.clone() }));

    let operate = |verb| {
        Input::OperatorVerb(Box::new(Operation {
            tenant: tenant(),
            command_id: "j-0".parse().expect("valid"),
            verb,
        }))
    };
    let reason = Reason::parse("the workers are back").expect("valid");
    runner.turn([operate(Verb::Retry { may_repeat: false, reason: reason.clone() })]);
    assert_eq!(take(&mut runner, "a").expect("a job").id.as_str(), "j-0");

    runner.turn([operate(Verb::Settle { outcome: EffectOutcome::Failed, payload: Value::Null, reason })]);
    assert_eq!(report(&mut runner, "j-0", "a", complete()), Err(JobRefusal::LeaseLost));
    assert!(outcomes(&runner).contains(&"j-0 failed".to_owned()));
}

#[test]
pub(super) fn a_job_keeps_the_schema_of_its_result() {
    let changed = RENDER.replace("[pages]", "[sheets]");
    let definitions = crate::shop::shop_with(&[("effects/render.yaml", &changed)]).effects;

    let mut runner: Runner =
        Harness::with(with_jobs(&["j-1"]).store, super::Config { definitions, ..config() });
    take(&mut runner, "a").expect("a job");
    assert!(report(&mut runner, "j-1", "a", complete()).is_ok(), "INV-DEP-5");
}

#[test]
fn a_job_becomes_a_call_if_it_follows_its_effect_and_stays_one_while_it_is_in_doubt() {
    let call =
        "effect: render\nauto_migrate: true\nhttp: { method: POST, url: 'http://127.0.0.1:7070/render' }";
    let definitions =
        crate::shop::shop_with(&[("effects/render.yaml", call), ("app.yaml", super::APP)]).effects;

    let mut runner: Runner =
        Harness::with(with_jobs(&["j-1"]).store, super::Config { definitions, ..config() });
    only(runner.run_due_timers());
    assert_eq!(runner.store.table(Table::Job).count(), 0);

    let mut runner: Runner = Harness::with(runner.store, config());
    only(runner.run_due_timers());
    assert_eq!(ledger_row(&runner, "j-1").expect("a row").ambiguous, 1);
}

#[derive(Clone, Debug)]
enum Step {
    Take,
    /// For one of all leases so far.
    Report(prop::sample::Index, Report),
    Cancel(&'static str),
    Wait(u64),
    Crash(u64),
}

const IDS: [&str; 3] = ["j-1", "j-2", "j-3"];

fn step() -> impl Strategy<Value = Step> {
    let reports =
        prop::sample::select(vec![heartbeat(None), heartbeat(None), complete(), fail(true), fail(false)]);
    prop_oneof![
        4 => Just(Step::Take),
        5 => (any::<prop::sample::Index>(), reports).prop_map(|(lease, report)| Step::Report(lease, report)),
        1 => prop::sample::select(&IDS[..]).prop_map(Step::Cancel),
        4 => (0..5_000_u64).prop_map(Step::Wait),
        1 => (0..30_000_u64).prop_map(Step::Crash),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn only_the_last_lease_counts_and_each_job_ends_once(steps in prop::collection::vec(step(), 0..60)) {
        let mut runner = with_jobs(&IDS);
        let mut leases: Vec<(String, String)> = Vec::new();
        let mut last_lease = BTreeMap::new();
        let mut cancelled = BTreeSet::new();
        let mut completed = BTreeSet::new();

        for step in steps {
            match step {
                Step::Take => {
                    let lease = format!("lease-{}", leases.len());
                    let Some(job) = take(&mut runner, &lease) else { continue };
                    prop_assert!(!cancelled.contains(job.id.as_str()) && !completed.contains(job.id.as_str()));
                    last_lease.insert(job.id.to_string(), lease.clone());
                    leases.push((job.id.to_string(), lease));
                }
                Step::Report(_, _) if leases.is_empty() => {}
                Step::Report(index, said) => {
                    let (id, lease) = index.get(&leases);
                    let completes = said == complete();
                    if report(&mut runner, id, lease, said).is_ok() {
                        prop_assert_eq!(&last_lease[id], lease);
                        completed.extend(completes.then(|| id.clone()));
                    }
                }
                Step::Cancel(id) => {
                    cancelled.insert(id);
                    cancel(&mut runner, &[id]);
                }
                Step::Wait(ms) => drop(runner.advance(ms)),
                Step::Crash(ms) => {
                    runner.advance_without_waking(ms);
                    runner.crash();
                }
            }

            let is_queued = |id: &&&str| ledger_row(&runner, id).and_then(|row| row.job_status()) == Some(JobStatus::Queued);
            let lengths = Vec::from_iter(runner.machine().0.waiting_jobs().map(|(_, waiting)| waiting.for_worker));
            prop_assert_eq!(lengths, [IDS.iter().filter(is_queued).count() as u64]);
        }

        runner.advance(200_000);
        prop_assert_eq!(runner.store.table(Table::Job).count(), 0);
        for id in IDS {
            let ends = Vec::from_iter(outcomes(&runner).into_iter().filter(|outcome| outcome.starts_with(id)));
            let is_parked = matches!(phase(&runner, id), Phase::NeedsAttention { .. });
            prop_assert_eq!(ends.len(), usize::from(!is_parked));
            prop_assert_eq!(ends.contains(&format!("{id} succeeded")), completed.contains(id));
        }
    }
}
