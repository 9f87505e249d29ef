//! Steps that read a row of a view. As in the adapter of the runner, a read waits until the view has reached the last event that
//! the runner knows.

use super::event::{Caller, Event};
use super::{MS, World};
use crate::generated::Feature;
use crate::generated::manifests::TOTALS;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::aggregate::Reply;
use cloudlysis_core::outbox::{Body, Row};
use cloudlysis_core::query::{Position, PositionStatus, View};
use cloudlysis_core::wire::envelope::Command;
use cloudlysis_core::{Halt, ReadTxn, Table};
use std::collections::BTreeSet;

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

        // A projection node asks the broker whether its view lacks any event up to that one.
        let kinds = Vec::from_iter(self.editions.sources_of(&command.aggregate));
        let known = known.map(|(seq, stream)| Position {
            seq: self.oracles.logs.last_event_up_to(seq, &kinds),
            stream,
            aggregate: None,
        });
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

        // No saga gets the reply for an earlier process. Its successor may have rebuilt the instance, which then knows more events.
        let is_for_earlier_process =
            matches!(caller, Caller::Runner { life, .. } if life != self.hosts[NodeId::Runner].deaths);
        if !is_for_earlier_process && !matches!(reply, Reply::Unreadable { .. }) {
            self.oracles.on_row_read(&read.command, &rows)?;
        }
        self.after(delay, Event::Replied { caller, reply: Some(Box::new(reply)) });
        Ok(())
    }

    /// `None` while the view is behind.
    fn row_for(&self, read: &RowRead, rows: &dyn ReadTxn) -> Result<Option<Reply>, Halt> {
        let Command { tenant, aggregate: name, .. } = &*read.command;
        let Some(view) = View::open(rows, tenant, name)? else { return Ok(None) };
        if let Some(known) = &read.known
            && view.has_reached(rows, known)? != PositionStatus::Yes
        {
            return Ok(None);
        }

        let now = self.hosts[NodeId::Projection].clock.now(self.now_ns).wall;
        let view = View { faults: self.plan.injected, ..view };
        cloudlysis_io_sim::reads::read_row(
            rows,
            &view,
            &self.nodes.projection.config.definitions[name],
            // All editions of a generated view have the same fields.
            &Vec::new,
            &read.command,
            now,
        )
        .map(Some)
    }

    /// Whether a generated view has dead letters.
    pub(super) fn has_view_errors(&self) -> bool {
        self.plan.shape.has(Feature::ViewErrors)
            && Table::DeadLetterKey.has_any(&self.rows_of(NodeId::Projection), b"") == Ok(true)
    }

    /// Whether each lane of the outbox begins with a read of the view that fails.
    pub(super) fn is_only_waiting_for_views(&self) -> bool {
        let rows = self.rows_of(NodeId::Runner);
        let entries = Table::Outbox.rows(&rows, b"").flatten().filter_map(|(_, row)| Row::decode(&row).ok());

        let mut lanes = BTreeSet::new();
        let mut heads = entries.filter(|row| lanes.insert(row.entry.lane()));
        heads.all(|head| matches!(&head.entry.body, Body::Command(read) if read.aggregate.as_str() == TOTALS))
    }
}
