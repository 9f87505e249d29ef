//! One turn of a node: its fate is drawn, the oracles see its changes and outputs, and its actions become events.

use super::Shell;
use crate::crashes::{CrashOutcome, CrashPoint};
use crate::fault_kinds::FaultKind;
use crate::node_id::NodeId;
use crate::oracles::{Turn, Violation};
use crate::trace::EventId;
use crate::world::event::Event;
use crate::world::{MS, World};
use cloudlysis_core::driver::{RECOVER_PAUSE_MS, TURN_INPUTS_MAX};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::operate::OperationResult;
use cloudlysis_core::{Halt, StoreError};
use cloudlysis_io_sim::node::{Action, Fate, Share, TurnEnd, TurnReport};
use cloudlysis_io_sim::store::{Change, CommitFate};

impl World {
    /// Runs one turn with some of the waiting inputs, checks it, and performs its outputs.
    pub(in crate::world) fn turn<M: Shell>(&mut self, id: NodeId, cause: EventId) -> Result<(), Violation> {
        let inputs_max = *self.chance.at(id).turns.pick(&[1, 4, TURN_INPUTS_MAX]);
        let node = M::node(&mut self.nodes, id);
        let host = &mut self.hosts[id];

        // Events cannot be taken from the queue. This one was replaced by another turn, or the node has stopped.
        if host.turn_at != Some(self.now_ns) || !node.is_up() {
            return Ok(());
        }
        host.turn_at = None;
        let count = node.inbox.len().min(inputs_max);
        let mut inputs: Vec<_> = node.inbox.drain(..count).collect();
        let was_draining = host.on_inputs_taken(count);

        let scripted = self.scripted_fates.remove(&id);
        let fate = scripted.unwrap_or_else(|| self.draw_fate(id));
        self.stats.turns += 1;
        self.trace.event(self.current, cause, self.now_ns, || format!("{id}: turn {fate:?} {inputs:?}"));
        if fate == Fate::DiesBefore {
            // Without inputs, this is the same as a crash between two turns.
            if inputs.is_empty() {
                return self.kill_between_turns(id);
            }
            self.stats.crashed.count(id, CrashPoint::C1, CrashOutcome::FactsUnapplied);
            return self.kill(id);
        }

        M::before_turn(self, id, &mut inputs)?;
        let now = self.hosts[id].clock.now(self.now_ns);
        for deadline_ms in inputs.iter().filter_map(M::deadline_of_stop) {
            self.hosts[id].stops.on_stop(now.mono.plus_ms(deadline_ms));
        }
        let Some(report) = M::node(&mut self.nodes, id).turn(now, inputs, fate) else { return Ok(()) };

        if let Fate::Commit { fate: commit, .. } = fate {
            if report.commit_failed {
                self.count_failed_commit(id, commit);
            } else if scripted.is_some() {
                // The turn committed nothing, so the scripted crash applies to the next commit.
                self.scripted_fates.insert(id, fate);
            }
        }
        self.append_to_journal(id, &report.changes);
        self.check_progress::<M>(id, count, &report)?;
        self.check_changes::<M>(id, was_draining, &report.changes)?;
        self.switch_after(id, &report.changes);
        self.end_turn::<M>(id, report, fate)
    }

    /// Draws the result of a turn: success, or a crash point. C6 is not drawn here; it belongs to kills between two turns.
    fn draw_fate(&mut self, id: NodeId) -> Fate {
        // Drawn for every turn, so that its moments do not depend on the other fault.
        let mut store_fault = self.draw_fault(FaultKind::StoreError, id);

        if let Some(rng) = &mut self.draw_fault(FaultKind::NodeCrash, id) {
            self.chance.hit(id, rng);
            let landed = rng.one_in(2);
            let count = usize::try_from(rng.within(1, 4)).unwrap_or_default();
            return *rng.pick(&[
                Fate::DiesBefore,
                Fate::Commit { fate: CommitFate::Unknown { landed }, dies: true },
                Fate::DiesAfter(Share::None),
                Fate::DiesAfter(Share::Some(count)),
                Fate::DiesAfter(Share::All),
            ]);
        }

        if let Some(rng) = &mut store_fault {
            self.chance.hit(id, rng);
            let landed = rng.one_in(2);
            let fate = *rng.pick(&[
                CommitFate::Fails(StoreError::Full),
                CommitFate::Fails(StoreError::Io),
                CommitFate::Unknown { landed },
            ]);
            return Fate::Commit { fate, dies: false };
        }
        Fate::Lives
    }

    fn count_failed_commit(&mut self, id: NodeId, commit: CommitFate) {
        let (at, outcome) = match commit {
            CommitFate::Fails(_) => (CrashPoint::C2, CrashOutcome::NotLanded),
            CommitFate::Unknown { landed: false } => (CrashPoint::C3, CrashOutcome::NotLanded),
            CommitFate::Unknown { landed: true } => (CrashPoint::C3, CrashOutcome::LandedUntold),
        };
        self.stats.crashed.count(id, at, outcome);
    }

    /// Checks INV-LIVE-1: a machine does not wake up again and again without doing anything.
    fn check_progress<M: Shell>(
        &mut self,
        id: NodeId,
        inputs: usize,
        report: &TurnReport<M::Output>,
    ) -> Result<(), Violation> {
        let has_no_outputs = matches!(&report.end, TurnEnd::Released(outputs) if outputs.is_empty());
        let did_nothing = inputs == 0 && report.changes.is_empty() && has_no_outputs;
        self.hosts[id].count_turn(self.now_ns, did_nothing);
        if !self.hosts[id].is_in_busy_loop() {
            return Ok(());
        }

        let deadline = M::node(&mut self.nodes, id).driver().and_then(|driver| driver.deadline());
        let detail = format!("{id} wakes up and does nothing, again and again: {deadline:?}");
        Err(Violation::new(invariants::LIVE_1, detail))
    }

    /// Shows the changes of a turn to the trace and to the oracles.
    fn check_changes<M: Shell>(
        &mut self,
        id: NodeId,
        was_draining: bool,
        changes: &[Change],
    ) -> Result<(), Violation> {
        for change in changes {
            self.note(|| change.to_string());
        }

        let node = M::node(&mut self.nodes, id);
        let turn = Turn {
            node: id,
            now_ns: self.now_ns,
            was_draining,
            broker: &self.broker,
            editions: &self.editions,
            rows: node.store.committed(),
            faults: self.plan.injected,
        };
        self.oracles.on_changes(&turn, changes)
    }

    /// Acts on the end of a turn: releases its outputs, or handles the failure of its machine.
    fn end_turn<M: Shell>(
        &mut self,
        id: NodeId,
        report: TurnReport<M::Output>,
        fate: Fate,
    ) -> Result<(), Violation> {
        match report.end {
            TurnEnd::Released(mut outputs) => {
                if report.commit_failed && !outputs.is_empty() {
                    let detail = format!("{id} releases {} effects of a failed commit", outputs.len());
                    return Err(Violation::new(invariants::DRV_1, detail));
                }
                if !report.changes.is_empty() {
                    self.compare_with_recovered::<M>(id)?;
                }

                if fate == Fate::Lives {
                    M::delay_commit(self, id, &mut outputs);
                }
                self.release::<M>(id, outputs, fate)?;
                if self.is_up(id) {
                    let host = &self.hosts[id];
                    host.stops.after_turn(id, host.clock.now(self.now_ns).mono)?;
                }
            }
            TurnEnd::Faulted(fault) => self.on_store_fault::<M>(id, fault, fate)?,
            TurnEnd::Halted(halt) => return self.on_halted::<M>(id, &halt),
        }

        self.wake::<M>(id);
        Ok(())
    }

    /// Checks INV-DRV-2 from time to time: a machine that is recovered from the disk must be equal to the running one.
    fn compare_with_recovered<M: Shell>(&mut self, id: NodeId) -> Result<(), Violation> {
        let node = M::node(&mut self.nodes, id);
        let Some(driver) = node.driver() else { return Ok(()) };
        self.hosts[id].commits += 1;
        if !self.plan.checks.are_due(self.hosts[id].commits) {
            return Ok(());
        }

        let second = M::recover(node.config.clone(), driver.incarnation(), &node.store.committed()).map_err(
            |halt| Violation::new(invariants::DRV_2, format!("{id}: cannot be recovered: {halt}")),
        )?;
        let live = driver.machine().durable();
        let recovered = second.durable();
        if live == recovered {
            return Ok(());
        }
        Err(Violation::new(invariants::DRV_2, format!("{id}: live {live:?}, recovered {recovered:?}")))
    }

    /// Performs the outputs of a turn, as far as the process survives.
    pub(in crate::world) fn release<M: Shell>(
        &mut self,
        id: NodeId,
        outputs: Vec<M::Output>,
        fate: Fate,
    ) -> Result<(), Violation> {
        let performed = fate.performed(outputs.len());
        let dies = matches!(fate, Fate::DiesAfter(_));
        if dies {
            let (at, outcome) = match (performed, outputs.len()) {
                (_, 0) => (CrashPoint::C4, CrashOutcome::Nothing),
                (0, _) => (CrashPoint::C4, CrashOutcome::NoEffects),
                (performed, due) if performed < due => (CrashPoint::C5, CrashOutcome::SomeEffects),
                (_, _) => (CrashPoint::C5, CrashOutcome::AllEffects),
            };
            self.stats.crashed.count(id, at, outcome);
        }

        for mut output in outputs.into_iter().take(performed) {
            M::complete(self, &mut output);
            self.note(|| format!("→ {output:?}"));
            M::observe(self, id, &output)?;
            if !M::is_dropped(id, &output)
                && let Some(action) = M::node(&mut self.nodes, id).route(output)
            {
                self.perform::<M>(id, action)?;
            }
        }

        if dies { self.kill(id) } else { Ok(()) }
    }

    fn perform<M: Shell>(&mut self, id: NodeId, action: Action) -> Result<(), Violation> {
        match action {
            Action::Send(message) => self.send(id, message),
            Action::Submit { token, command } => self.submit_for_runner(token, command)?,
            Action::Reply { request, reply } => self.reply(id, request, reply)?,
            Action::Call(call) => self.call(*call),
            Action::JobResponded(responded) => self.on_job_responded(*responded)?,
            // The workers of these worlds ask again and again.
            Action::JobsQueued(_) => {}
            Action::RunnerResponded(responded) => self.on_operator_responded(&responded)?,
            Action::ProjectionResponded(responded) => {
                let response = responded.response.map(OperationResult::DeadLetters);
                self.on_dead_letter_operator_answered(responded.ticket, &responded.operation, &response)?;
            }
            Action::Drained(report) => self.on_drained::<M>(id, report)?,
        }
        Ok(())
    }

    fn on_store_fault<M: Shell>(
        &mut self,
        id: NodeId,
        fault: StoreError,
        fate: Fate,
    ) -> Result<(), Violation> {
        self.note(|| format!("{id}: {fault}"));
        if let Fate::Commit { dies: true, .. } = fate {
            return self.kill(id);
        }

        // The process continues, so the next machine gets the inputs that still wait.
        let inboxes = M::node(&mut self.nodes, id).stop_machine();
        self.hosts[id].on_machine_stopped();
        self.abandon(id, inboxes);
        self.break_requests(id);
        self.after(RECOVER_PAUSE_MS * MS, Event::NodeStarted(id));
        Ok(())
    }

    /// A machine may stop for good only after a disaster, or because another node owns its consumers.
    fn on_halted<M: Shell>(&mut self, id: NodeId, halt: &Halt) -> Result<(), Violation> {
        let Halt::Fenced(fence) = halt else { return Err(Violation::of_halt(id, halt)) };
        if self.had_disaster() {
            self.stay_halted(id, fence.to_string());
        } else if self.may_stop_for_owner(id, fence) {
            self.on_stopped_for_owner(id, fence);
        } else {
            return Err(Violation::of_halt(id, halt));
        }

        self.die::<M>(id);
        self.break_requests(id);
        Ok(())
    }
}
