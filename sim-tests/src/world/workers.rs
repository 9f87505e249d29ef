//! Workers: each takes a job, calls the payment service with its idempotency key, and reports the response.
//!
//! ```text
//! idle ─ take ─► works, with heartbeats ─ report ─► idle
//!                  ├ dies: it reports nothing
//!                  └ freezes: it reports after its lease has ended
//! ```
//!
//! A worker repeats a request that has no response. It ignores a cancellation, which is the worst case for its saga.

use super::event::Event;
use super::{MS, World};
use crate::app::Deployed;
use crate::chance::Place;
use crate::fault_kinds::FaultKind;
use crate::generated::amounts::Carrier;
use crate::generated::payments::QUOTE;
use crate::oracles::Violation;
use cloudlysis_core::effect::job::{JobRefusal, JobRequest, JobResponse, Report, TakenJob};
use cloudlysis_core::effect::{Call, LedgerRow, Responded, keys};
use cloudlysis_core::manifest::{EffectRequest, HttpRequest};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::{Input, JobResponded, Runner};
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::{ReadTxn, Table};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const WORKERS_PER_EFFECT: usize = 3;
/// The shortest and the longest time between two actions of a worker. It is less than a heartbeat period.
const PAUSE_NS: (u64, u64) = (20 * MS, 600 * MS);
/// Longer than a heartbeat period.
const FROZEN_NS: (u64, u64) = (1_100 * MS, 4_000 * MS);

#[derive(Clone, Debug, Default)]
pub(super) struct Workers {
    all: Vec<Worker>,
    /// By ticket: the worker, and its request.
    requests: BTreeMap<u64, (usize, JobRequest)>,
    next_ticket: u64,
}

#[derive(Clone, Debug)]
struct Worker {
    effect: Name,
    task: Option<Task>,
}

#[derive(Clone, Debug)]
struct Task {
    job: Box<TakenJob>,
    lease: String,
    /// Its result, if it is a quote.
    quote: Option<Value>,
    /// How the work has ended.
    end: Option<Report>,
}

impl World {
    pub(super) fn begin_workers(&mut self) {
        let effects = Vec::from_iter(self.editions.first.jobs().map(|effect| effect.name.clone()));
        for effect in effects {
            for _ in 0..WORKERS_PER_EFFECT {
                self.wake_worker_later(self.workers.all.len(), PAUSE_NS);
                self.workers.all.push(Worker { effect: effect.clone(), task: None });
            }
        }
    }

    fn wake_worker_later(&mut self, worker: usize, (shortest, longest): (u64, u64)) {
        let delay = self.chance.at(Place::Services).turns.within(shortest, longest);
        self.after(delay, Event::WorkerActed { worker });
    }

    pub(super) fn on_worker_acted(&mut self, worker: usize) {
        let is_busy = self.workers.all[worker].task.is_some();
        if is_busy && self.draw_fault(FaultKind::ResponseLate, Place::Services).is_some() {
            return self.wake_worker_later(worker, FROZEN_NS);
        }

        self.wake_worker_later(worker, PAUSE_NS);
        self.work(worker);
        self.send_job_request(worker);
    }

    /// The work of a busy worker goes on, ends or fails.
    fn work(&mut self, worker: usize) {
        let Some(mut task) = self.workers.all[worker].task.take_if(|task| task.end.is_none()) else { return };

        if let Some(mut rng) = self.draw_fault(FaultKind::CallFails, Place::Services) {
            match rng.below(3) {
                0 => return self.note(|| "the worker dies".to_owned()),
                1 => task.end = Some(failure(&task.job, true)),
                _ => {
                    self.carry_out(&task);
                    return self.note(|| "the worker dies after its work".to_owned());
                }
            }
        } else if self.chance.at(Place::Services).turns.one_in(2) {
            task.end = Some(self.carry_out(&task));
        }
        self.workers.all[worker].task = Some(task);
    }

    fn carry_out(&mut self, task: &Task) -> Report {
        let job = &task.job;
        let path = if task.quote.is_some() { "counter/ticks" } else { "payments/charges" };
        let card = if job.payload["fails"] == true { "declined" } else { "valid" };
        let request = EffectRequest::Http(HttpRequest {
            method: "POST",
            url: format!("http://127.0.0.1:7070/{path}"),
            headers: vec![("x-tenant-id".to_owned(), job.tenant.to_string())],
            secret_headers: [].into(),
            body: Some(json!({ "order": job.payload["by"], "card": card })),
            options: Default::default(),
        });

        let Responded { status, body, .. } =
            self.services.call(self.now_ns, 0, &request, &job.idempotency_key);
        if status < 300 {
            Report::Complete { result: task.quote.clone().unwrap_or(body) }
        } else {
            failure(job, false)
        }
    }

    /// If the job in this row of the ledger is a quote: its result, in the schema that the job has.
    pub(super) fn quote_for(&self, key: &[u8]) -> Option<Value> {
        let row = LedgerRow::decode(self.nodes.of_effects().store.committed().get(Table::Effect, key).ok()??)
            .ok()?;
        let Call { payload, definition, .. } = row.call.filter(|_| row.effect.as_str() == QUOTE)?;

        let has_job =
            |deployed: &&Deployed| deployed.app.jobs().any(|job| Some(&job.hash) == definition.as_ref());
        let deployed = self.editions.deployed.iter().find(has_job).or(self.editions.deployed.last())?;
        let field = deployed.version.payments.form(Carrier::JobResult).field();
        Some(json!({ "order": payload["order"], field: payload["cents"].as_i64().unwrap_or(0) }))
    }

    /// An idle worker asks for a job. A busy one reports the end of its work, or else sends a heartbeat.
    fn send_job_request(&mut self, worker: usize) {
        let runner = self.nodes.effects_id();
        if !self.is_up(runner) {
            return;
        }

        self.workers.next_ticket += 1;
        let ticket = self.workers.next_ticket;
        let Worker { effect, task } = self.workers.all[worker].clone();
        let request = match task {
            None => JobRequest::Take {
                effect,
                tenant: None,
                lease: ticket.to_string(),
                worker: worker.to_string(),
            },
            Some(Task { job, lease, end, .. }) => {
                let report = end.unwrap_or(Report::Heartbeat { progress: None });
                JobRequest::Report { effect, tenant: job.tenant, id: job.id, lease, report }
            }
        };

        self.workers.requests.insert(ticket, (worker, request.clone()));
        self.push::<Runner>(runner, Input::JobRequest { ticket, request: Box::new(request) });
    }

    pub(super) fn on_job_responded(&mut self, responded: JobResponded) -> Result<(), Violation> {
        let JobResponded { ticket, response } = responded;
        let Some((worker, request)) = self.workers.requests.remove(&ticket) else { return Ok(()) };
        if let Ok(response) = &response {
            self.oracles.on_job_responded(&request, response)?;
        }

        if let (JobRequest::Report { effect, id, .. }, Err(JobRefusal::Invalid { detail, .. })) =
            (&request, &response)
            && effect.as_str() == QUOTE
        {
            let detail = format!("the result of {id} has the schema of its job, and is refused: {detail}");
            return Err(Violation::new(invariants::DEP_5, detail));
        }

        let (JobRequest::Take { lease, .. } | JobRequest::Report { lease, .. }) = request;
        let taken = if let Ok(JobResponse::Taken(job)) = &response { Some(job) } else { None };
        let quote = taken.and_then(|job| self.quote_for(&keys::effect(&job.tenant, &job.id)));
        let task = &mut self.workers.all[worker].task;
        match response {
            // A worker that has asked twice drops the second job, as if the response was lost.
            Ok(JobResponse::Taken(job)) => drop(task.get_or_insert(Task { job, lease, quote, end: None })),
            Ok(JobResponse::NoJob | JobResponse::Extended { .. }) | Err(JobRefusal::Unavailable) => {}
            Ok(JobResponse::Ended { .. } | JobResponse::Duplicate) | Err(JobRefusal::LeaseLost) => {
                task.take_if(|task| task.lease == lease);
            }
            Err(
                refusal @ (JobRefusal::UnknownEffect(_)
                | JobRefusal::TooLarge { .. }
                | JobRefusal::ResultTooLarge
                | JobRefusal::Invalid { .. }),
            ) => {
                panic!("the runner refuses a valid request of a worker: {refusal}");
            }
        }
        Ok(())
    }
}

/// Its error quotes the address, as those of real services do.
fn failure(job: &TakenJob, retry: bool) -> Report {
    Report::Fail { error: format!("cannot serve {}", job.payload["email"]), details: Value::Null, retry }
}
