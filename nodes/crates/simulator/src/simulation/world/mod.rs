//! One world of a simulation: a cluster, with the clients, services and faults of a scenario.
//!
//! ```text
//! given ─► requests and faults ─► all work has ended, all timers have fired ─► checks at the end
//!          `always` is checked                                                 `eventually` is checked
//! ```
//!
//! One thread handles the events in the order of their times. A world is started once, and cloned for each scenario.
//!
//! - `commands`, `calls`, `responses`: the requests of clients and sagas, and the services
//! - `webhooks`: services that call back
//! - `outages`: faults of nodes and of the broker
//! - `plan`, `deployment`: the plan for another version, and the switch to it
//! - `observe`, `data`: what was stored, and the rules over it
//! - `timers`: how long the world waits for timers and schedules
//! - `recording`: the messages and answers of a recorded instance
//! - `checks`, `erasure`, `finished`, `order`, `timeline`: the built-in checks
//!
//! Limits: [`TURNS_MAX`], [`IN_A_ROW_MAX`] and [`TIME_MS_MAX`].

mod calls;
mod checks;
mod commands;
mod data;
mod deployment;
mod erasure;
mod finished;
mod observe;
mod order;
mod outages;
mod plan;
mod recording;
mod responses;
mod timeline;
mod timers;
mod views;
mod webhooks;

use super::Simulation;
use super::explore::Totals;
use super::format::When;
use super::generate::RequestFaults;
use super::scenario::{Attempt, Fault, FaultKind, Request, RequestFault, Scenario, Start};
use super::story::{Story, StoryLine, Violation};
use crate::cluster::{Cluster, MS, Observation};
use crate::panics;
use crate::sources::Location;
use calls::{CallEvent, Execution};
use cloudlysis_core::operator::Refusal;
use cloudlysis_core::runner::operate::Responded;
use cloudlysis_core::wire::id::{CommandId, TenantId};
use commands::{CommandEvent, Commands};
use data::Data;
use observe::Observations;
use order::Order;
use outages::{OutageEvent, Outages};
use plan::Planned;
pub(super) use plan::Verdict;
use std::collections::BTreeMap;

/// The most turns in a world, without those for its requests.
const TURNS_MAX: u64 = 100_000;
/// A request usually needs less than a hundred.
const TURNS_PER_REQUEST: u64 = 1_000;
/// The most turns at one time, and the most steps without a timer between them; without those for requests.
const IN_A_ROW_MAX: u64 = 1_000;
const IN_A_ROW_PER_REQUEST: u64 = 200;
/// A world lasts at most fifty years.
const TIME_MS_MAX: u64 = 50 * 366 * 24 * 3_600_000;

type CheckResult<T = ()> = Result<T, Violation>;
/// Identifies a command or an effect.
type WorkKey = (TenantId, CommandId);

#[derive(Clone, Debug)]
enum Event {
    Command(CommandEvent),
    Call(CallEvent),
    Outage(OutageEvent),
    Webhook(Box<webhooks::Delivery>),
    /// The plan for the next version is due.
    Plan,
    Switch(Box<Planned>),
}

#[derive(Clone, Debug)]
pub(super) struct World<'s> {
    /// It also gets the faults of requests that are chosen while the world runs.
    pub(super) scenario: Scenario,
    pub(super) totals: Totals,
    /// What each plan has said so far.
    pub(super) verdicts: Vec<Verdict>,
    /// The active version. Only the application of the cluster has the guards of its plan.
    simulation: &'s Simulation,
    /// The version with which the world has begun.
    first: &'s Simulation,
    cluster: Cluster,
    /// By time in milliseconds, then in the order in which they were added.
    queue: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    /// When `given` had ended; `None` before.
    began_ms: Option<u64>,
    /// When the world began to erase its aggregates, after its end; `None` before.
    erased_at_ms: Option<u64>,
    /// `None` if the scenario has all its faults already.
    request_faults: Option<RequestFaults>,
    attempts: BTreeMap<(TenantId, String), u64>,
    commands: Commands,
    executions: BTreeMap<WorkKey, Execution>,
    outages: Outages,
    observed: Observations,
    order: Order,
    data: Data,
    /// `None` if nobody reads it. Lines about views are marked.
    story: Option<Vec<(StoryLine, bool)>>,
}

impl<'s> World<'s> {
    /// Starts the cluster, and sends what is `given`.
    pub(super) fn start(simulation: &'s Simulation) -> CheckResult<Self> {
        let mut world = Self {
            scenario: Scenario::default(),
            totals: Totals::default(),
            verdicts: Vec::new(),
            simulation,
            first: simulation,
            cluster: Cluster::new(&simulation.app, simulation.at, &simulation.tenants, simulation.injected)?,
            queue: BTreeMap::new(),
            scheduled: 0,
            began_ms: None,
            erased_at_ms: None,
            request_faults: None,
            attempts: BTreeMap::new(),
            commands: Commands::default(),
            executions: BTreeMap::new(),
            outages: Outages::default(),
            observed: Observations::default(),
            order: Order::default(),
            data: Data::new(simulation),
            story: None,
        };

        without_panic(|| world.send_given())
            .map_err(|violation| violation.with("This happened before any client began."))?;

        // Times, attempts and totals count from here: what is `given` is no part of a scenario.
        world.began_ms = Some(world.now_ms());
        world.attempts.clear();
        world.totals.requests = 0;
        world.totals.accepted.clear();
        Ok(world)
    }

    /// Sends each message for all tenants, and waits until everything that it causes has ended.
    fn send_given(&mut self) -> CheckResult {
        self.run_until(Self::is_at_rest)?;

        let simulation = self.simulation;
        for message in &simulation.given {
            let request = |tenant: &TenantId| Request {
                tenant: tenant.clone(),
                message: message.clone(),
                start: Start::Beginning,
                after_ms: 0,
            };
            let requests = simulation.tenants.iter().map(request).collect();
            self.begin(Scenario { requests, ..Scenario::default() });
            self.run_until(Self::is_at_rest)?;
        }

        self.check_rules(When::Always)
    }

    /// Runs a scenario up to its end, or to the first violation.
    pub(super) fn run(&mut self, scenario: Scenario, request_faults: Option<RequestFaults>) -> CheckResult {
        self.request_faults = request_faults;
        self.begin(scenario);
        let result = without_panic(|| {
            self.run_until(Self::is_over)?;

            // A second round without faults, for the sagas that wait for a later occurrence of a schedule.
            self.end_outages()?;
            self.resume_schedules();
            self.run_until(Self::is_over)?;
            self.check_end()?;
            self.check_erasure()
        });
        self.totals.simulated_ms = self.elapsed_ms();
        result
    }

    /// Describes what happens in `run`.
    pub(super) fn narrate(mut self, run: impl FnOnce(&mut Self) -> CheckResult) -> Story {
        self.story = Some(Vec::new());
        let violation = run(&mut self).err();
        let lines = self.story.unwrap_or_default().into_iter();
        let lines = lines.filter(|(_, is_of_view)| !is_of_view || self.data.views_matter);
        Story { lines: lines.map(|(line, _)| line).collect(), violation }
    }

    pub(super) const fn turns(&self) -> u64 {
        self.cluster.turns
    }

    /// Queues the requests and outages of a scenario. Each scenario has the whole limits.
    fn begin(&mut self, scenario: Scenario) {
        self.scenario = scenario;
        self.cluster.turns = 0;
        self.observed.steps_in_a_row = 0;
        self.schedule_outages();
        self.schedule_plan(0);
        self.schedule_requests();
    }

    /// Lets time pass until the condition holds. Time moves only when no observation, turn or event is due.
    fn run_until(&mut self, is_done: fn(&Self) -> bool) -> CheckResult {
        // The turns up to the last event or jump in time. Too many after that are an endless loop.
        let mut turns_before = self.turns();
        loop {
            let now_ms = self.now_ms();
            self.check_limits(self.turns() - turns_before)?;

            if let Some(output) = self.cluster.observations.pop_front() {
                self.on_output(output)?;
            } else if self.cluster.step()? {
                // The data of the rules changes only when the observations of the turn are handled.
                continue;
            } else if let Some(due) = self.queue.first_entry().filter(|entry| entry.key().0 <= now_ms) {
                turns_before = self.cluster.turns;
                match due.remove() {
                    Event::Command(event) => self.on_command_event(event)?,
                    Event::Call(event) => self.on_call_event(event)?,
                    Event::Outage(event) => self.on_outage_event(event)?,
                    Event::Webhook(delivery) => self.on_webhook(*delivery)?,
                    Event::Plan => self.on_plan()?,
                    Event::Switch(planned) => self.on_switch(planned)?,
                }
            } else if is_done(self) {
                return Ok(());
            } else if let Some(next_ms) = self.next_ms() {
                turns_before = self.turns();
                self.cluster.now_ns = next_ms.max(now_ms) * MS;
            } else if !self.queue.is_empty() || self.is_at_rest() {
                // What is still queued comes after the end of the world.
                return Ok(());
            } else {
                let detail = self.unfinished().unwrap_or_default().to_owned();
                return Err(Violation::of_platform("accepted work does not finish", detail));
            }

            self.check_changes()?;
        }
    }

    /// When something is due next, if that is before the end of the world.
    fn next_ms(&self) -> Option<u64> {
        let queued = self.queue.first_key_value().map(|((at_ms, _), _)| *at_ms);
        let deadline = self.cluster.next_ns().map(|ns| ns / MS);
        queued.into_iter().chain(deadline).min().filter(|ms| *ms <= TIME_MS_MAX)
    }

    /// Fails if the application seems to run for ever. `turns_at_once` are the turns since the last event or jump in time.
    fn check_limits(&self, turns_at_once: u64) -> CheckResult {
        let Simulation { limits, tenants, app, .. } = self.simulation;
        let requests = (self.scenario.requests.len() + tenants.len() * app.schedules.len()) as u64;
        let in_a_row_max = IN_A_ROW_MAX + IN_A_ROW_PER_REQUEST * requests;
        let turns_max =
            TURNS_MAX + (TURNS_PER_REQUEST + (limits.timers + limits.occurrences) * 20) * requests;
        // Each view has a consumer of its own, and after an outage all of them catch up at once.
        let catching_up = 2 * (self.observed.last_event + 10) * (app.projections.len() as u64 + 1);

        let why = if turns_at_once > in_a_row_max + catching_up {
            "Something happens again and again without any time between: is a timer set to a time in the past?"
        } else if self.observed.steps_in_a_row > in_a_row_max {
            "Steps cause each other again and again, without a timer between them."
        } else if self.turns() > turns_max {
            "If a saga sets short timers for a long time, raise `limits.timers`, or lower `limits.outage`."
        } else {
            return Ok(());
        };
        Err(Violation::new("the application does not come to rest".to_owned(), None).with(why))
    }

    fn on_output(&mut self, output: Observation) -> CheckResult {
        match output {
            Observation::Committed(changes) => self.on_committed(&changes)?,
            Observation::Published => self.on_published()?,
            Observation::Command { token, command } => self.send_for_runner(token, *command)?,
            Observation::Reply { request, reply } => self.on_reply(request, reply)?,
            Observation::Call(call) => self.call(*call)?,
            Observation::Faulted(node, fault) => self.on_faulted(node, fault),
            Observation::Halted(node, halt) => self.on_halted(node, halt)?,
            // INV-DEP-5: `decide` has checked it with the definition of its job.
            Observation::ResultRefused(effect) if self.simulation.app.version() > 1 => {
                return Err(Violation::of_platform(
                    "the result of a job is refused",
                    format!("effect {effect}"),
                ));
            }
            Observation::Operated(responded) => check_operated(&responded)?,
            Observation::ResultRefused(_) => {}
        }
        Ok(())
    }

    /// What the nodes still have to do, apart from timers and schedules.
    fn unfinished(&self) -> Option<&'static str> {
        let aggregate = self.cluster.aggregate.machine();
        let projection = self.cluster.projection.machine();
        let runner = self.cluster.runner.machine();
        let effects = runner.effects().durable();
        let (_, outbox_rows) = runner.outbox().durable();

        if aggregate.commands() > 0 {
            Some("a command has no response")
        } else if outbox_rows > 0 {
            Some("the outbox is not empty")
        } else if effects.open + effects.parked > 0 {
            Some("an effect has no outcome")
        } else if aggregate.not_ready().is_some()
            || !projection.not_ready().is_empty()
            || !runner.not_ready().is_empty()
        {
            Some("a node is not ready")
        } else {
            None
        }
    }

    fn is_at_rest(&self) -> bool {
        self.queue.is_empty() && self.unfinished().is_none()
    }

    fn is_over(&self) -> bool {
        match &self.outages.loss {
            Some(loss) => loss.is_over,
            None => self.is_at_rest() && !self.awaits_timers() && !self.awaits_schedules(),
        }
    }

    const fn now_ms(&self) -> u64 {
        self.cluster.now_ns / MS
    }

    fn elapsed_ms(&self) -> u64 {
        self.now_ms() - self.began_ms.unwrap_or(0)
    }

    /// Queues an event.
    fn after(&mut self, delay_ms: u64, event: Event) {
        self.scheduled += 1;
        self.queue.insert((self.now_ms().saturating_add(delay_ms), self.scheduled), event);
    }

    /// The time until the first queued event of a kind.
    fn ms_until(&self, is_wanted: fn(&Event) -> bool) -> Option<u64> {
        let ((at_ms, _), _) = self.queue.iter().find(|(_, event)| is_wanted(event))?;
        Some(at_ms.saturating_sub(self.now_ms()))
    }

    /// Counts an attempt of a request. Returns its fault and the duration of the fault.
    fn attempt(
        &mut self,
        tenant: &TenantId,
        request: String,
        possible: &[RequestFault],
    ) -> Option<(RequestFault, u64)> {
        let count = self.attempts.entry((tenant.clone(), request.clone())).or_default();
        *count += 1;
        let attempt = Attempt { tenant: tenant.clone(), request, nth: *count };
        // After a loss, no further fault begins: the nodes need their time to notice it.
        if self.has_lost_messages() {
            return None;
        }

        // The first run of a seed chooses the fault and adds it to the scenario. A repetition finds it there.
        let (fault, for_ms) = match &self.request_faults {
            Some(faults) => {
                let (fault, for_ms) = faults.choose(&attempt, possible, self.simulation)?;
                self.scenario.faults.push(Fault { kind: FaultKind::Request { attempt, fault }, for_ms });
                (fault, for_ms)
            }
            None => self.scenario.faults.iter().find_map(|Fault { kind, for_ms }| match kind {
                FaultKind::Request { attempt: other, fault } => {
                    (*other == attempt && possible.contains(fault)).then_some((*fault, *for_ms))
                }
                FaultKind::Node { .. } | FaultKind::Broker { .. } => None,
            })?,
        };

        self.totals.faults += 1;
        Some((fault, for_ms))
    }

    /// Adds a line to the story. `describe` runs only if there is one.
    fn tell_at(
        &mut self,
        tenant: Option<&TenantId>,
        describe: impl FnOnce(&Self) -> (Option<Location>, String),
    ) {
        // The story is taken out for a moment, because `describe` borrows the whole world.
        if let Some(mut story) = self.story.take() {
            let (location, text) = describe(self);
            let line = StoryLine { at_ms: self.elapsed_ms(), tenant: tenant.cloned(), location, text };
            // `false`: the line is not about a view. `on_row` marks those that are.
            story.push((line, false));
            self.story = Some(story);
        }
    }

    fn tell(&mut self, tenant: Option<&TenantId>, text: impl FnOnce() -> String) {
        self.tell_at(tenant, |_| (None, text()));
    }
}

fn without_panic(run: impl FnOnce() -> CheckResult) -> CheckResult {
    panics::catch(run)
        .unwrap_or_else(|panic| Err(Violation::new("a program panics".to_owned(), None).with(panic)))
}

/// The operator would repeat a result that its saga cannot process for ever.
fn check_operated(responded: &Responded) -> CheckResult {
    let Err(Refusal::Invalid { detail, .. }) = &responded.response else { return Ok(()) };
    Err(Violation::new("a parked effect cannot be settled".to_owned(), None).with(detail.clone()))
}
