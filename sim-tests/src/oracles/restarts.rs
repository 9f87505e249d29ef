//! Checks the commands of the saga `retake`, which operators restart from its steps. It pays, and then sends or refunds.
//!
//! | check | invariant |
//! |---|---|
//! | it sends only while a payment is not refunded, and refunds each payment at most once | INV-SAGA-28 |
//! | it pays again only after a refund, because no operator accepts a second payment | INV-SAGA-29 |
//! | it is told if the response before its payment has lost its body | INV-EFF-23 |

use super::Violation;
use super::logs::Logs;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::envelope::Command;
use cloudlysis_core::wire::id::{CommandId, TenantId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub(super) struct Restarts {
    /// A command that is repeated under its id counts once.
    sent: BTreeSet<(TenantId, CommandId)>,
    /// The instances with a payment that is not refunded, each with that payment.
    payments: BTreeMap<(TenantId, String), CommandId>,
}

impl Restarts {
    pub(super) fn on_sent(&mut self, command: &Command, logs: &Logs) -> Result<(), Violation> {
        let Command { tenant, command_id, payload, .. } = command;
        let Some(step) = payload["retake"].as_str() else { return Ok(()) };
        if !self.sent.insert((tenant.clone(), command_id.clone())) {
            return Ok(());
        }

        // An erasure removes responses too.
        let is_erased =
            || logs.timelines().any(|timeline| timeline.is_erased && timeline.key.id == command.id);
        if payload["is_body_missing"] == true && !is_erased() {
            return Err(Violation::new(invariants::EFF_23, format!("{command:?} follows an empty response")));
        }

        let instance = (tenant.clone(), payload["by"].to_string());
        let payment = match step {
            "pay" => self.payments.insert(instance, command_id.clone()),
            "refund" => self.payments.remove(&instance),
            _ => self.payments.get(&instance).cloned(),
        };
        match (step, payment) {
            ("pay", Some(earlier)) => {
                Err(Violation::new(invariants::SAGA_29, format!("{command:?} follows the payment {earlier}")))
            }
            ("send" | "refund", None) => {
                Err(Violation::new(invariants::SAGA_28, format!("{command:?} follows a refund")))
            }
            _ => Ok(()),
        }
    }
}
