//! Some tenants leave the runner of a generated world: its partition is split, or one of them is erased.
//!
//! ```text
//! the splitter, or an erasure ─► drain ─► divide ─► first stage of the sweep ─► start ─► second stage, between the turns
//! ```
//!
//! The splitter, the division of the rows, the sweep and the runner are those of production. The world follows one side of a split, and
//! gives it the number 0. The clients of the other tenants go on, and the oracles expect that the runner does nothing for them.
//!
//! Limits: the world has no journal of the other side, so the last step of the splitter does not run. Only the runner learns of an erasure, and the messages of the tenant stay in the streams.

use super::event::Event;
use super::{MS, World};
use crate::departure::{Departure, Way};
use crate::node_id::NodeId;
use crate::oracles::{Violation, departed};
use crate::workload::tenant;
use cloudlysis_core::erasure::ErasureId;
use cloudlysis_core::erasure::sweep::Sweep;
use cloudlysis_core::partitions::{Child, Layout, Origin, Partition, Request, SplitStep, Splitter, divide};
use cloudlysis_core::placement::Share;
use cloudlysis_core::{Halt, Store, Txn, Wall, WriteBatch};
use std::collections::BTreeSet;

/// The interval at which an owner looks at the layout.
const CHECK_NS: u64 = 250 * MS;

#[derive(Clone, Debug, Default)]
pub(super) enum Stage {
    /// No tenant leaves in this world, or their rows are removed.
    #[default]
    Over,
    Planned(Layout),
    /// They leave when the runner starts again. A split has its child.
    Draining(Option<Child>),
    /// The second stage of the sweep, once the runner has started.
    Sweeping(Option<Sweep>),
}

fn of_runner(halt: impl Into<Halt>) -> Violation {
    Violation::of_halt(NodeId::Runner, &halt.into())
}

impl World {
    pub(super) fn begin_departure(&mut self) {
        let Some(departure) = self.plan.departure else { return };
        let first = Partition { journal: "parent".to_owned(), origin: Origin::default(), is_purged: true };
        self.departure = Stage::Planned(Layout([(0, first)].into()));
        self.after(departure.at_ms * MS, Event::DepartureContinued);
    }

    pub(super) fn on_departure_continued(&mut self) -> Result<(), Violation> {
        let Some(departure) = self.plan.departure else { return Ok(()) };
        let is_up = self.is_up(NodeId::Runner);

        self.departure = match std::mem::take(&mut self.departure) {
            Stage::Over => return self.check_departed(),
            Stage::Planned(layout) if is_up => self.plan_departure(departure.way, layout)?,
            Stage::Sweeping(Some(mut sweep)) if is_up => match self.sweep_once(&mut sweep, true)? {
                true => Stage::Sweeping(Some(sweep)),
                false => Stage::Over,
            },
            waiting @ (Stage::Planned(_) | Stage::Draining(_) | Stage::Sweeping(_)) => waiting,
        };

        if let Stage::Draining(_) = self.departure {
            let deadline_ms = self.random.placement.within(0, 2_000);
            self.drain_node(NodeId::Runner, deadline_ms);
        }
        let is_sweeping = is_up && matches!(self.departure, Stage::Sweeping(_));
        self.after(if is_sweeping { departure.step_ms * MS } else { CHECK_NS }, Event::DepartureContinued);
        Ok(())
    }

    fn plan_departure(&self, way: Way, mut layout: Layout) -> Result<Stage, Violation> {
        let runner = &self.nodes.runner;
        let mut splitter = Splitter::recover(0, runner.config.tenants.clone(), &runner.store.committed())
            .map_err(of_runner)?;
        if let Some(child) = splitter.due(&layout, |_| runner.machine().not_ready().is_empty()) {
            return Ok(Stage::Draining(Some(child)));
        }

        let request: Option<Request> = match way {
            Way::Erasure(_) => return Ok(Stage::Draining(None)),
            Way::Move(number) => layout.separate(&tenant(number)).ok(),
            Way::Halving => splitter.next(&layout, 2).and_then(|step| match step {
                SplitStep::Request(request) => Some(request),
                SplitStep::End => None,
            }),
        };
        if let Some(request) = request {
            let child = Partition {
                journal: runner.config.store_id.clone(),
                origin: request.origin(),
                is_purged: false,
            };
            layout.0.insert(request.child, child);
        }
        Ok(Stage::Planned(layout))
    }

    /// Called before the machine of the runner is recovered.
    pub(super) fn prepare_departure(&mut self) -> Result<(), Violation> {
        let Some(departure) = self.plan.departure else { return Ok(()) };
        if let Stage::Draining(child) = &self.departure
            && self.broker.is_up()
        {
            self.depart(departure, child.clone())?;
        }
        if !matches!(self.departure, Stage::Sweeping(_)) {
            return Ok(());
        }

        let runner = &self.nodes.runner;
        let sweep = Sweep::of(&runner.config.erased, &runner.store.committed()).map_err(of_runner)?;
        let mut sweep = sweep.expect("the last step has not been made");
        while self.sweep_once(&mut sweep, false)? {}
        self.departure = Stage::Sweeping(Some(sweep.beside().with_faults(self.plan.injected)));
        Ok(())
    }

    fn depart(&mut self, departure: Departure, child: Option<Child>) -> Result<(), Violation> {
        self.note(|| format!("{departure:?}"));
        let action = if child.is_some() { "split" } else { "erasure" };
        self.oracles.operations.meet_all(action, &self.nodes.runner.store.committed());

        if let Some(child) = child {
            self.split(child, departure.follows_child)?;
        }
        let config = &mut self.nodes.runner.config;
        if let Way::Erasure(number) = departure.way {
            config.erased = [ErasureId::of(&tenant(number))].into_iter().collect();
        }

        let all = (0..self.plan.tenants).map(tenant);
        let gone = all.filter(|tenant| config.erased.has(tenant) || !config.tenants.has(tenant));
        self.oracles.logs.departed = BTreeSet::from_iter(gone);
        self.departure = Stage::Sweeping(None);
        Ok(())
    }

    fn split(&mut self, child: Child, follows_child: bool) -> Result<(), Violation> {
        let child = if follows_child { Child { partition: 0, ..child } } else { child };
        let divided = divide(0, &child, &self.rows_of(NodeId::Runner)).map_err(of_runner)?;
        let (mut batch, split) = divided.expect("nothing prevents the split");

        if follows_child {
            split.stage_child(&mut batch);
            self.delete_consumers_of_runner()?;
        }
        self.commit_beside_turns(&batch)?;
        self.nodes.runner.config.tenants =
            Share::read(&self.rows_of(NodeId::Runner)).map_err(of_runner)?.tenants;
        Ok(())
    }

    /// Commits a step of the sweep. Returns whether there are more in its stage.
    fn sweep_once(&mut self, sweep: &mut Sweep, is_last_stage: bool) -> Result<bool, Violation> {
        let now: Wall = self.hosts[NodeId::Runner].clock.now(self.now_ns).wall;
        let mut batch = WriteBatch::default();
        let has_more = sweep.step(now, &self.rows_of(NodeId::Runner), &mut batch).map_err(of_runner)?;
        if is_last_stage && !has_more {
            sweep.finish(&mut batch);
        }

        let staying =
            (0..self.plan.tenants).map(tenant).filter(|tenant| !self.oracles.logs.departed.contains(tenant));
        self.as_violation(departed::lost_row(&batch, &BTreeSet::from_iter(staying)))?;
        self.commit_beside_turns(&batch)?;
        Ok(has_more)
    }

    /// The oracles of turns do not see such a commit.
    fn commit_beside_turns(&mut self, batch: &WriteBatch) -> Result<(), Violation> {
        let store = &mut self.nodes.runner.store;
        let mut txn = store.begin().map_err(of_runner)?;
        txn.apply(batch).and_then(|()| txn.commit()).map_err(of_runner)?;

        let changes = store.take_changes();
        self.append_to_journal(NodeId::Runner, &changes);
        Ok(())
    }

    /// Checks INV-ERS-1 or INV-SPLIT-1: the runner has no row of a tenant that has left.
    pub(super) fn check_departed(&self) -> Result<(), Violation> {
        self.as_violation(departed::remaining_row(&self.rows_of(NodeId::Runner), &self.oracles.logs.departed))
    }

    fn as_violation(&self, detail: Option<String>) -> Result<(), Violation> {
        let violation = self.plan.departure.zip(detail);
        violation.map_or(Ok(()), |(departure, detail)| Err(Violation::new(departure.invariant(), detail)))
    }
}
