//! For operators: which calls wait for a circuit breaker, and which wait for new credentials. No decision reads this.
//!
//! Limit: only effects in memory are known to wait for a circuit breaker. They are at most half of `tracked_max`.

use super::upstreams::UpstreamId;
use super::{Effects, LedgerRow, Phase, State};
use cloudlysis_machine::wire::id::{CommandId, TenantId};
use cloudlysis_manifest::manifest::UNAUTHORIZED_STATUSES;
use std::collections::BTreeMap;

/// The effects that wait for a circuit breaker, each with the name of its upstream.
pub type HeldCalls = BTreeMap<(TenantId, CommandId), String>;

impl Effects {
    #[must_use]
    pub fn held_calls(&self) -> HeldCalls {
        if self.waiting_for_upstream() == 0 {
            return HeldCalls::new();
        }

        let held = self.tracked.values().filter(|tracked| matches!(tracked.state, State::AwaitingUpstream));
        held.filter_map(|tracked| {
            let UpstreamId::Service(name) = &tracked.gates.as_ref()?.service else { return None };
            Some(((tracked.tenant.clone(), tracked.command_id.clone()), name.to_string()))
        })
        .collect()
    }
}

impl LedgerRow {
    /// Whether it is still retried, and the service did not accept the credentials of its last attempt.
    #[must_use]
    pub fn is_unauthorized(&self) -> bool {
        // The row has the status only in the text for operators: `status 401`, or `status 401: BODY`.
        let answer = self.last.as_deref().and_then(|last| last.strip_prefix("status "));
        let status = answer.and_then(|answer| answer.split(':').next()?.parse::<u16>().ok());

        let is_retried = matches!(self.phase, Phase::Open | Phase::Started { .. });
        is_retried && status.is_some_and(|status| UNAUTHORIZED_STATUSES.contains(&status))
    }
}
