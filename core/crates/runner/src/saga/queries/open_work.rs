//! The work of a partition that has begun, as far as a change of the application concerns it.
//!
//! Reads committed rows only, so it can run while the machine runs.
//!
//! Limit: a migration is tried for [`TRIED_MAX`] instances of each saga.

use super::totals::for_each_total;
use super::{InstanceFilter, Order, list, row};
use crate::saga::definitions::{text, types_key, user_count};
use crate::saga::transition::Transition;
use crate::saga::{Instance, InstanceKey, Settings, migration_obstacle};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters, KeyFilter, Subject};
use cloudlysis_delivery::effect::{self, LedgerRow, Phase};
use cloudlysis_delivery::outbox;
use cloudlysis_machine::wire::envelope::JobCancellation;
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use cloudlysis_machine::{Now, ReadTxn, Result, Table};
use cloudlysis_manifest::manifest::{App, EffectDef, SagaDef};
use cloudlysis_manifest::program::{GAS_MAX_DEFAULT, Gas};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const TRIED_MAX: usize = 1_000;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OpenWork {
    /// The definitions of open instances, by hash.
    pub definitions: BTreeMap<String, OpenDefinition>,
    /// The effects that are not settled, also those that wait behind a command.
    pub effects: BTreeMap<Name, OpenEffects>,
    /// By saga, the instances that may hold events: in a pause, as dead letters, or in the inbox before a migration.
    #[serde(default)]
    pub holding: BTreeMap<Name, u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OpenDefinition {
    pub canonical: String,
    pub types: Option<String>,
    pub instances: u64,
    /// For how many of them a migration was tried.
    pub tried: u64,
    /// How many of those cannot be migrated.
    pub refused: u64,
    /// Why they cannot, with one line for each [kind](kind_of_refusal).
    pub refusal: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OpenEffects {
    pub all: u64,
    /// The jobs, and the calls that may have been carried out. They keep their definition.
    pub pinned: u64,
    /// The other calls whose request the next definition cannot build from their payload.
    pub unfit: u64,
    /// The other calls whose payload lacks an optional field of the next definition.
    #[serde(default)]
    pub with_default: u64,
}

impl OpenWork {
    /// Reads only the definitions that have instances.
    pub fn definitions_in(txn: &dyn ReadTxn) -> Result<Self> {
        let mut work = Self::default();
        for row in Table::SagaDefinition.rows(txn, b"") {
            let (key, canonical) = row?;
            let hash = text(&key)?;
            let definition = OpenDefinition {
                canonical: text(&canonical)?.to_owned(),
                types: txn.get(Table::Meta, &types_key(hash))?.map(text).transpose()?.map(str::to_owned),
                instances: user_count(txn.get(Table::SagaPinned, &key)?),
                ..OpenDefinition::default()
            };
            work.definitions.insert(hash.to_owned(), definition);
        }
        Ok(work)
    }

    /// Reads the work of a partition. With `next`, it tries the migrations of its sagas with `auto_migrate`.
    pub fn read(txn: &dyn ReadTxn, next: Option<&App>, now: Now) -> Result<Self> {
        let mut work = Self::definitions_in(txn)?;
        let Some(next) = next else { return Ok(work) };

        effect::queries::for_each_unsettled(txn, &mut |row| work.count_effect(row, next))?;
        outbox::for_each_entry(txn, &mut |entry| {
            if let Some(command) = entry.body.effect_command()
                && !JobCancellation::has_id(&command.command_id)
            {
                work.count_effect(LedgerRow::requested(&command, now.wall), next);
            }
        })?;

        work.count_holding(txn)?;
        for current in next.sagas.values().filter(|saga| saga.auto_migrate) {
            work.try_migrations(txn, next, current, now)?;
        }
        Ok(work)
    }

    fn count_effect(&mut self, row: LedgerRow, next: &App) {
        let is_pinned = row.ambiguous > 0 || row.job.is_some() || matches!(row.phase, Phase::Started { .. });
        let next = next.effects.get(&row.effect).filter(|_| !is_pinned);

        let open = OpenEffects {
            all: 1,
            pinned: is_pinned.into(),
            unfit: next.is_some_and(|def| !can_request(def, &row)).into(),
            with_default: next
                .zip(row.call.as_ref())
                .is_some_and(|(def, call)| def.uses_default_for(&call.payload))
                .into(),
        };
        self.effects.entry(row.effect).or_default().add(open);
    }

    fn count_holding(&mut self, txn: &dyn ReadTxn) -> Result<()> {
        for_each_total(txn, None, |key, count| {
            if key.group.paused {
                *self.holding.entry(key.saga).or_default() += count;
            }
        })?;

        let mut after = Some(String::new());
        while let Some(cursor) = after {
            let page = DeadLetters::list(txn, &KeyFilter::default(), &cursor, TRIED_MAX)?;
            after = page.next;
            for subject in
                page.items.iter().filter_map(|blocked| DeadLetterKey::parse(&blocked.key)?.subject())
            {
                if let Subject::Instance { saga, .. } | Subject::Events { saga, .. } = subject {
                    *self.holding.entry(saga).or_default() += 1;
                }
            }
        }
        Ok(())
    }

    fn try_migrations(&mut self, txn: &dyn ReadTxn, next: &App, current: &SagaDef, now: Now) -> Result<()> {
        let mut earlier = BTreeMap::new();
        for (hash, open) in self.definitions.iter().filter(|(hash, _)| **hash != current.hash) {
            let compiled = SagaDef::of_canonical(&open.canonical, open.types.as_deref(), &next.natives);
            earlier
                .extend(compiled.ok().filter(|def| def.name == current.name).map(|def| (hash.clone(), def)));
        }

        let saga = Some(current.name.clone());
        let which = InstanceFilter { saga, open: true, order: Some(Order::Id), ..InstanceFilter::default() };
        let mut left = TRIED_MAX;
        let mut from = (!earlier.is_empty()).then(Vec::new);
        while let Some(cursor) = from.filter(|_| left > 0) {
            let page = list(txn, &next.natives, &which, &cursor, left)?;
            from = page.next;
            left -= page.instances.len();

            for listed in page.instances {
                let Some(instance) = row(txn, &listed.tenant_id, &listed.saga, &listed.correlation)? else {
                    continue;
                };
                let hash = &instance.definition;
                let Some((own, open)) = earlier.get(hash).zip(self.definitions.get_mut(hash)) else {
                    continue;
                };

                if instance.paused.is_none() && !instance.inbox.is_empty() {
                    *self.holding.entry(listed.saga.clone()).or_default() += 1;
                }

                let key = (&listed.tenant_id, &listed.saga, &listed.correlation);
                let refusal = why_not_migrated(txn, key, instance, (own, current), now)?;
                open.tried += 1;
                open.refused += u64::from(refusal.is_some());
                open.refusal = merge_refusals(open.refusal.take(), refusal.map(|why| why.replace('\n', " ")));
            }
        }
        Ok(())
    }

    /// Adds the work of another partition.
    pub fn add(&mut self, other: Self) {
        for (hash, other) in other.definitions {
            let own = self.definitions.remove(&hash).unwrap_or_default();
            let sum = OpenDefinition {
                instances: own.instances + other.instances,
                tried: own.tried + other.tried,
                refused: own.refused + other.refused,
                refusal: merge_refusals(own.refusal, other.refusal),
                ..other
            };
            self.definitions.insert(hash, sum);
        }
        for (saga, count) in other.holding {
            *self.holding.entry(saga).or_default() += count;
        }
        for (effect, other) in other.effects {
            self.effects.entry(effect).or_default().add(other);
        }
    }
}

impl OpenEffects {
    const fn add(&mut self, other: Self) {
        self.all += other.all;
        self.pinned += other.pinned;
        self.unfit += other.unfit;
        self.with_default += other.with_default;
    }
}

/// The beginning of the refusal of a migration, which has no value of the instance.
#[must_use]
pub fn kind_of_refusal(why: &str) -> &str {
    why.split_once(": ").map_or(why, |(kind, _)| kind)
}

fn merge_refusals(one: Option<String>, other: Option<String>) -> Option<String> {
    let mut lines = Vec::from_iter(one.iter().chain(&other).flat_map(|all| all.lines()));
    lines.sort_unstable();
    lines.dedup_by_key(|why| kind_of_refusal(why));
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Only the payload matters, so the ids are made up.
fn can_request(def: &EffectDef, row: &LedgerRow) -> bool {
    let payload = row.call.as_ref().map(|call| call.payload.clone()).unwrap_or_default();
    let command = row.command(
        &TenantId::parse("tenant").expect("an id"),
        &CommandId::parse("id").expect("an id"),
        payload,
    );
    def.request(&command, &mut Gas::new(GAS_MAX_DEFAULT)).is_ok()
}

/// Tries the migration of an instance from its own to the current definition, and changes nothing.
pub fn why_not_migrated(
    txn: &dyn ReadTxn,
    key: InstanceKey<'_>,
    mut instance: Instance,
    (own, current): (&SagaDef, &SagaDef),
    now: Now,
) -> Result<Option<String>> {
    let (tenant, _, correlation) = key;
    let transition = Transition::new(key, b"", own, "", now, Settings::default());

    let obstacle = migration_obstacle(txn, tenant, correlation, &instance, own, current)?;
    Ok(obstacle.or(transition.prepare_for(current, &mut instance, txn)?.err()))
}
