//! `auto_migrate`: open instances change to the current definition without an operator.
//!
//! An instance is migrated before its next message. A scan after each recovery takes the others, because `migrate` may give them
//! timers. An instance that cannot be migrated keeps its definition, and is tried again at later messages. The instances of a
//! `retention` that is removed are killed in the same way.
//!
//! Not persisted: the place of the scan, and the refusals.

use super::{Cx, Input, Runner};
use crate::pass::Pass;
use crate::saga::queries::{self, InstanceFilter, Order};
use crate::saga::{Incoming, InstanceKey, Operation, Sagas, Verb, keys};
use cloudlysis_machine::operator::{Reason, response_of};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{CollectTree, Mono, Now, Result};
use std::collections::{BTreeMap, BTreeSet};

/// The instances that the scan migrates in one turn.
const PAGE: usize = 64;
/// Each try replays the history. So after this number of refusals, only each doubling of the messages causes another try.
const TRIES_IN_A_ROW: u32 = 16;
/// The most instances whose refusals are counted.
const REFUSED_MAX: usize = 100_000;

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Migrations {
    /// The sagas that had instances to migrate at the recovery.
    sagas: BTreeSet<Name>,
    /// Those whose scan has not ended. The pass is at the first of them.
    to_scan: BTreeSet<Name>,
    pass: Pass,
    /// By the key of an instance, how many of its messages wait for a later step of this turn.
    waiting: BTreeMap<Vec<u8>, usize>,
    /// By the key of an instance, its messages since the first refusal.
    refused: BTreeMap<Vec<u8>, u32>,
}

impl Migrations {
    pub(super) fn of(sagas: &Sagas) -> Self {
        let sagas: BTreeSet<Name> = sagas.definitions.to_migrate().map(|def| def.name.clone()).collect_tree();
        Self { to_scan: sagas.clone(), pass: Pass::new(!sagas.is_empty()), sagas, ..Self::default() }
    }

    /// Counts a message of an instance, and returns whether its migration is tried now.
    fn is_tried(&mut self, key: &[u8]) -> bool {
        let Some(messages) = self.refused.get_mut(key) else { return true };
        *messages = messages.saturating_add(1);
        *messages < TRIES_IN_A_ROW || messages.is_power_of_two()
    }

    fn on_refused(&mut self, key: Vec<u8>) {
        if self.refused.len() >= REFUSED_MAX {
            self.refused.pop_first();
        }
        self.refused.entry(key).or_default();
    }

    pub(super) fn delays_messages(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) const fn deadline(&self) -> Option<Mono> {
        self.pass.deadline()
    }
}

impl Runner {
    /// Migrates the instance of a message first, if that is due. A step does not see its own writes, so the message then waits
    /// for a later step, and all others for that instance wait behind it.
    pub(super) fn migrate_and_receive(
        &mut self,
        now: Now,
        incoming: Incoming,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let (_, saga, _) = incoming.subject();
        if !self.migrations.sagas.contains(saga) {
            return self.on_received(now, &incoming, cx);
        }

        // In a recovery, an instance keeps its definition until the first event that was stored under the current one.
        let definitions = &self.sagas.definitions;
        let is_of_current = |version| {
            definitions.of_version(version).get(saga).is_some_and(|saga| definitions.is_current(saga))
        };
        let is_due = !self.streams.reads_past_events()
            || incoming
                .happened()
                .is_some_and(|event| event.stream_seq.is_some() && is_of_current(event.app_version));

        let key = incoming.instance_key();
        let is_waiting = self.migrations.waiting.contains_key(&key);
        if !(is_waiting || (is_due && self.auto_migrate(now, incoming.subject(), cx)?)) {
            return self.on_received(now, &incoming, cx);
        }

        *self.migrations.waiting.entry(key).or_default() += 1;
        cx.then(Input::ReceivedAfterMigration(incoming));
        Ok(())
    }

    pub(super) fn on_received_after_migration(
        &mut self,
        now: Now,
        incoming: &Incoming,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let key = incoming.instance_key();
        let others = self.migrations.waiting.remove(&key).filter(|count| *count > 1);
        self.migrations.waiting.extend(others.map(|count| (key, count - 1)));

        self.on_received(now, incoming, cx)
    }

    /// Requests the migration of the next page of instances.
    pub(super) fn continue_migrations(&mut self, now: Now, cx: &mut Cx<'_>) -> Result<()> {
        let Migrations { to_scan, pass, .. } = &mut self.migrations;
        let Some(saga) = to_scan.first().filter(|_| pass.take_step(now)) else { return Ok(()) };
        let which = InstanceFilter {
            saga: Some(saga.clone()),
            open: true,
            order: Some(Order::Id),
            ..InstanceFilter::default()
        };
        let page = queries::list(cx.txn(), &self.config.natives, &which, &pass.cursor, PAGE)?;

        pass.cursor = page.next.unwrap_or_default();
        if !pass.has_more() {
            to_scan.pop_first();
        }
        if !to_scan.is_empty() {
            pass.schedule(now.mono);
        }

        for listed in page.instances {
            cx.then(Input::MigrationDue(Box::new((listed.tenant_id, listed.saga, listed.correlation))));
        }
        Ok(())
    }

    /// Returns whether the instance was migrated now.
    pub(super) fn auto_migrate(&mut self, now: Now, key: InstanceKey<'_>, cx: &mut Cx<'_>) -> Result<bool> {
        let (tenant, saga, correlation) = key;
        let definitions = &self.sagas.definitions;
        let instance =
            queries::row(cx.txn(), tenant, saga, correlation)?.filter(|instance| !instance.status.is_final());
        let is_earlier = instance.is_some_and(|instance| {
            definitions.get(&instance).is_some_and(|own| !definitions.is_current(own))
        });

        let row = keys::saga(tenant, saga, correlation);
        if !is_earlier || !self.config.tenants.has(tenant) || !self.migrations.is_tried(&row) {
            return Ok(false);
        }

        let reason = |text| Reason::parse(text).expect("a reason");
        let verb = match definitions.current(saga) {
            Some(_) => Verb::Migrate { reason: reason("auto_migrate"), force: false },
            None => Verb::Kill { reason: reason("the retention is removed") },
        };
        let operation =
            Operation { tenant: tenant.clone(), saga: saga.clone(), correlation: correlation.clone(), verb };
        let Ok(result) = response_of(self.sagas.operate(now, &operation, cx))? else {
            self.migrations.on_refused(row);
            return Ok(false);
        };

        self.migrations.refused.remove(&row);
        self.on_requested(now, result.asked, cx);
        Ok(result.operated.changed)
    }
}
