//! The planned outages of processes, and the troubles of receivers.

use super::event::Event;
use super::{MS, World};
use crate::generated::manifests::{BROKEN_HOST, FAILING_INBOX, INBOXES};
use crate::oracles::Violation;
use crate::outages::Outage;
use cloudlysis_core::effect::Responded;
use cloudlysis_core::manifest::EffectRequest;
use serde_json::json;

impl World {
    pub(super) fn begin_outages(&mut self) {
        for outage in self.plan.outages.clone() {
            self.after(outage.at_ms * MS, Event::OutageStarted(outage));
        }
    }

    /// Kills a node or the broker, and keeps it down.
    pub(super) fn on_outage_started(&mut self, outage: Outage) -> Result<(), Violation> {
        let until_ns = self.now_ns + outage.length_ms * MS;
        if let Some(id) = outage.node {
            return self.keep_down(id, until_ns);
        }

        self.broker_starts_after_ns = until_ns;
        if self.broker.is_up() {
            self.crash_broker();
        }
        Ok(())
    }

    /// The error with which a receiver responds to this request now, if it has a trouble.
    pub(super) fn trouble_of(&self, request: &EffectRequest) -> Option<Responded> {
        let EffectRequest::Http(http) = request else { return None };
        if !http.url.contains(INBOXES) {
            return None;
        }

        let troubles = self.plan.troubles;
        let lasts = |until_ms: u64| self.now_ns < until_ms * MS;
        let is_default_tenant =
            http.headers.iter().any(|(name, value)| name == "x-tenant-id" && value.is_empty());

        let status = if http.url.contains(BROKEN_HOST) && lasts(troubles.host_until_ms) {
            503
        } else if is_default_tenant && lasts(troubles.key_until_ms) {
            401
        } else if http.url.contains(FAILING_INBOX) && lasts(troubles.inbox_until_ms) {
            500
        } else {
            return None;
        };
        Some(Responded::new(status, json!({ "error": "simulated" })))
    }
}
