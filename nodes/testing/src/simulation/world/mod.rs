//! One world of a simulation: a cluster, with the clients, services and faults of a scenario.
//!
//! ```text
//! given ─► requests and faults ─► all work has ended, all timers have fired ─► checks at the end
//!          `always` is checked                                                 `eventually` is checked
//! ```
//!
//! One thread handles the events in the order of their times. A world is started once, and cloned for each scenario.
//!
//! - `commands`, `calls`: the requests of clients and sagas, and the services
//! - `outages`: faults of nodes and of the broker
//! - `observe`, `data`: what was stored, and the rules over it
//! - `timers`: how long the world waits for timers and schedules
//! - `recording`: the messages and answers of a recorded instance
//! - `checks`: the built-in checks
//!
//! Limits: [`TURNS_MAX`], [`IN_A_ROW_MAX`] and [`TIME_MS_MAX`].

mod calls;
mod checks;
mod commands;
mod data;
mod observe;
mod outages;
mod recording;
mod timers;

use super::Simulation;
use super::explore::Totals;
use super::format::When;
use super::generate::RequestFaults;
use super::scenario::{Attempt, Fault, FaultKind, Request, RequestFault, Scenario, Start};
use super::story::{Story, StoryLine, Violation};
use crate::cluster::{Cluster, MS, Output};
use crate::panics;
use crate::sources::Location;
use calls::{CallEvent, Execution};
use cloudlysis_core::wire::id::{CommandId, TenantId};
use commands::{CommandEvent, Commands};
use data::Data;
use observe::Observed;
use outages::{OutageEvent, Outages};
use std::collections::BTreeMap;

/// The most turns in a world, and how many more for each request. A request usually needs less than a hundred.
const TURNS_MAX: (u64, u64) = (100_000, 1_000);
/// The most turns at one time, and the most steps without a timer between them; and how many more for each request.
const IN_A_ROW_MAX: (u64, u64) = (1_000, 200);
/// A world lasts at most fifty years.
const TIME_MS_MAX: u64 = 50 * 366 * 24 * 3_600_000;

type Checked<T = ()> = Result<T, Violation>;
/// Identifies a command or an effect.
type WorkKey = (TenantId, CommandId);

#[derive(Clone, Debug)]
enum Event {
    Command(CommandEvent),
    Call(CallEvent),
    Outage(OutageEvent),
}

#[derive(Clone, Debug)]
pub(super) struct World<'s> {
    /// It also gets the faults of requests that are chosen while the world runs.
    pub(super) scenario: Scenario,
    pub(super) totals: Totals,
    simulation: &'s Simulation,
    cluster: Cluster,
    /// By time in milliseconds, then in the order in which they were added.
    queue: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    /// When `given` had ended; `None` before.
    began_ms: Option<u64>,
    /// `None` if the scenario has all its faults already.
    request_faults: Option<RequestFaults>,
    attempts: BTreeMap<(TenantId, String), u64>,
    commands: Commands,
    executions: BTreeMap<WorkKey, Execution>,
    outages: Outages,
    observed: Observed,
    data: Data,
    /// `None` if nobody reads it. Lines about views are marked.
    story: Option<Vec<(StoryLine, bool)>>,
}

impl<'s> World<'s> {
    /// Starts the cluster, and sends what is `given`.
    pub(super) fn start(simulation: &'s Simulation) -> Checked<Self> {
        let mut world = Self {
            scenario: Scenario::default(),
            totals: Totals::default(),
            simulation,
            cluster: Cluster::new(&simulation.app, simulation.at, &simulation.tenants, simulation.injected)?,
            queue: BTreeMap::new(),
            scheduled: 0,
            began_ms: None,
            request_faults: None,
            attempts: BTreeMap::new(),
            commands: Commands::default(),
            executions: BTreeMap::new(),
            outages: Outages::default(),
            observed: Observed::default(),
            data: Data::new(simulation),
            story: None,
        };
        without_panic(|| {
            world.run_until(Self::is_at_rest)?;
            for message in &simulation.given {
                let request = |tenant: &TenantId| Request {
                    tenant: tenant.clone(),
                    message: message.clone(),
                    start: Start::Beginning,
                    after_ms: 0,
                };
                world.begin(Scenario {
                    requests: simulation.tenants.iter().map(request).collect(),
                    faults: Vec::new(),
                });
                world.run_until(Self::is_at_rest)?;
            }
            world.check_rules(When::Always)
        })
        .map_err(|violation| violation.with("This happened before any client began."))?;
        world.began_ms = Some(world.now_ms());
        world.attempts.clear();
        world.totals.requests = 0;
        world.totals.accepted.clear();
        Ok(world)
    }

    /// Runs a scenario up to its end, or to the first violation.
    pub(super) fn run(&mut self, scenario: Scenario, request_faults: Option<RequestFaults>) -> Checked {
        self.request_faults = request_faults;
        self.begin(scenario);
        let result = without_panic(|| {
            self.run_until(Self::is_over)?;
            self.end_outages()?;
            self.resume_schedules();
            self.run_until(Self::is_over)?;
            self.check_end()
        });
        self.totals.simulated_ms = self.elapsed_ms();
        result
    }

    /// Describes what happens in `run`.
    pub(super) fn narrate(mut self, run: impl FnOnce(&mut Self) -> Checked) -> Story {
        self.story = Some(Vec::new());
        let violation = run(&mut self).err();
        let lines = self.story.unwrap_or_default().into_iter();
        let lines = lines.filter(|(_, is_of_view)| !is_of_view || self.data.views_matter);
        Story { lines: lines.map(|(line, _)| line).collect(), violation }
    }

    pub(super) const fn turns(&self) -> u64 {
        self.cluster.turns
    }

    fn begin(&mut self, scenario: Scenario) {
        self.scenario = scenario;
        (self.cluster.turns, self.observed.steps_in_a_row) = (0, 0);
        self.schedule_outages();
        self.schedule_requests();
    }

    /// Lets time pass until the condition holds.
    fn run_until(&mut self, is_done: fn(&Self) -> bool) -> Checked {
        let mut turns_before = self.turns();
        loop {
            let now_ms = self.now_ms();
            self.check_limits(self.turns() - turns_before)?;
            if let Some(output) = self.cluster.output.pop_front() {
                self.on_output(output)?;
            } else if self.cluster.step()? {
                continue;
            } else if let Some(due) = self.queue.first_entry().filter(|entry| entry.key().0 <= now_ms) {
                turns_before = self.cluster.turns;
                match due.remove() {
                    Event::Command(event) => self.on_command_event(event)?,
                    Event::Call(event) => self.on_call_event(event)?,
                    Event::Outage(event) => self.on_outage_event(event)?,
                }
            } else if is_done(self) {
                return Ok(());
            } else {
                turns_before = self.turns();
                let queued = self.queue.first_key_value().map(|((at_ms, _), _)| *at_ms);
                match queued
                    .into_iter()
                    .chain(self.cluster.next_ns().map(|ns| ns / MS))
                    .min()
                    .filter(|ms| *ms <= TIME_MS_MAX)
                {
                    Some(next_ms) => self.cluster.now_ns = next_ms.max(now_ms) * MS,
                    None if queued.is_some() || self.is_at_rest() => return Ok(()),
                    None => {
                        return Err(Violation::of_platform(
                            "accepted work does not finish",
                            self.unfinished().unwrap_or_default().to_owned(),
                        ));
                    }
                }
            }
            self.check_changes()?;
        }
    }

    fn check_limits(&self, turns_at_once: u64) -> Checked {
        let Simulation { limits, tenants, app, .. } = self.simulation;
        let requests = (self.scenario.requests.len() + tenants.len() * app.schedules.len()) as u64;
        let in_a_row_max = IN_A_ROW_MAX.0 + IN_A_ROW_MAX.1 * requests;
        let turns_max = TURNS_MAX.0 + (TURNS_MAX.1 + (limits.timers + limits.occurrences) * 20) * requests;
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

    fn on_output(&mut self, output: Output) -> Checked {
        match output {
            Output::Committed(changes) => self.on_committed(&changes)?,
            Output::Published => self.on_published()?,
            Output::Command { token, command } => self.send_for_runner(token, *command),
            Output::Reply { request, reply } => self.on_reply(request, reply)?,
            Output::Call(call) => self.call(*call)?,
            Output::Faulted(node, fault) => self.on_faulted(node, fault),
            Output::Halted(node, halt) => self.on_halted(node, halt)?,
            Output::Operated(_) => {}
        }
        Ok(())
    }

    /// What the nodes still have to do, apart from timers and schedules.
    fn unfinished(&self) -> Option<&'static str> {
        let Cluster { aggregate, projection, runner, .. } = &self.cluster;
        let (aggregate, projection, runner) = (aggregate.machine(), projection.machine(), runner.machine());
        let effects = runner.effects().durable();
        if aggregate.commands() > 0 {
            Some("a command has no answer")
        } else if runner.outbox().durable().1 > 0 {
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

    fn after(&mut self, delay_ms: u64, event: Event) {
        self.scheduled += 1;
        self.queue.insert((self.now_ms().saturating_add(delay_ms), self.scheduled), event);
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
        if self.outages.loss.is_some() {
            return None;
        }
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
        if let Some(mut story) = self.story.take() {
            let (location, text) = describe(self);
            story.push((
                StoryLine { at_ms: self.elapsed_ms(), tenant: tenant.cloned(), location, text },
                false,
            ));
            self.story = Some(story);
        }
    }

    fn tell(&mut self, tenant: Option<&TenantId>, text: impl FnOnce() -> String) {
        self.tell_at(tenant, |_| (None, text()));
    }
}

fn without_panic(run: impl FnOnce() -> Checked) -> Checked {
    panics::catch(run)
        .unwrap_or_else(|panic| Err(Violation::new("a program panics".to_owned(), None).with(panic)))
}
