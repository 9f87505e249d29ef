//! `auto_migrate`: open instances change to the current definition without an operator.
//!
//! An instance is migrated before its next message. A scan after each recovery takes the others, because `migrate` may give them
//! timers. An instance that cannot be migrated keeps its definition, and is tried again at later messages. The instances of a
//! `retention` that is removed are killed in the same way.
//!
//! A rebuilt instance repeats the migration of a version before it applies its first message of that version.
//!
//! Not persisted: the place of the scan, and the refusals.

use super::{Cx, Input, Runner};
use crate::pass::Pass;
use crate::saga::queries::{self, InstanceFilter, Order};
use crate::saga::{DueMigrations, Incoming, Instance, InstanceKey, Operation, Sagas, Verb, keys};
use cloudlysis_machine::operator::{Reason, response_of};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{CollectTree, Mono, Now, ReadTxn, Result};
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
    /// The scan has left out an instance, because old signals or results were still unread.
    pub(super) awaits_old_input: bool,
}

impl Migrations {
    pub(super) fn of(Sagas { definitions, .. }: &Sagas, may_rebuild: bool) -> Self {
        let with_past_migrations = definitions
            .in_use()
            .filter(|def| may_rebuild && def.auto_migrate && !definitions.is_current(def));
        let sagas: BTreeSet<Name> =
            definitions.to_migrate().chain(with_past_migrations).map(|def| def.name.clone()).collect_tree();
        Self { to_scan: sagas.clone(), pass: Pass::new(!sagas.is_empty()), sagas, ..Self::default() }
    }

    /// Begins the scan again, for the instances that have waited for a recovery.
    pub(super) fn scan_again(&mut self) {
        self.awaits_old_input = false;
        self.to_scan.clone_from(&self.sagas);
        self.pass = Pass::new(!self.sagas.is_empty());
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

        let key = incoming.instance_key();
        let is_waiting = self.migrations.waiting.contains_key(&key);
        if !(is_waiting || self.migrate_before(now, &incoming, cx)?) {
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

    /// Migrates the instance of a message that has just arrived. A rebuilt one only does so if it applies the message at once.
    fn migrate_before(&mut self, now: Now, incoming: &Incoming, cx: &mut Cx<'_>) -> Result<bool> {
        let Some(instance) = open_instance(incoming.subject(), cx.txn())? else { return Ok(false) };
        if instance.rebuild.is_some()
            && self.sagas.must_wait(now, &incoming.instance_key(), &instance, incoming, cx.txn())?
        {
            return Ok(false);
        }
        self.auto_migrate(now, (incoming.subject(), &instance), Some(incoming), cx)
    }

    /// Migrates a rebuilt instance before the next message in its inbox. Returns whether it has changed.
    pub(super) fn migrate_before_inbox(&mut self, now: Now, row: &[u8], cx: &mut Cx<'_>) -> Result<bool> {
        if self.migrations.sagas.is_empty() || self.sagas.past.before.is_none() {
            return Ok(false);
        }
        let Some(next) = self.sagas.next_of_rebuilt(row, cx.txn())? else { return Ok(false) };
        let Some(instance) = open_instance(next.subject(), cx.txn())? else { return Ok(false) };
        self.auto_migrate(now, (next.subject(), &instance), Some(&next), cx)
    }

    /// The scan leaves out an instance that has old messages to apply, so it is tried again after each of them.
    pub(super) fn migrate_after(&self, message: &Incoming, cx: &mut Cx<'_>) {
        let (tenant, saga, correlation) = message.subject();
        let past = &self.sagas.past;
        if past.is_recovering && !past.reads_past_events() && self.migrations.sagas.contains(saga) {
            cx.then(Input::MigrationDue(Box::new((tenant.clone(), saga.clone(), correlation.clone()))));
        }
    }

    pub(super) fn on_migration_due(&mut self, now: Now, key: InstanceKey<'_>, cx: &mut Cx<'_>) -> Result<()> {
        let Some(instance) = open_instance(key, cx.txn())? else { return Ok(()) };
        if instance.rebuild.is_some() && self.sagas.past.is_recovering && !self.has_read_all_old_input(now) {
            self.migrations.awaits_old_input = true;
            return Ok(());
        }
        self.auto_migrate(now, (key, &instance), None, cx).map(drop)
    }

    /// Makes the migrations that come before a message. Returns whether the instance has changed.
    fn auto_migrate(
        &mut self,
        now: Now,
        ((tenant, saga, correlation), instance): (InstanceKey<'_>, &Instance),
        message: Option<&Incoming>,
        cx: &mut Cx<'_>,
    ) -> Result<bool> {
        let until = match self.sagas.due_migrations(instance, message) {
            DueMigrations::None => return Ok(false),
            DueMigrations::UpTo(version) => Some(version),
            DueMigrations::All => None,
        };
        let Some(verb) = self.due_migration(saga, instance, until) else { return Ok(false) };
        let row = keys::saga(tenant, saga, correlation);
        if !self.config.tenants.has(tenant) || !self.migrations.is_tried(&row) {
            return Ok(false);
        }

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

    fn due_migration(&self, saga: &Name, instance: &Instance, until: Option<u32>) -> Option<Verb> {
        let definitions = &self.sagas.definitions;
        let own = definitions.get(instance)?;

        let missed = definitions.missed_migrations(saga, instance, until);
        let is_past = |version: u32| self.sagas.past_deployment(version).is_some();
        if missed.iter().any(|(version, target)| is_past(*version) || !definitions.is_current(target)) {
            return Some(Verb::RepeatMigrations { until });
        }

        let reason = |text| Reason::parse(text).expect("a reason");
        let is_reached =
            definitions.of_version(until).get(saga).is_some_and(|def| definitions.is_current(def));
        match definitions.current(saga) {
            Some(current) => (current.auto_migrate && is_reached && !definitions.is_current(own))
                .then(|| Verb::Migrate { reason: reason("auto_migrate"), force: false }),
            None => (own.pin.keep_ms.is_some() && !self.streams.reads_past_events())
                .then(|| Verb::Kill { reason: reason("the retention is removed") }),
        }
    }
}

fn open_instance(
    (tenant, saga, correlation): InstanceKey<'_>,
    txn: &dyn ReadTxn,
) -> Result<Option<Instance>> {
    Ok(queries::row(txn, tenant, saga, correlation)?.filter(|instance| !instance.status.is_final()))
}
