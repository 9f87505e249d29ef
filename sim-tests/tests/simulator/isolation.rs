//! INV-TEN-1 for operators and queries: a second tenant tries every verb on the ids of the others, and learns nothing.
//!
//! At many moments of a world, it asks a copy of the runner, and a runner without any data. Both must give the same answers.
//! The number of rows that a list visits stands for its duration.

use cloudlysis_core::dead_letters::{self, DeadLetterKey, DeadLetters, KeyFilter};
use cloudlysis_core::effect::queries::{EffectFilter, Stage};
use cloudlysis_core::operator::Reason;
use cloudlysis_core::runner::operate::{Operation, Restart};
use cloudlysis_core::runner::{Input, Output, Runner};
use cloudlysis_core::saga::queries::{InstanceFilter, Order};
use cloudlysis_core::saga::{self, keys};
use cloudlysis_core::store::Visit;
use cloudlysis_core::store::memory::rows;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{EffectOutcome, EventMessage};
use cloudlysis_core::wire::id::{CommandId, TenantId};
use cloudlysis_core::{
    Checks, Driver, InjectedFaults, Mono, Now, ReadTxn, StoreError, Table, Wall, effect, query, schedules,
};
use cloudlysis_io_sim::store::SimStore;
use sim_tests::plan::{Application, Scenario, WorldPlan};
use sim_tests::trace::Keep;
use sim_tests::world::{Nodes, World};
use std::cell::Cell;
use std::collections::BTreeSet;

const TABLES: [Table; 5] =
    [Table::Saga, Table::Effect, Table::DeadLetterKey, Table::Redrive, Table::Recurring];

fn tenant() -> TenantId {
    TenantId::parse("curious").expect("an id")
}

fn keys_of(txn: &dyn ReadTxn, table: Table) -> impl Iterator<Item = Vec<u8>> + use<> {
    rows(txn, table).into_iter().map(|(key, _)| key).take(4)
}

/// Every operation, with the ids in these rows.
fn operations(txn: &dyn ReadTxn) -> Vec<Operation> {
    let reason = || Reason::parse("to find out").expect("a reason");
    let mut all = Vec::new();
    for (_, name, id) in keys_of(txn, Table::Saga).filter_map(|key| keys::parse_saga(&key)) {
        use saga::Verb::{Cancel, Kill, Migrate, Pause, Resume};
        for verb in [
            Pause { reason: reason() },
            Resume,
            Cancel { reason: reason() },
            Migrate { reason: reason(), force: false },
            Kill { reason: reason() },
        ] {
            all.push(Operation::Saga(saga::Operation {
                tenant: tenant(),
                saga: name.clone(),
                correlation: id.clone(),
                verb,
            }));
        }
        let message = EventMessage {
            tenant: tenant(),
            aggregate: name.clone(),
            id: id.clone(),
            version: 1,
            events: Vec::new(),
            command_id: None,
            timestamp: None,
            context: Context::generate(""),
            caller: None,
            reply: None,
        };
        let instance = saga::Restart {
            tenant: tenant(),
            saga: name,
            correlation: id,
            reason: reason(),
            restarts: 0,
            dry_run: false,
        };
        all.push(Operation::Restart(Box::new(Restart::with_first_event(instance, message, 1))));
    }
    for (_, id) in keys_of(txn, Table::Effect).filter_map(|key| effect::keys::parse_effect(&key)) {
        use effect::operate::Verb::{Retry, Settle};
        for verb in [
            Retry { may_repeat: true, reason: reason() },
            Settle { outcome: EffectOutcome::Failed, payload: 1.into(), reason: reason() },
        ] {
            all.push(Operation::Effect(effect::operate::Operation {
                tenant: tenant(),
                command_id: id.clone(),
                verb,
            }));
        }
    }
    for (row, _) in schedules::queries::list(txn, None, b"", 4).expect("rows").rows {
        use schedules::Verb::{Backfill, Pause, Resume, StopBackfill, Trigger};
        let key = || CommandId::parse("k").expect("an id");
        let backfill =
            Backfill { key: key(), from: Wall::from_ms(0), to: Wall::from_ms(1), reason: reason() };
        for verb in [
            Pause { reason: reason() },
            Resume,
            Trigger { key: key(), reason: reason() },
            backfill,
            StopBackfill { reason: reason() },
        ] {
            all.push(Operation::Schedule(schedules::Operation {
                tenant: tenant(),
                schedule: row.schedule.clone(),
                verb,
            }));
        }
    }
    use dead_letters::operate::Verb::{Discard, Edit, Replay, Select, Skip, Unselect};
    let select = |group, key| Select {
        which: KeyFilter { tenant: None, group, key },
        after: String::new(),
        reason: reason(),
    };
    let mut verbs = vec![select(None, None)];
    for blocked in DeadLetters::list(txn, &KeyFilter::default(), "", 4).expect("rows").items {
        let key = || DeadLetterKey::parse(&blocked.key).expect("a key");
        verbs.extend([select(None, Some(key())), select(Some(blocked.group.clone()), None)]);
        verbs.push(Edit { key: key(), position: 0, payload: b"{}".to_vec(), reason: reason() });
        verbs.push(Skip { key: key(), position: 0, reason: reason() });
    }
    for selection in DeadLetters::selections(txn).expect("rows").into_keys() {
        verbs.extend([
            Replay { selection, per_second: 1, migrate: false },
            Discard { selection },
            Unselect { selection },
        ]);
    }
    all.extend(verbs.into_iter().map(|verb| {
        Operation::DeadLetters(dead_letters::operate::Operation { tenant: Some(tenant()), verb })
    }));
    all
}

/// Counts the rows that scans visit.
struct Counting<'t>(&'t dyn ReadTxn, Cell<usize>);

impl ReadTxn for Counting<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        self.0.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.0.scan(table, from, &mut |key, row| {
            self.1.set(self.1.get() + 1);
            visit(key, row)
        })
    }
}

/// A store of views as it would be without any tenant: it has only versions and checkpoints.
struct WithoutRows<'t>(&'t dyn ReadTxn);

impl ReadTxn for WithoutRows<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        if [Table::Meta, Table::Checkpoint].contains(&table) { self.0.get(table, key) } else { Ok(None) }
    }

    fn scan(&self, _: Table, _: &[u8], _: &mut Visit<'_>) -> Result<(), StoreError> {
        Ok(())
    }
}

/// Everything that the tenant gets from these stores, if it uses the ids of `nodes`.
fn responses(nodes: &Nodes, mut runner: SimStore, views: &dyn ReadTxn) -> Vec<String> {
    let (tenant, others, committed) = (tenant(), nodes.runner.store.committed(), runner.committed());
    let (txn, only) = (&Counting(&committed, Cell::new(0)), Some(&tenant));
    let effects = |stage| {
        effect::queries::list(txn, &EffectFilter { tenant: only.cloned(), effect: None, stage }, b"", 1)
    };
    let mut responses = vec![
        format!(
            "{:?}",
            saga::queries::list(
                txn,
                &cloudlysis_core::program::Natives::default(),
                &InstanceFilter { tenant: only.cloned(), ..InstanceFilter::default() },
                b"",
                1
            )
        ),
        format!("{:?}", saga::lost::list(txn, (0, only), b"", 1)),
        format!("{:?}", effects(None)),
        format!("{:?}", effects(Some(Stage::NeedsAttention))),
        format!("{:?}", effect::audit::audit(txn, only, b"", 1)),
    ];
    assert!(txn.1.get() <= 2 * responses.len(), "the lists visited {} rows of other tenants", txn.1.get());
    let newest =
        InstanceFilter { tenant: only.cloned(), order: Some(Order::Newest), ..InstanceFilter::default() };
    responses.push(format!("{:?}", saga::queries::list(txn, &Default::default(), &newest, b"", 1)));
    // The other fields describe the index, which an empty store does not have yet.
    responses.push(format!("{:?}", saga::queries::totals(txn, only).map(|all| (all.totals, all.tenants))));
    responses
        .push(format!("{:?}", saga::queries::census(txn, only, &Default::default()).map(|all| all.groups)));
    responses.push(format!("{:?}", schedules::queries::list(txn, only, b"", 1)));
    responses.push(format!(
        "{:?}",
        DeadLetters::list(txn, &KeyFilter { tenant: only.cloned(), group: None, key: None }, "", 1)
    ));
    for (_, id) in keys_of(&others, Table::Effect).filter_map(|key| effect::keys::parse_effect(&key)) {
        responses.push(format!("{:?}", effect::queries::show(txn, &tenant, &id)));
    }
    for (_, name, id) in keys_of(&others, Table::Saga).filter_map(|key| keys::parse_saga(&key)) {
        responses.push(format!("{:?}", saga::queries::show(txn, &tenant, &name, &id)));
        for view in nodes.projection.config.definitions.keys() {
            let Some(view) = &query::View::open(views, &tenant, view).expect("reads") else { continue };
            for (filter, after) in [("", id.as_str()), ("status > ''", "")] {
                let query = &query::Query::parse(filter, "", "").expect("a query");
                let search = query::Search {
                    txn: views,
                    view,
                    query,
                    rules: None,
                    now: Wall::MAX,
                    is_late: &|| false,
                };
                let version = query::version(views, &tenant, &view.version.name, &id);
                responses.push(format!(
                    "{:?} {version:?} {:?} {:?}",
                    search.get(&id),
                    search.page(after, 1),
                    search.count(100)
                ));
            }
        }
    }
    let config = nodes.runner.config.clone();
    let mut driver =
        Driver::<Runner>::recover(config, &mut runner, Checks::InHandlersOnly, InjectedFaults::NONE)
            .expect("a runner");
    for operation in operations(&others) {
        let (now, input) = (
            Now { mono: Mono::ZERO, wall: Wall::from_ms(2) },
            Input::OperatorRequest { ticket: 0, operation: Box::new(operation) },
        );
        let effects = driver.turn(&mut runner, now, [input]).expect("a turn").into_outputs();
        let response = effects
            .iter()
            .find(|effect| matches!(effect, Output::Responded(responded) if responded.response.is_err()));
        responses.push(format!("{:?}", response.expect("a refusal")));
    }
    responses
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn a_second_tenant_learns_nothing_about_the_others() {
    let mut tried = BTreeSet::new();
    for seed in 0..30 {
        let plan = WorldPlan::draw(Application::Shop, seed, Scenario::Operators, InjectedFaults::NONE);
        let mut world = World::new(plan, Keep::Nothing).expect("a world");
        while (0..2_000).all(|_| world.step().expect("no violation")) {
            let (nodes, empty) = (world.nodes(), SimStore::default());
            let mut copy = nodes.runner.store.clone();
            copy.clear_next_commit();
            tried.extend(TABLES.into_iter().filter(|table| keys_of(&copy.committed(), *table).count() > 0));
            assert_eq!(
                responses(nodes, copy, &nodes.projection.store.committed()),
                responses(nodes, empty, &WithoutRows(&nodes.projection.store.committed())),
                "seed {seed}"
            );
        }
    }
    assert_eq!(tried, TABLES.into(), "the worlds have all kinds of objects");
}
