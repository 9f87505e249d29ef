//! Steps that read a row of a view. As in the adapter of the runner, a read waits until the view has reached the last event that
//! the runner knows.

use super::event::{Caller, Event};
use super::{MS, World};
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::aggregate::Reply;
use cloudlysis_core::program::contract::Refusal;
use cloudlysis_core::query::{Position, PositionStatus, View};
use cloudlysis_core::wire::envelope::{Command, NOT_FOUND};
use cloudlysis_core::{Halt, ReadTxn};

/// The time between two attempts of a read that waits.
const ATTEMPT_NS: u64 = 40 * MS;

/// A read on its way to the projection node.
#[derive(Clone, Debug)]
pub struct RowRead {
    caller: Caller,
    command: Box<Command>,
    known: Option<Position>,
    until_ns: u64,
}

impl World {
    pub(super) fn request_row(&mut self, caller: Caller, command: Box<Command>) {
        let known = self.nodes.runner.machine().last_known_event();
        let known = known.map(|(seq, stream)| Position { seq, stream, aggregate: None });
        let timeout_ns = self.submit_timeout_ms() * MS;
        self.after(timeout_ns, Event::SubmitTimedOut(caller));

        let read = RowRead { caller, command, known, until_ns: self.now_ns + timeout_ns };
        let delay = self.rpc_delay(caller);
        self.after(delay, Event::RowRequested(Box::new(read)));
    }

    pub(super) fn on_row_requested(&mut self, read: Box<RowRead>) -> Result<(), Violation> {
        let caller = read.caller;
        let delay = self.rpc_delay(caller);
        if !self.is_up(NodeId::Projection) || self.now_ns > read.until_ns {
            self.after(delay, Event::Replied { caller, reply: None });
            return Ok(());
        }

        let rows = self.nodes.projection.store.committed();
        let reply =
            self.row_for(&read, &rows).map_err(|halt| Violation::of_halt(NodeId::Projection, &halt))?;
        let Some(reply) = reply else {
            self.after(ATTEMPT_NS, Event::RowRequested(read));
            return Ok(());
        };

        self.oracles.on_row_read(&read.command, &rows)?;
        self.after(delay, Event::Replied { caller, reply: Some(Box::new(reply)) });
        Ok(())
    }

    /// `None` while the view is behind.
    fn row_for(&self, read: &RowRead, rows: &dyn ReadTxn) -> Result<Option<Reply>, Halt> {
        let Command { tenant, aggregate: name, id, command_id, .. } = &*read.command;
        let Some(view) = View::open(rows, tenant, name)? else { return Ok(None) };
        if let Some(known) = &read.known
            && view.has_reached(rows, known)? != PositionStatus::Yes
        {
            return Ok(None);
        }

        let now = self.hosts[NodeId::Projection].clock.now(self.now_ns).wall;
        Ok(Some(match view.row(rows, id, now)? {
            Some(row) => Reply::Accepted {
                command_id: command_id.clone(),
                seq: row.seq,
                version: 0,
                duplicate: false,
                reply: Some(row.value),
            },
            None => Reply::Refused(Refusal::new(NOT_FOUND, "the view has no such row")),
        }))
    }
}
