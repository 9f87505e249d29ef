//! Tests of erasures: all rows of the tenant are deleted, and no rows of other tenants.

use crate::saga::Owned;
use cloudlysis_aggregate::aggregate;
use cloudlysis_consumer::erasure::losses::{Extent, Losses, Purge};
use cloudlysis_consumer::erasure::registry::faults;
use cloudlysis_consumer::erasure::{Erased, ErasureId};
use cloudlysis_consumer::fairness;
use cloudlysis_consumer::placement::Tenants;
use cloudlysis_consumer::testkit::{erased, tenant};
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_delivery::{effect, outbox};
use cloudlysis_machine::store::{Store, Table, Txn, WriteBatch};
use cloudlysis_machine::testkit::{MemoryStore, MutationTests, injected_faults, rows, test_mutations};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name};
use cloudlysis_machine::wire::stream::PlatformStream;
use cloudlysis_projection::projection;
use cloudlysis_runner::saga::keys;
use cloudlysis_runner::sweep::tables::{Removal, Search, removal};
use cloudlysis_runner::sweep::{Finished, ROWS_MAX, Stage, Sweep, count};
use cloudlysis_runner::{batch, schedules, timers};
use proptest::prelude::*;
use std::collections::BTreeSet;

const MUTATION_TESTS: MutationTests =
    &[(faults::SWEEP_LEAVES_HISTORIES, all_rows_of_the_tenant_are_deleted_and_no_others)];

#[test]
fn every_injected_fault_of_the_sweep_is_noticed() {
    test_mutations(MUTATION_TESTS);
}

/// Deletes all rows of the erased tenants. Returns the number of steps.
fn sweep(store: &mut MemoryStore, erased: &Erased) -> usize {
    sweep_without(store, erased, None)
}

/// The same, but skips one table.
fn sweep_without(store: &mut MemoryStore, erased: &Erased, forgotten: Option<Table>) -> usize {
    let mut steps = 0;
    let Some(mut first) = Sweep::of(erased, store).expect("reads") else { return steps };
    let mut step = |sweep: &mut Sweep, finishes: bool| {
        if let Some(table) = forgotten {
            sweep.forget_table(table);
        }
        let (mut txn, mut batch) = (store.begin().expect("begins"), WriteBatch::default());
        let is_more = sweep.step(Wall::from_ms(7), &txn, &mut batch).expect("a step");
        // A deleted row can have an index row, and a counter or another row that belongs to it.
        assert!(batch.iter().count() <= 3 * ROWS_MAX + 10, "{} writes", batch.iter().count());
        if !is_more && finishes {
            sweep.finish(&mut batch);
        }
        txn.apply(&batch).expect("applies");
        txn.commit().expect("commits");
        steps += 1;
        is_more
    };
    while step(&mut first, false) {}
    let mut sweep = first.beside().with_faults(injected_faults());
    while step(&mut sweep, true) {}
    steps
}

/// Adds rows of one tenant to every table for which the keys are sufficient.
fn fill(store: &mut MemoryStore, tenant_name: &str) {
    let (tenant_id, name) = (tenant(tenant_name), "order".parse::<Name>().expect("a name"));
    let id = "o-1".parse::<EntityId>().expect("an id");
    let command = "c-1".parse::<CommandId>().expect("an id");
    let mut put = |table, key: Vec<u8>, row: &[u8]| store.rows.insert((table, key), row.to_vec());
    put(Table::Aggregate, aggregate::keys::aggregate(&tenant_id, &name, &id), b"{}");
    put(Table::Command, aggregate::keys::command(&tenant_id, &name, &id, &command), b"x");
    put(Table::Refusal, aggregate::keys::command(&tenant_id, &name, &id, &command), b"x");
    put(Table::Refusal, aggregate::keys::aggregate(&tenant_id, &name, &id), b"x");
    put(Table::Erasure, format!("erased:{}:order:o-1", tenant_id.token()).into_bytes(), b"");
    put(Table::View, projection::keys::view(&tenant_id, &name, &id), b"x");
    put(
        Table::ViewIndex,
        [&projection::keys::of_view("i:", &tenant_id.token(), &name)[..], &[0xFF]].concat(),
        b"x",
    );
    put(Table::ViewSource, projection::keys::view_source(&tenant_id, &name, &name, &id), b"x");
    let instance = keys::saga(&tenant_id, &name, &id);
    put(Table::SagaCause, Owned::Causes.key_for(&instance, "why"), b"");
    put(Table::SagaDone, Owned::MovedWork.key(&instance, &keys::position(1)), b"x");
    put(Table::SagaHistory, Owned::History.key(&instance, &keys::position(0)), b"x");
    put(Table::SagaHeld, Owned::Inbox.key(&instance, &keys::position(1)), b"x");
    put(Table::SagaForgotten, keys::saga_removed_up_to(&tenant_id, &name), &keys::position(7));
    for position in [1, u64::from_be_bytes(*b"::::::::")] {
        put(Table::Outbox, outbox::keys::outbox(&tenant_id, position), b"x");
    }
    put(Table::Recovery, [b"signals:", &instance[..]].concat(), b"");
    put(Table::Recovery, format!("behind:{}", tenant_name.to_uppercase()).into_bytes(), &instance);
    put(Table::Deferred, fairness::keys::deferred(&tenant_id, &name, 1), b"x");
    put(Table::Timer, timers::keys::timer(&tenant_id, &command), &keys::position(9));
    put(Table::TimerDue, timers::keys::timer_due(Wall::from_ms(9), &tenant_id, &command), b"x");
    put(Table::Recurring, schedules::keys::recurring(&name, &tenant_id), b"x");
    let batch = batch::BatchKey {
        tenant: tenant_id.clone(),
        id: batch::BatchId::derive(batch::ItemKind::Saga, &command),
    };
    for section in [batch::keys::Section::Active, batch::keys::Section::Ended, batch::keys::Section::Expired]
    {
        put(batch::TABLE, batch::keys::batch(section, &batch), b"x");
    }
    put(batch::TABLE, batch::keys::item(&batch, 0), b"x");
    let effects = ["open", "parked", "settled", "of an earlier release"]
        .map(|id| effect::keys::effect(&tenant_id, &id.parse().expect("an id")));
    for effect in &effects {
        put(Table::Effect, effect.clone(), b"x");
    }
    let at = tenant_name.bytes().fold(1, |at, byte| at * 256 + u64::from(byte));
    put(Table::EffectOpen, keys::position(at).to_vec(), &effects[0]);

    let job = [&effects[0][..], b"-job"].concat();
    put(Table::Effect, job.clone(), b"{}");
    put(Table::Job, [b"due:", &keys::position(at)[..], &job].concat(), &job);
    put(Table::Job, [b"queue:render:", &keys::position(at)[..]].concat(), &job);
    put(Table::EffectNeedsAttention, effects[1].clone(), b"");
    put(Table::Ended, retention::finished(FinishedKind::Effect, Wall::from_ms(5), &effects[2]), b"");
}

/// The default tenant, and names with the same prefix or with characters that are escaped.
const NAMES: [&str; 6] = ["", "acme", "acme2", "acme-2", "ac", "acme_"];

#[test]
fn all_rows_of_the_tenant_are_deleted_and_no_others() {
    for erased_name in NAMES {
        let (mut all, mut others) = (MemoryStore::default(), MemoryStore::default());
        for name in NAMES {
            fill(&mut all, name);
            if name != erased_name {
                fill(&mut others, name);
            }
        }
        let expected = count(&erased(&[erased_name]), &all).expect("counts");
        assert!(expected["effects"] == 5 && expected["outbox_entries"] == 2, "{expected:?}");
        assert!(sweep(&mut all, &erased(&[erased_name])) > 0);
        let id = ErasureId::of(&tenant(erased_name));
        let finished = Finished::read(&id, &all).expect("reads").expect("finished");
        assert_eq!(finished.removed, expected, "what was counted before is what was removed");
        all.rows.retain(|(table, _), _| *table != Table::Meta);
        assert_eq!(all.rows, others.rows, "INV-ERS-1: {erased_name:?}");
    }
}

#[test]
fn a_forgotten_table_is_detected() {
    let (mut all, mut others) = (MemoryStore::default(), MemoryStore::default());
    fill(&mut all, "acme");
    fill(&mut all, "acme2");
    fill(&mut others, "acme2");
    for table in Table::ALL {
        let (of_runner, is_swept) = match removal(*table) {
            // Here the contents of the rows matter, too. The tests of the runner and of the consumers cover them.
            Removal::Swept(_, Search::Sagas | Search::DeadLetters | Search::Members) => (true, true),
            Removal::Swept(_, Search::ByTenant(..) | Search::Scan(_)) => (false, true),
            Removal::With(_) | Removal::NoTenantRows => (false, false),
        };
        if of_runner || !is_swept {
            continue;
        }
        let mut store = all.clone();
        sweep_without(&mut store, &erased(&["acme"]), Some(*table));
        store.rows.retain(|(table, _), _| *table != Table::Meta);
        assert_ne!(store.rows, others.rows, "INV-ERS-1: {table} may be forgotten");
    }
}

#[test]
fn many_rows_are_deleted_in_steps_and_a_crash_is_harmless() {
    let mut store = MemoryStore::default();
    let view = "orders".parse::<Name>().expect("a name");
    for at in 0..3 * ROWS_MAX {
        let id = format!("o-{at}").parse::<EntityId>().expect("an id");
        store.rows.insert((Table::View, projection::keys::view(&tenant("acme"), &view, &id)), b"x".to_vec());
        store
            .rows
            .insert((Table::View, projection::keys::view(&tenant("globex"), &view, &id)), b"x".to_vec());
    }
    let mut sweep_of = Sweep::new(Stage::MachineRunning, erased(&["acme"]));
    for _ in 0..6 {
        let (mut txn, mut batch) = (store.begin().expect("begins"), WriteBatch::default());
        assert!(sweep_of.step(Wall::from_ms(0), &txn, &mut batch).expect("a step"), "there is more");
        txn.apply(&batch).expect("applies");
        txn.commit().expect("commits");
    }
    // The process crashes here, and starts again.
    assert!(Finished::all(&store).expect("reads").is_empty());
    assert!(sweep(&mut store, &erased(&["acme"])) > 3);
    assert_eq!(rows(&store, Table::View).len(), 3 * ROWS_MAX);
    assert_eq!(Finished::all(&store), Ok(erased(&["acme"])));
    assert_eq!(sweep(&mut store, &erased(&["acme"])), 0, "once is enough");
}

#[test]
fn names_are_hashed_and_erased_tenants_leave_a_partition() {
    let gone = erased(&["acme", ""]);
    assert!(gone.has(&tenant("acme")) && gone.has(&tenant("")) && !gone.has(&tenant("acme2")));
    assert!(!format!("{gone:?}").contains("acme"));
    let tenants: Tenants = [tenant("acme"), tenant("globex")].into_iter().collect();
    assert_eq!(tenants.without(&gone), [tenant("globex")].into_iter().collect());
    assert_eq!(Tenants::All.without(&gone), Tenants::All);
    let id = ErasureId::of(&tenant("acme"));
    assert_eq!(ErasureId::parse(id.as_str()), Some(id));
    for bad in ["", "acme", &"G".repeat(32), &"a".repeat(33)] {
        assert_eq!(ErasureId::parse(bad), None, "{bad}");
    }
}

#[test]
fn an_erasure_record_can_be_read_back() {
    let extent = Extent { first_seq: 1, last_seq: 9, messages: 9 };
    let mut losses = Losses::default();
    losses.push(
        PlatformStream::AggregateEvents,
        1,
        Purge::planned(PlatformStream::AggregateEvents, &extent, 4),
    );
    let text = serde_json::to_string(&losses).expect("serialises");
    assert_eq!(serde_json::from_str::<Losses>(&text).expect("parses"), losses);
}

/// A stream with messages of two tenants, in which messages can be lost.
#[derive(Clone, Debug)]
struct Log {
    messages: BTreeSet<(u64, bool)>,
    last_seq: u64,
}

impl Log {
    fn extent(&self) -> Extent {
        let first_seq = self.messages.first().map_or(self.last_seq + 1, |(seq, _)| *seq);
        Extent { first_seq, last_seq: self.last_seq, messages: self.messages.len() as u64 }
    }

    /// A purge as the command does it. Messages may be lost between the plan and the end of the purge.
    fn purge(&mut self, losses: &mut Losses, lost: usize) {
        let stream = PlatformStream::AggregateEvents;
        let before = self.extent();
        let count = self.messages.iter().filter(|(_, is_purged)| *is_purged).count() as u64;
        if count == 0 {
            return;
        }
        let purge = Purge::planned(stream, &before, count);
        self.messages.retain(|(_, is_purged)| !is_purged);
        self.lose(lost);
        losses.push(stream, self.extent().first_seq, purge.done(stream, &self.extent()));
    }

    fn lose(&mut self, count: usize) {
        for _ in 0..count {
            self.messages.pop_first();
        }
    }
}

proptest! {
    #[test]
    fn a_purge_explains_its_own_losses_and_no_others(
        purged_flags in prop::collection::vec(any::<bool>(), 1..30),
        purges in prop::collection::vec((0..3_usize, 0..2_usize, prop::collection::vec(any::<bool>(), 0..6)), 1..4),
    ) {
        let stream = PlatformStream::AggregateEvents;
        let mut log = Log { messages: BTreeSet::new(), last_seq: 0 };
        let append = |log: &mut Log, is_purged: bool| {
            log.last_seq += 1;
            log.messages.insert((log.last_seq, is_purged));
        };
        purged_flags.iter().for_each(|is_purged| append(&mut log, *is_purged));
        let (known, mut losses, mut other_losses) = (log.extent().missing(stream), Losses::default(), 0);
        for (before, during, appended) in purges {
            let remaining = log.messages.iter().filter(|(_, is_purged)| !is_purged).count();
            // Only messages of the other tenant are lost here. The purge removes the others anyway.
            let (before, during) = (before.min(remaining), during.min(remaining.saturating_sub(before)));
            for _ in 0..before {
                let first = log.messages.iter().find(|(_, is_purged)| !is_purged).copied();
                if let Some(message) = first {
                    log.messages.remove(&message);
                }
            }
            other_losses += before + if log.messages.iter().any(|(_, is_purged)| *is_purged) { during } else { 0 };
            log.purge(&mut losses, during);
            appended.iter().for_each(|is_purged| append(&mut log, *is_purged));
        }
        let missing = log.extent().missing(stream);
        let may_be_missing = losses.explain(known, 1);
        prop_assert_eq!(missing <= may_be_missing, other_losses == 0, "INV-ERS-2: {} of {} missing, {} lost otherwise", may_be_missing, missing, other_losses);
        if other_losses == 0 {
            prop_assert!(losses.next_seq(1) >= log.extent().first_seq, "whoever has read nothing begins there");
        }
    }
}
