//! The work of a partition that has begun, as far as a change of the application concerns it.
//!
//! Reads committed rows only, so it can run while the machine runs.
//!
//! Limit: a migration is tried for [`TRIED_MAX`] instances of each saga.

use super::totals::for_each_total;
use super::{InstanceFilter, Order, list, row};
use crate::saga::definitions::{text, types_key, user_count};
use crate::saga::transition::Transition;
use crate::saga::{Instance, InstanceKey, MigrationObstacle, Settings, waiting_pins};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters, KeyFilter, Subject};
use cloudlysis_delivery::effect::{self, LedgerRow, Pins};
use cloudlysis_delivery::outbox;
use cloudlysis_machine::wire::envelope::JobCancellation;
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use cloudlysis_machine::{CollectTree, Now, ReadTxn, Result, Table, Wall};
use cloudlysis_manifest::manifest::{App, EffectDef, Pin, Review, SagaDef};
use cloudlysis_manifest::program::{GAS_MAX_DEFAULT, Gas, Natives};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub const TRIED_MAX: usize = 1_000;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OpenWork {
    /// The definitions that open work needs, by hash.
    pub definitions: BTreeMap<String, OpenDefinition>,
    /// The effects that are not settled, also those that wait behind a command.
    pub effects: BTreeMap<Name, OpenEffects>,
    /// By saga, the instances that may hold events: in a pause, as dead letters, or in the inbox before a migration.
    #[serde(default)]
    pub holding: BTreeMap<Name, u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OpenDefinition {
    /// It can be empty if there is a `review`.
    pub canonical: String,
    pub types: Option<String>,
    #[serde(default)]
    pub review: Option<Review>,
    pub instances: u64,
    /// A message that waits, or an open parent, will start an instance.
    #[serde(default)]
    pub is_awaited: bool,
    /// For how many of them a migration was tried.
    pub tried: u64,
    /// How many of those cannot be migrated.
    pub refused: u64,
    /// Why they cannot, with one line for each [kind](kind_of_refusal).
    pub refusal: Option<String>,
    /// How many others keep their definition, because their values may mean something else to the next one.
    #[serde(default)]
    pub kept: u64,
    /// Why they do, in the same form.
    #[serde(default)]
    pub why_kept: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OpenEffects {
    pub all: u64,
    /// The jobs, and the calls that may have been carried out. They keep their definition.
    pub pinned: u64,
    /// The calls that follow the next definition, and whose request it cannot build from their payload.
    pub unfit: u64,
    /// Those whose payload lacks an optional field of the next definition.
    #[serde(default)]
    pub with_default: u64,
    /// Those that follow only because of `auto_migrate`, although their own definition reads the payload in another way.
    #[serde(default)]
    pub reread: u64,
    /// The other calls that keep the definition of their pin.
    #[serde(default)]
    pub kept: u64,
    /// The targets of the definitions that open work keeps, if the next `egress` lacks them.
    #[serde(default)]
    pub forbidden: BTreeSet<String>,
    /// The stored forms of these definitions. Their runner checks that it has their secrets.
    #[serde(skip)]
    pub kept_definitions: Vec<String>,
    /// The result of that check.
    #[serde(default)]
    pub missing_secret: Option<String>,
}

impl OpenWork {
    /// Reads only the definitions.
    pub fn definitions_in(txn: &dyn ReadTxn) -> Result<Self> {
        Self::needed_beside(&BTreeSet::new(), txn)
    }

    /// Reads the definitions. A parent with one of the `current` pins starts the current children, so it needs no others.
    fn needed_beside(current: &BTreeSet<String>, txn: &dyn ReadTxn) -> Result<Self> {
        let mut awaited = waiting_pins::read(txn)?;
        let mut pending = awaited.clone();
        for key in Table::SagaPinned.keys(txn, b"", usize::MAX)? {
            pending.insert(text(&key)?.to_owned());
        }

        let mut work = Self::default();
        while let Some(hash) = pending.pop_first() {
            let Some(definition) = OpenDefinition::read(&hash, txn)? else { continue };
            let pin = definition.pin().filter(|pin| !current.contains(&pin.id));
            let children = pin.into_iter().flat_map(|pin| pin.children.into_values());
            pending.extend(children.map(|child| child.hash).filter(|child| awaited.insert(child.clone())));
            work.definitions.insert(hash, definition);
        }

        work.definitions
            .iter_mut()
            .for_each(|(hash, definition)| definition.is_awaited = awaited.contains(hash));
        Ok(work)
    }

    /// Reads the work of a partition. With `next`, it tries the migrations of its sagas with `auto_migrate`.
    pub fn read(txn: &dyn ReadTxn, next: Option<&App>, now: Now) -> Result<Self> {
        let Some(next) = next else { return Self::definitions_in(txn) };

        let mut work = Self::with_effects(txn, next)?;
        work.count_holding(txn)?;
        work.try_migrations(txn, next, now)?;
        Ok(work)
    }

    /// Reads the definitions in use, and what `next` means for the effects that are not settled.
    fn with_effects(txn: &dyn ReadTxn, next: &App) -> Result<Self> {
        let pins = Pins { current: next.pins(), ..Pins::default() };
        let mut work = Self::needed_beside(&pins.current, txn)?;

        let earlier_pins = work
            .definitions
            .values()
            .filter_map(OpenDefinition::pin)
            .filter(|pin| !pins.current.contains(&pin.id));
        let mut kept: BTreeSet<String> =
            earlier_pins.flat_map(|pin| pin.effects.into_values()).map(|effect| effect.hash).collect_tree();

        let mut outdated = BTreeMap::<String, u64>::new();
        let mut count = |row: LedgerRow| {
            let call = row.call.as_ref().filter(|call| pins.is_earlier(call) && !row.has_begun());
            if let Some(hash) = call.and_then(|call| call.definition.clone()) {
                *outdated.entry(hash).or_default() += 1;
            }
            kept.extend(work.count_effect(row, next, &pins));
        };
        effect::queries::for_each_unsettled(txn, &mut count)?;
        outbox::for_each_entry(txn, &mut |entry| {
            if let Some(command) = entry.body.effect_command()
                && !JobCancellation::has_id(&command.command_id)
            {
                // Its time is not read.
                count(LedgerRow::requested(&command, Wall::from_ms(0)));
            }
        })?;

        work.check_kept_effects(&kept, next, txn)?;
        work.count_reread(&outdated, next, txn)?;
        Ok(work)
    }

    /// Returns the hash of the definition that the effect keeps, if it does.
    fn count_effect(&mut self, row: LedgerRow, next: &App, pins: &Pins) -> Option<String> {
        let has_begun = row.has_begun();
        let successor = next.effects.get(&row.effect).filter(|_| !has_begun);
        let followed = successor.filter(|def| {
            row.call.as_ref().is_none_or(|call| call.definition.is_none() || pins.follows(call, def))
        });

        let open = self.effects.entry(row.effect.clone()).or_default();
        open.all += 1;
        open.pinned += u64::from(has_begun);
        open.kept += u64::from(!has_begun && followed.is_none());
        open.unfit += u64::from(followed.is_some_and(|def| !can_request(def, &row)));

        let call = row.call?;
        open.with_default += u64::from(followed.is_some_and(|def| def.uses_default_for(&call.payload)));
        call.definition.filter(|_| followed.is_none())
    }

    fn check_kept_effects(&mut self, hashes: &BTreeSet<String>, next: &App, txn: &dyn ReadTxn) -> Result<()> {
        for hash in hashes {
            let Some(kept) = effect::stored_definition(hash, txn)? else { continue };
            if next.effects.get(&kept.name).is_none_or(|own| own.hash == kept.hash || own.auto_migrate) {
                continue;
            }

            let open = self.effects.entry(kept.name.clone()).or_default();
            open.forbidden.extend(kept.forbidden_target(&next.egress));
            open.kept_definitions.push(kept.stored);
        }
        Ok(())
    }

    /// `outdated` counts the calls with an earlier pin, by the hashes of their definitions.
    fn count_reread(
        &mut self,
        outdated: &BTreeMap<String, u64>,
        next: &App,
        txn: &dyn ReadTxn,
    ) -> Result<()> {
        for (hash, calls) in outdated {
            if let Some(own) = effect::stored_definition(hash, txn)?
                && next
                    .effects
                    .get(&own.name)
                    .is_some_and(|def| def.auto_migrate && def.reading() != own.reading())
            {
                self.effects.entry(own.name).or_default().reread += calls;
            }
        }
        Ok(())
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

    fn try_migrations(&mut self, txn: &dyn ReadTxn, next: &App, now: Now) -> Result<()> {
        let mut by_saga = BTreeMap::<Name, BTreeMap<String, SagaDef>>::new();
        let migrates = next.sagas.values().any(|saga| saga.auto_migrate);
        for (hash, open) in self.definitions.iter().filter(|(_, open)| migrates && open.instances > 0) {
            if let Ok(def) = open.compile(next)
                && next
                    .sagas
                    .get(&def.name)
                    .is_some_and(|current| current.auto_migrate && !def.is_same_as(current))
            {
                by_saga.entry(def.name.clone()).or_default().insert(hash.clone(), def);
            }
        }
        by_saga.iter().try_for_each(|(saga, earlier)| {
            self.try_migrations_to((&next.sagas[saga], &next.natives), earlier, txn, now)
        })
    }

    /// `earlier` has the other definitions of the saga, by hash.
    fn try_migrations_to(
        &mut self,
        (current, natives): (&SagaDef, &Natives),
        earlier: &BTreeMap<String, SagaDef>,
        txn: &dyn ReadTxn,
        now: Now,
    ) -> Result<()> {
        let saga = Some(current.name.clone());
        let which = InstanceFilter { saga, open: true, order: Some(Order::Id), ..InstanceFilter::default() };
        let mut left = TRIED_MAX;
        let mut from = Some(Vec::new());
        while let Some(cursor) = from.filter(|_| left > 0) {
            let page = list(txn, natives, &which, &cursor, left)?;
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
                open.count_try(why_not_migrated(txn, key, instance, (own, current), now)?);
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
                kept: own.kept + other.kept,
                why_kept: merge_refusals(own.why_kept, other.why_kept),
                is_awaited: own.is_awaited || other.is_awaited,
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

impl OpenDefinition {
    fn read(hash: &str, txn: &dyn ReadTxn) -> Result<Option<Self>> {
        let Some(canonical) = txn.get(Table::SagaDefinition, hash.as_bytes())? else { return Ok(None) };
        Ok(Some(Self {
            canonical: text(canonical)?.to_owned(),
            types: txn.get(Table::Meta, &types_key(hash))?.map(text).transpose()?.map(str::to_owned),
            instances: user_count(txn.get(Table::SagaPinned, hash.as_bytes())?),
            ..Self::default()
        }))
    }

    pub(crate) fn pin(&self) -> Option<Pin> {
        Pin::of_types(self.types.as_ref()?)
    }

    /// The definition as a runner of this application would have it.
    pub fn compile(&self, app: &App) -> Result<SagaDef, String> {
        let mut def = SagaDef::of_canonical(&self.canonical, self.types.as_deref(), &app.natives)?;
        def.continue_beside(&app.sagas);
        Ok(def)
    }

    fn count_try(&mut self, obstacle: Option<MigrationObstacle>) {
        self.tried += 1;

        let (count, reasons, why) = match obstacle {
            Some(MigrationObstacle::Structure(why)) => (&mut self.refused, &mut self.refusal, why),
            Some(MigrationObstacle::Meaning(why)) => (&mut self.kept, &mut self.why_kept, why),
            None => return,
        };
        *count += 1;
        *reasons = merge_refusals(reasons.take(), Some(why.replace('\n', " ")));
    }
}

impl OpenEffects {
    fn add(&mut self, other: Self) {
        self.all += other.all;
        self.pinned += other.pinned;
        self.unfit += other.unfit;
        self.with_default += other.with_default;
        self.reread += other.reread;
        self.kept += other.kept;
        self.forbidden.extend(other.forbidden);
        self.missing_secret = self.missing_secret.take().or(other.missing_secret);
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
) -> Result<Option<MigrationObstacle>> {
    let transition = Transition::new(key, b"", own, "", now, Settings::default());
    Ok(transition.migrate_to(current, &mut instance, false, txn)?.err())
}
