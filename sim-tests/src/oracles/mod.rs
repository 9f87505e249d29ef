//! The oracles: they check the invariants while the world runs, and again at the end.
//!
//! | file | checks | invariants |
//! |---|---|---|
//! | [`logs`] | every message that the broker stores | INV-AGG-1, 2, 13, INV-ONCE-1, INV-TEN-1 |
//! | [`responses`] | every response to a command | INV-AGG-2, INV-AGG-7, INV-AGG-10, INV-AGG-14, INV-AGG-15 |
//! | [`rows`] | every row that a node commits | INV-AGG-6, INV-CONSUMER-1, INV-CONSUMER-2, INV-CONSUMER-8, INV-DRN-1 |
//! | | | INV-EFF-1, 2, 4, INV-OUT-2, INV-DEAD-1 |
//! | `sagas` | every row of a saga instance | INV-SAGA-1 to 3, 6 to 8, 13 |
//! | `compact_rows` | every compressed instance, and every command that a cache removes | INV-KEEP-2, INV-AGG-12 |
//! | [`dead_letters`] | every dead letter that is removed | INV-DEAD-1, INV-DEAD-4, INV-DEAD-5 |
//! | `publishes` | every publish of a node, and its outcome | INV-ANS-1, INV-AGG-3, INV-OUT-3, INV-OUT-6 |
//! | `drain` | the end of every drain | INV-DRN-3, INV-DRN-4 |
//! | `upcast` | every state of an account | INV-AGG-9 |
//! | [`calls`] | every call to a service | INV-EFF-6, INV-EFF-8 |
//! | [`timers`] | every timer that a node sets, fires or cancels | INV-SCH-2, INV-SCH-3 |
//! | `order` | every timer that fires, and every message that a runner applies | INV-TIME-1 to 3 |
//! | [`recurring`] | every occurrence of a schedule | INV-CRON-1 to 3, 5 to 7 |
//! | `compensation` | every checkout that compensates | INV-SAGA-12 |
//! | `open_instances` | every instance that a runner writes | INV-SAGA-16 |
//! | [`views`] | every row of a view, compared with the log | INV-PRJ-1 to 4, INV-DEAD-1, INV-DEAD-2, INV-TEN-1 |
//! | [`divergence`] | the state of nodes after a disaster, compared with the current logs | INV-DIV-1 |
//! | [`removed_rows`] | every finished instance or effect that is removed | INV-KEEP-1, INV-SAGA-10 |
//! | [`bank`] | the balances of all accounts at the end | INV-CONS-1 |
//! | [`ledger`] | every row of the effect ledger, compared with the operators' requests | INV-EFF-4 |
//! | `histories` | everything that a runner sends, compared with the histories of its instances | see its table |
//! | `operations` | everything that operators do to the instances of a generated application | INV-BATCH-1 to 4 |
//! | `results` | the result of every finished run | INV-SAGA-21 |
//! | `jobs` | every response to a worker, and every row of a job | INV-EFF-18 to INV-EFF-21 |
//! | `receivers` | every call, and how long it has waited | INV-EFF-12 to 17 |
//! | `recovery` | every command and call after the store of the runner was lost | INV-SAGA-17, 18, 20, 24, 25, INV-EFF-11 |
//! | `erased_aggregates` | the rows after each erasure, and all rows and events at the end | INV-ERS-3, INV-SAGA-26 |
//! | `runs` | every history against the times of the broker, and the start of every run | see its table |
//! | `money` | every bill of a generated application, at the service and in a view | INV-CONS-1 |
//! | `deployments` | every plan, and the work that is blocked after it | INV-DEP-7 |
//! | `for_rows` | the commands for the rows of a view | INV-SAGA-27 |
//! | `restarts` | restarts from a step, and lost bodies | INV-SAGA-28, INV-SAGA-29, INV-EFF-23 |
//! | `departed` | all rows of a runner that tenants have left | INV-ERS-1, INV-SPLIT-1 |
//! | [`end`] | everything at the end | INV-CONS-1, INV-ONCE-1, INV-EFF-5, INV-SAGA-3, INV-AGG-2 |
//!
//! In addition, every machine checks its own invariants, and a second machine is recovered from its disk and compared with
//! it (INV-DRV-2). This happens after every turn or from time to time, as the plan says, after every recovery, and at the
//! end. The world itself checks drains (INV-DRN-2), a second runner (INV-CONSUMER-7) and liveness (INV-LIVE-1).
//!
//! The oracles know the definitions of the application and the plan of the clients. They share no code with the machines,
//! except the programs of the application and the decoding of envelopes and rows.

pub mod bank;
pub mod calls;
mod compact_rows;
mod compensation;
pub mod dead_letters;
pub(crate) mod departed;
mod deployments;
pub mod divergence;
pub(crate) mod drain;
pub mod end;
mod erased_aggregates;
mod for_rows;
mod histories;
mod in_doubt;
mod jobs;
pub mod ledger;
pub mod logs;
mod money;
mod open_instances;
pub(crate) mod operations;
mod order;
pub mod outbox;
mod postponed;
pub(crate) mod progress;
mod publishes;
mod receivers;
pub(crate) mod recovery;
pub mod recurring;
pub mod removed_rows;
mod requested;
pub mod responses;
mod restarts;
mod results;
pub mod rows;
mod runs;
mod sagas;
pub mod timers;
mod upcast;
pub mod views;
mod violation;

pub use violation::Violation;

pub use divergence::{Acknowledged, CurrentLogs};
pub use end::End;
pub use logs::Injected;
pub use responses::{Definite, of_definite};

use crate::app::Editions;
use crate::deployment::Deployment;
use crate::findings::{Findings, Kind};
use crate::generated::Feature;
use crate::generated::changes::Version;
use crate::generated::payments::REVENUE;
use crate::node_id::NodeId;
use crate::plan::{Application, WorldPlan};
use calls::Calls;
use cloudlysis_core::aggregate::{self, Reply};
use cloudlysis_core::effect::job::{JobRequest, JobResponse};
use cloudlysis_core::effect::operate::Verb;
use cloudlysis_core::effect::{self, LedgerRow, NotSent, Responded};
use cloudlysis_core::plan;
use cloudlysis_core::program::contract::Target;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::queries::WaitCause;
use cloudlysis_core::wire::envelope::{Command, WorkflowEvent};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Outcome, ReadTxn, Table, Token};
use cloudlysis_io_sim::server::SimulatedServer;
use cloudlysis_io_sim::store::{Change, Committed};
use erased_aggregates::{Marked, is_of_erased_item};
use histories::Histories;
use jobs::Leases;
use ledger::EffectRequests;
use logs::Logs;
use operations::Operations;
use order::Order;
use publishes::Publishes;
use receivers::Receivers;
use recovery::Recovery;
use removed_rows::Forgotten;
use requested::Requested;
use responses::Responses;
use results::Results;
use rows::Rows;
use timers::Timers;
use views::Views;

/// A turn of a node that was committed.
#[derive(Debug)]
pub struct Turn<'w> {
    pub node: NodeId,
    pub now_ns: u64,
    pub was_draining: bool,
    /// The broker, whose log is the reference.
    pub broker: &'w SimulatedServer,
    pub editions: &'w Editions,
    /// The rows of the node after the turn.
    pub rows: Committed<'w>,
    /// For the readers of the core that oracles call.
    pub faults: cloudlysis_core::InjectedFaults,
}

/// What the oracles of rows need to know from the others.
#[derive(Clone, Copy, Debug)]
struct Context<'o> {
    logs: &'o Logs,
    publishes: &'o Publishes,
    responses: &'o Responses,
    forgotten: &'o Forgotten,
    effect_requests: &'o EffectRequests,
    requested: &'o Requested,
    /// How long the outbox retries an entry, in milliseconds.
    retry_ms_max: u64,
}

/// The oracles, with everything that they have recorded.
#[derive(Clone, Debug)]
pub struct Oracles {
    pub(crate) logs: Logs,
    pub(crate) publishes: Publishes,
    responses: Responses,
    rows: Rows,
    calls: Calls,
    timers: Timers,
    order: Order,
    forgotten: Forgotten,
    effect_requests: EffectRequests,
    pub(crate) views: Views,
    pub(crate) acknowledged: Acknowledged,
    requested: Requested,
    runs: runs::Runs,
    pub(crate) money: money::Money,
    deployments: deployments::Deployments,
    pub(crate) findings: Findings,
    receivers: Receivers,
    /// Only in generated worlds. In the others, operators edit commands, and schedules request effects.
    histories: Option<Histories>,
    for_rows: for_rows::ForRows,
    restarts: restarts::Restarts,
    leases: Leases,
    job_attempts: jobs::Attempts,
    in_doubt: in_doubt::Requests,
    pub(crate) operations: Operations,
    results: Results,
    marked: Marked,
    /// The last event before the first sagas were deployed.
    pub(crate) sagas_begin_after: u64,
    /// Set after the store of the runner was lost. Its rows no longer follow from the earlier ones.
    recovery: Option<Recovery>,
    /// How long the outbox retries an entry, in milliseconds.
    retry_ms_max: u64,
    /// After a disaster the recorded logs are no longer valid, so only divergence can be checked.
    pub(crate) suspended: bool,
}

impl Oracles {
    pub fn of(plan: &WorldPlan, editions: &Editions) -> Self {
        Self {
            logs: Logs::new(editions),
            publishes: Publishes::default(),
            responses: Responses::of(plan),
            rows: Rows::new(editions),
            calls: Calls::new(editions),
            timers: Timers::default(),
            order: Order::of(plan),
            forgotten: Forgotten::new(plan.retention_ms),
            effect_requests: EffectRequests::default(),
            views: Views::new(),
            acknowledged: Acknowledged::default(),
            requested: Requested::default(),
            runs: runs::Runs::of(plan),
            money: money::Money::of(plan),
            deployments: deployments::Deployments::default(),
            findings: Findings::default(),
            receivers: Receivers::of(plan),
            histories: (plan.application == Application::Generated).then(Histories::default),
            for_rows: for_rows::ForRows::default(),
            restarts: restarts::Restarts::default(),
            leases: Leases::default(),
            job_attempts: jobs::Attempts::default(),
            in_doubt: in_doubt::Requests::default(),
            operations: Operations::of(plan),
            results: Results::of(plan),
            marked: Marked::of(plan),
            sagas_begin_after: 0,
            recovery: None,
            retry_ms_max: plan.outbox.retry_ms_max,
            suspended: false,
        }
    }

    /// Called after a node committed a turn.
    pub fn on_changes(&mut self, turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
        // The second runner is checked elsewhere: it must not do anything visible.
        if turn.node == NodeId::DuplicateRunner {
            return Ok(());
        }

        // This goes on after a disaster, because the divergence check needs it.
        if turn.node.is_runner() {
            self.acknowledged.on_changes(turn, changes, &self.responses);
        }
        if self.suspended {
            return Ok(());
        }

        if turn.node.is_runner() {
            if let Some(histories) = &mut self.histories {
                histories.on_changes(changes, &turn.rows, &self.logs)?;
                self.for_rows.on_changes(changes)?;
                self.money.on_changes(turn, changes)?;
                for instance in self.deployments.on_changes(turn, changes, &mut self.findings) {
                    self.money.on_blocked(&instance);
                }
            }
            self.operations.on_changes(turn, changes)?;
            if let Some(recovery) = &mut self.recovery {
                recovery.note_calls_after_reads(changes, &self.requested);
                return recovery.on_changes(turn, changes, &self.requested);
            }
            self.requested.on_changes(changes);
            sagas::check_starts(turn, changes, self.sagas_begin_after)?;
            self.results.on_changes(turn, changes, &self.logs, &mut self.findings)?;
            self.marked.on_changes(turn, changes, &self.logs, &mut self.findings)?;
            jobs::on_changes(turn, changes)?;
            self.job_attempts.on_changes(turn, changes)?;
            deployments::check_unfit_programs(turn, changes)?;
            self.receivers.on_changes(turn.now_ns, changes)?;
            // In the shop, operators replay old events.
            if self.histories.is_some() {
                let has_true_times = self.order.has_true_times();
                self.runs.on_changes((turn, changes), &self.logs, has_true_times, &mut self.findings)?;
            }
            self.calls.on_changes(turn.now_ns, changes);
            self.forgotten.on_changes(turn, changes)?;
        }

        let context = Context {
            logs: &self.logs,
            publishes: &self.publishes,
            responses: &self.responses,
            forgotten: &self.forgotten,
            effect_requests: &self.effect_requests,
            requested: &self.requested,
            retry_ms_max: self.retry_ms_max,
        };
        self.rows.on_changes(turn, changes, &context)?;
        compact_rows::on_changes(turn, changes, &self.logs)?;
        self.timers.on_changes(turn, changes)?;
        self.order.on_changes(turn, changes)?;
        recurring::on_changes(turn, changes)?;
        dead_letters::on_changes(turn, changes)?;
        dead_letters::check_overtaken(turn, changes)?;
        compensation::on_changes(turn, changes, &self.logs)?;
        open_instances::on_changes(turn, changes)?;
        if turn.node == NodeId::Projection { self.views.on_changes(turn, changes) } else { Ok(()) }
    }

    /// Called before the store of the runner is replaced.
    pub fn on_runner_lost(&mut self, now_ns: u64, plan: &WorldPlan, lost: &Committed<'_>) {
        let has_backup = plan.loss.is_some_and(|loss| loss.backup_at_ms.is_some());
        let next = if has_backup { "a backup" } else { "an empty one" };
        self.findings.background.add(now_ns, format!("the runner loses its store, and gets {next}"));
        self.money.on_runner_lost();
        self.deployments.on_runner_lost();
        self.operations.meet_all(if has_backup { "restore" } else { "lost store" }, lost);
        self.recovery = Some(Recovery::of(plan, lost));
        self.histories.iter_mut().for_each(Histories::on_runner_lost);
        self.effect_requests = EffectRequests::default();
        self.leases = Leases::default();
    }

    /// Called after [`Self::on_runner_lost`], if the streams are restored too. `lost` has the rows at the time of the loss,
    /// and the services had got this many calls.
    pub fn on_streams_restored(
        &mut self,
        now_ns: u64,
        backup: &Committed<'_>,
        lost: &Committed<'_>,
        calls: usize,
    ) {
        self.findings.background.add(now_ns, "the streams come from the same backup".to_owned());
        self.recovery.iter_mut().for_each(|recovery| recovery.add_lost_calls(backup, lost));
        self.money.on_streams_restored(calls);
    }

    /// Called before an operator decides about the instance with this key.
    pub fn on_decided(&mut self, instance: Vec<u8>) {
        self.money.on_decided(&instance);
        if let Some(recovery) = &mut self.recovery {
            recovery.decided.insert(instance);
        }
    }

    /// Called before an operator cancels or kills this instance. Its next run can replace the history that would show that.
    pub fn on_ended(&mut self, instance: Vec<u8>) {
        self.money.on_blocked(&instance);
        self.on_decided(instance);
    }

    /// Called before an operator gives up an effect of this instance: its request cannot be built, or its result is refused.
    pub fn on_given_up(&mut self, instance: Vec<u8>, rows: &dyn ReadTxn) {
        if self.histories.is_some() {
            let detail = format!("a call of {} is parked", instance.escape_ascii());
            self.money.on_blocked(&instance);
            self.deployments.on_blocked(instance, detail, rows, &mut self.findings);
        }
    }

    /// Called when a client is told that its aggregate cannot be read. Its bills are visibly blocked.
    pub fn on_unknown_event(&mut self, command: &Command, detail: String) {
        self.findings.note(Kind::UnknownEvent, detail);
        self.money.on_failed(&command.payload);
    }

    pub const fn on_migration_requested(&mut self) {
        self.deployments.has_migration_by_hand = true;
    }

    /// Whether an operator must end an instance that is open when nothing else is left to do. Records that it is blocked.
    pub fn must_be_killed(
        &mut self,
        now_ns: u64,
        instance: &[u8],
        cause: Option<WaitCause>,
        rows: &dyn ReadTxn,
    ) -> bool {
        if cause == Some(WaitCause::Message) && self.money.on_abandoned(now_ns, instance) {
            return true;
        }

        // A migration can also give a random saga a step whose timer was never set.
        if matches!(cause, Some(WaitCause::Stuck | WaitCause::Message))
            && self.logs.editions.deployed.len() > 1
        {
            let detail = format!("{} is stuck", instance.escape_ascii());
            self.deployments.on_blocked(instance.to_vec(), detail, rows, &mut self.findings);
        }
        self.deployments.blocked.contains(instance)
    }

    /// Called after a plan, with its first error.
    pub fn on_planned(
        &mut self,
        now_ns: u64,
        deployment: (Deployment, &Version),
        error: Option<&plan::Finding>,
        runner: &dyn ReadTxn,
    ) {
        self.deployments.on_planned(now_ns, deployment, error, runner, &mut self.findings);
    }

    /// Called when the nodes switch to the last version of these editions.
    pub fn on_switched(&mut self, now_ns: u64, editions: &Editions, runner: &dyn ReadTxn) {
        self.logs.editions = editions.clone();
        self.findings
            .background
            .add(now_ns, format!("the nodes switch to version {}", editions.deployed.len()));
        self.deployments.on_switched(editions.active(), runner);
        self.money.on_switched(now_ns, runner);
    }

    /// Checks INV-SAGA-24 before an operator decides about an effect of the instance with this key.
    pub fn check_decision(&self, instance: &[u8]) -> Result<(), Violation> {
        self.recovery.as_ref().map_or(Ok(()), |recovery| recovery.check_decision(instance))
    }

    /// Called when a commit of a runner begins that takes this long.
    pub const fn on_slow_commit(&mut self, now_ns: u64, took_ms: u64) {
        self.calls.on_slow_commit(took_ms);
        self.receivers.on_slow_commit(now_ns + took_ms * 1_000_000);
    }

    /// Called after the broker handled a publish.
    pub fn on_published(&mut self, now_ns: u64, broker: &SimulatedServer) -> Result<(), Violation> {
        if self.suspended {
            return Ok(());
        }
        self.logs.on_published(broker)?;
        self.money.on_published(now_ns, &self.logs);
        Ok(())
    }

    /// Called before an output of an aggregate node is carried out.
    pub fn on_aggregate_output(&mut self, node: NodeId, output: &aggregate::Output) -> Result<(), Violation> {
        if self.suspended { Ok(()) } else { self.publishes.on_aggregate_output(node, output) }
    }

    /// Called when a command is sent, also when it is repeated.
    pub fn on_submitted(&mut self, command: &Command) {
        self.responses.on_submitted(command, &self.logs);
        self.money.on_submitted(command.command_id.as_str(), &self.logs.editions);
    }

    /// Called when the runner sends a command or a read, also when it repeats one.
    pub fn on_sent_by_runner(&mut self, command: &Command) -> Result<(), Violation> {
        let Some(histories) = &mut self.histories else { return Ok(()) };
        if self.for_rows.on_sent(command)? {
            return Ok(());
        }
        self.restarts.on_sent(command, &self.logs)?;
        histories.on_sent(&command.tenant, &command.command_id, &histories::target_of(command))
    }

    /// Called when a view with these rows answers a read.
    pub fn on_row_read(&mut self, read: &Command, rows: &dyn ReadTxn) -> Result<(), Violation> {
        self.responses.on_row_read(read);
        self.for_rows.on_read(read, rows);
        let Some(histories) = &self.histories else { return Ok(()) };
        histories.on_row_read(read, rows).map_err(|halt| Violation::of_halt(NodeId::Projection, &halt))
    }

    /// Checks INV-SAGA-14 before a signal is published. Each is sent once, so no message may have its subject.
    pub fn on_signal(&self, signal: &WorkflowEvent) -> Result<(), Violation> {
        let subject = signal.route().subject();
        if !self.logs.has_message(PlatformStream::WorkflowEvents, subject.as_str()) {
            return Ok(());
        }
        let detail =
            format!("the signal for {} has the subject of another one: {subject}", signal.correlation);
        Err(Violation::new(invariants::SAGA_14, detail))
    }

    /// Called when the runner accepts the request of a worker.
    pub fn on_job_responded(
        &mut self,
        request: &JobRequest,
        response: &JobResponse,
    ) -> Result<(), Violation> {
        if let (JobRequest::Take { effect, .. }, JobResponse::Taken(job), Some(histories)) =
            (request, response, &mut self.histories)
        {
            let target = Target::Effect { name: effect.clone(), payload: job.payload.clone() };
            histories.on_sent(&job.tenant, &job.id, &target)?;
        }
        self.leases.on_responded(request, response)
    }

    /// Called when an aggregate node answers a command.
    pub fn on_responded(&mut self, command: &Command, reply: &Reply) -> Result<(), Violation> {
        self.responses.on_replied(command, reply);
        if self.suspended { Ok(()) } else { self.responses.on_responded(command, reply, &self.logs) }
    }

    /// Called when a client receives the response to its command.
    pub fn on_heard(&mut self, command: &Command, response: Option<Definite>) -> Result<(), Violation> {
        if self.suspended { Ok(()) } else { self.responses.on_heard(command, response) }
    }

    /// Called before a call is sent to a service.
    pub fn on_execute(
        &mut self,
        now_ns: u64,
        rows: &Committed<'_>,
        sagas: &Committed<'_>,
        output: &effect::Output,
    ) -> Result<(), Violation> {
        if self.suspended {
            return Ok(());
        }

        // `rows` reports a key that names no effect.
        let key = calls::row_of_call(output).unwrap_or_default();
        self.check_requested(rows, &key)?;
        if let Some(recovery) = &self.recovery {
            return recovery.on_execute(&key, output, &self.effect_requests, &mut self.findings);
        }
        self.receivers.on_execute(now_ns, rows, &key, output)?;
        self.calls.on_execute(now_ns, output)?;
        self.in_doubt.on_execute(rows, &key, output)?;
        if let Some((_, id)) = effect::keys::parse_effect(&key) {
            self.runs.on_execute(now_ns, &id, sagas, &mut self.findings);
        }
        self.rows.on_execute(rows, sagas, output, &self.effect_requests, &self.logs.editions)
    }

    /// Checks that a reaction has requested the effect in this row of the ledger.
    fn check_requested(&mut self, rows: &Committed<'_>, key: &[u8]) -> Result<(), Violation> {
        let Some(histories) = &mut self.histories else { return Ok(()) };
        let row = rows.get(Table::Effect, key).ok().flatten().and_then(|row| LedgerRow::decode(row).ok());
        let Some((LedgerRow { effect: name, call: Some(call), .. }, (tenant, id))) =
            row.zip(effect::keys::parse_effect(key))
        else {
            return Ok(());
        };
        histories.on_sent(&tenant, &id, &Target::Effect { name, payload: call.payload })
    }

    /// Called before an operator sends a request about an effect.
    pub fn on_effect_requested(&mut self, key: Vec<u8>, verb: &Verb) {
        if let Verb::Retry { .. } = verb {
            self.calls.on_retried(&key);
        }
        self.effect_requests.on_requested(key, verb);
    }

    /// Called when the result of a call reaches its process. `is_current` says whether the machine that made it still runs.
    pub fn on_returned(
        &mut self,
        now_ns: u64,
        rows: &Committed<'_>,
        token: Token,
        outcome: &Outcome<Responded, NotSent>,
        is_current: bool,
    ) -> Result<(), Violation> {
        self.calls.on_returned(now_ns, token, outcome);
        self.receivers.on_returned(now_ns, rows, token, outcome, is_current && self.recovery.is_none())
    }

    /// Called when the wall clock of a runner jumps.
    pub fn on_clock_jump(&mut self, by_ms: i64) {
        self.calls.on_clock_jump(by_ms);
        self.forgotten.on_clock_jump(by_ms);
        self.order.on_clock_jump(by_ms);
    }

    /// Called when the wall clock of the broker jumps.
    pub const fn on_broker_clock_jump(&mut self, by_ms: i64) {
        self.order.on_clock_jump(by_ms);
    }

    /// Called before a delivery is acknowledged.
    pub fn on_ack(&self, node: NodeId, rows: &Committed<'_>, ack: &str) -> Result<(), Violation> {
        if self.suspended { Ok(()) } else { self.rows.on_ack(node, rows, ack) }
    }

    /// Called when everything has finished.
    pub fn on_end(&mut self, end: &End<'_>) -> Result<(), Violation> {
        self.publishes.check_ids()?;
        erased_aggregates::check(end, &self.logs, &mut self.findings)?;
        if self.histories.is_some() {
            self.check_money_and_views(end)?;
        }
        if let Some(recovery) = &self.recovery {
            // An erasure removes the start events that wait behind a dead letter.
            let may_wait = end.plan.shape.has(Feature::Mistakes);
            let is_excused = |key: &[u8]| {
                self.deployments.blocked.contains(key) || (may_wait && is_of_erased_item(key, &self.logs))
            };
            recovery.check_survivors(end, is_excused, &mut self.findings)?;
            return self.responses.check_end(&self.logs);
        }

        if let Some(histories) = &self.histories {
            histories.check_end(end, &self.logs, &self.deployments.blocked)?;
        }
        runs::check_ignored_starts(end, &self.logs, &self.operations.discarded)?;
        end::check(end, &self.logs, &self.responses, &self.forgotten, &self.effect_requests, &self.requested)
    }

    fn check_money_and_views(&mut self, end: &End<'_>) -> Result<(), Violation> {
        let is_excused =
            |tenant: &TenantId, seq| self.logs.departed.contains(tenant) || seq <= self.sagas_begin_after;
        self.money.check_end(end, is_excused, &mut self.findings);

        let whole_views = self.views.check_end(end, &mut self.findings)?;
        if whole_views.iter().any(|view| view.as_str() == REVENUE) {
            self.money.check_sums(end, &mut self.findings);
        }
        Ok(())
    }
}
