//! Checks that old payloads are converted. Deposits of the bank are stored without a currency, and their `upcast` adds it.

use super::rows::broken;
use super::{Turn, Violation};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::envelope::Event;
use cloudlysis_io_sim::store::Change;
use serde_json::{Value, json};

/// The payload of an event in its present form.
pub(super) fn converted(event: &Event) -> Value {
    let mut payload = event.payload.clone();
    if event.kind.as_str() == "deposited" {
        payload["currency"] = json!("EUR");
    }
    payload
}

/// Checks INV-AGG-9: no account has applied a deposit without a currency.
pub(super) fn check(turn: &Turn<'_>, change: &Change, state: &Value) -> Result<(), Violation> {
    if state["currency"] == "missing" {
        return Err(broken(invariants::AGG_9, turn, change, "a deposit was applied without its currency"));
    }
    Ok(())
}
