//! Carries out the steps of a script.
//!
//! This module draws no random numbers, so that scripted steps do not change the rest of the run. A step is skipped if its
//! process is down.

use super::event::Event;
use super::{MS, World};
use crate::action::Action;
use crate::node_id::NodeId;
use crate::oracles::Violation;

impl World {
    pub(super) fn begin_script(&mut self) {
        for (at_ms, action) in self.plan.actions.clone() {
            self.after(at_ms * MS, Event::Scripted(action));
        }
    }

    pub(super) fn on_scripted(&mut self, action: Action) -> Result<(), Violation> {
        let is_up = |id: NodeId| self.node_ids().contains(&id) && self.is_up(id);
        match action {
            Action::Dies(id) if is_up(id) => return self.kill_between_turns(id),
            Action::DiesAt(id, at) if is_up(id) => drop(self.scripted_fates.insert(id, at.fate())),
            Action::Drains(id, deadline_ms) if is_up(id) => self.drain_node(id, deadline_ms),
            Action::LosesConnection(id) if is_up(id) => self.disconnect_node(id),
            Action::Clock(id, by_ms) if is_up(id) => self.jump_clock(id, by_ms),
            Action::BrokerDies if self.broker.engine().is_some() => self.crash_broker(),
            Action::Dies(_)
            | Action::DiesAt(..)
            | Action::Drains(..)
            | Action::LosesConnection(_)
            | Action::Clock(..)
            | Action::BrokerDies => self.note(|| format!("{action}: passed over, it is down")),
        }
        Ok(())
    }
}
