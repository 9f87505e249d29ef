//! Checks sagas that compensate: their state shows that they still apply events.
//!
//! The checkout saga of these worlds stores in its state that its order was cancelled (see `app`). The shop itself cancels
//! orders that it rejects, so this event often arrives while the checkout is already compensating.

use super::logs::{Logs, subject_of};
use super::rows::{broken, unreadable};
use super::{Turn, Violation};
use cloudlysis_core::aggregate::AggregateKey;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::{Instance, Owned, Status, keys};
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::{Halt, ReadTxn, Table};
use cloudlysis_io_sim::store::Change;
use serde_json::Value;

/// Checks INV-SAGA-12: if a checkout has applied the cancellation of its order while compensating, its state shows it.
pub(super) fn on_changes(turn: &Turn<'_>, changes: &[Change], logs: &Logs) -> Result<(), Violation> {
    for change in changes.iter().filter(|change| change.table == Table::Saga) {
        let Some((tenant, saga, order)) = keys::parse_saga(&change.key) else { continue };
        if saga.as_str() != "checkout" {
            continue;
        }
        let row = change.after.as_deref();
        let Some(instance) = row.map(Instance::decode).transpose().map_err(|halt| unreadable(&halt))? else {
            continue;
        };
        if !matches!(instance.status, Status::Compensating { .. })
            || instance.state["cancelled"] == Value::Bool(true)
        {
            continue;
        }

        // The state does not show a cancellation. That is wrong if there is such an event, and the instance has applied it.
        let kind = Name::parse("order").expect("a name");
        let key = AggregateKey { tenant: tenant.clone(), kind, id: order.clone() };
        let timeline = logs.timeline(&subject_of(&key));
        let cancelled = timeline
            .and_then(|timeline| timeline.points.iter().find(|point| point.state["status"] == "cancelled"));
        let Some(version) = cancelled.map(|point| point.version) else { continue };

        let cause = format!("event/order/{}/{version}", order.token());
        let row = Owned::Causes.key_for(&keys::saga(&tenant, &saga, &order), &cause);
        let applied = turn.rows.get(Table::SagaCause, &row);
        if applied.map_err(|error| Violation::of_halt(turn.node, &Halt::Store(error)))?.is_some() {
            let detail = format!("applied {cause} while it undid, and its state is {}", instance.state);
            return Err(broken(invariants::SAGA_12, turn, change, &detail));
        }
    }
    Ok(())
}
