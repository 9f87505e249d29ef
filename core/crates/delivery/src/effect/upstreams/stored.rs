//! The open circuit breakers of services, in one row of `meta`. So a restart or a takeover does not end their pauses.
//!
//! Those of credentials are not stored: a restart may bring a new secret. After a restart, a first attempt may be a probe at once, unless
//! the service has asked for the pause.

use super::{Upstream, UpstreamId, Upstreams};
use crate::effect::Output;
use crate::effect::circuit::{Circuit, Pause};
use crate::effect::registry::faults;
use crate::effect::responses::RETRY_AFTER_MS_MAX;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::outcome::Token;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_manifest::manifest::EffectDef;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const KEY: &[u8] = b"open_circuits";
const CIRCUITS: TypedTable<Vec<StoredCircuit>> = TypedTable::json(Table::Meta);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct StoredCircuit {
    service: String,
    computed_by: Option<Name>,
    pause: Pause<Wall>,
    /// Since when its calls fail, and how the last one did.
    failing: Option<(Wall, String)>,
}

impl Upstreams {
    /// Reads the row. The pauses begin with [`restore`](Self::restore), which knows the time.
    pub(in crate::effect) fn recover(
        definitions: &BTreeMap<Name, Arc<EffectDef>>,
        faults: InjectedFaults,
        txn: &dyn ReadTxn,
    ) -> Result<Self, Halt> {
        // Injected fault: all circuit breakers are closed after a restart.
        let stored = CIRCUITS.get(txn, KEY)?.filter(|_| !faults.has(faults::EFFECT_FORGETS_WAIT));
        Ok(Self { stored: stored.unwrap_or_default(), ..Self::of(definitions) })
    }

    /// Opens the circuit breakers that were read. It is called before any call starts. `last` is the last call that started.
    pub(in crate::effect) fn restore(&mut self, now: Now, last: Token) {
        for StoredCircuit { service, computed_by, pause, failing } in std::mem::take(&mut self.stored) {
            let id = UpstreamId::Service(service.into());
            let is_computed = computed_by.as_ref().is_some_and(|effect| self.by_effect.contains_key(effect));
            if !(is_computed || self.by_name.contains_key(&id)) || !self.make_room_for(now.mono, &id) {
                self.has_stale_row = true;
                continue;
            }

            // The clock may have been put back.
            let until = now.mono.plus_ms(pause.until.ms_since(now.wall).min(RETRY_AFTER_MS_MAX));
            let upstream = self.by_name.entry(id).or_insert_with(|| Upstream::new(computed_by));
            upstream.circuit =
                Circuit::paused(Pause { until, pauses: pause.pauses, requested: pause.requested }, last);
            upstream.failed_at = now.mono;
            upstream.failing = failing.map(|(since, error)| (since, error.into()));
        }
    }

    /// What the row has of one upstream. It is written when this changes.
    pub(in crate::effect) fn pause_of(&self, id: &UpstreamId) -> Option<Pause<Mono>> {
        self.by_name.get(id)?.circuit.pause()
    }

    pub(in crate::effect) fn store<I>(&self, now: Now, cx: &mut Cx<'_, I, Output>) {
        let stored = |(id, upstream): (&UpstreamId, &Upstream)| {
            let UpstreamId::Service(service) = id else { return None };
            let Pause { until, pauses, requested } = upstream.circuit.pause()?;
            Some(StoredCircuit {
                service: service.to_string(),
                computed_by: upstream.computed_by.clone(),
                pause: Pause { until: now.wall_of_deadline(until), pauses, requested },
                failing: upstream.failing.as_ref().map(|(since, error)| (*since, error.to_string())),
            })
        };

        let open: Vec<StoredCircuit> = self.by_name.iter().filter_map(stored).collect();
        if open.is_empty() { cx.delete(Table::Meta, KEY) } else { CIRCUITS.put(KEY, &open, cx) }
    }
}
