//! The checks at the end of a run: money and stock are correct, and everything requested was carried out exactly once.

use super::ledger::EffectRequests;
use super::logs::{Logs, subject_of};
use super::removed_rows::Forgotten;
use super::requested::Requested;
use super::responses::Responses;
use super::rows::unreadable;
use super::{Violation, bank};
use crate::app::Editions;
use crate::plan::WorldPlan;
use crate::workload::{Bank, GoodsIn, OrderPlan, SKUS, name};
use cloudlysis_core::Table;
use cloudlysis_core::aggregate::AggregateKey;
use cloudlysis_core::effect::{LedgerRow, Phase, keys};
use cloudlysis_core::manifest::{Delivery, ProjectionDef};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::{self, Instance, Status, Work, WorkState};
use cloudlysis_core::schedules::{Counts, Row, RowKey};
use cloudlysis_core::wire::envelope::{EffectOutcome, JobCancellation};
use cloudlysis_core::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_core::wire::subject::Route;
use cloudlysis_io_sim::server::SimulatedServer;
use cloudlysis_io_sim::services::{Execution, Keys, Service};
use cloudlysis_io_sim::store::Committed;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The state of a run after everything has finished.
#[derive(Debug)]
pub struct End<'w> {
    pub plan: &'w WorldPlan,
    pub editions: &'w Editions,
    /// The deliveries to the stock.
    pub goods: &'w [GoodsIn],
    pub orders: &'w [OrderPlan],
    /// The planned deposits and transfers.
    pub bank: &'w Bank,
    /// The requests that the services really processed.
    pub executions: &'w [Execution],
    pub broker: &'w SimulatedServer,
    pub aggregates: Vec<Committed<'w>>,
    /// The rows of the runner that runs the sagas.
    pub runner: Committed<'w>,
    /// The rows of the runner that executes the effects.
    pub effects: Committed<'w>,
    pub projection: Committed<'w>,
    /// The definitions that the projection node runs.
    pub views: &'w BTreeMap<Name, Arc<ProjectionDef>>,
}

/// The schedule that requests an effect directly, and that effect.
const COUNT_SCHEDULE: &str = "counts";
pub(crate) const COUNT_EFFECT: &str = "count";

/// The final state of an order's saga.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SagaOutcome {
    /// There is no saga.
    Never,
    /// The order was paid, shipped and sold.
    Completed,
    /// The steps were compensated.
    Compensated,
    /// An operator killed it, without compensation.
    Killed,
}

pub(super) fn check(
    end: &End<'_>,
    logs: &Logs,
    responses: &Responses,
    forgotten: &Forgotten,
    effect_requests: &EffectRequests,
    requested: &Requested,
) -> Result<(), Violation> {
    responses.check_end(logs)?;
    let sagas = sagas(end, forgotten)?;
    let mut ledger = ledger(&end.effects, forgotten)?;
    ledger.retain(|(tenant, _), _| !logs.departed.contains(tenant));
    check_outcomes(&sagas, &ledger, forgotten)?;
    check_effects(end, logs, ledger, effect_requests, requested)?;
    for order in end.orders {
        check_order(end, order, logs, &sagas)?;
    }
    bank::check(end.bank, logs, &sagas)?;
    check_stock(end, logs, &sagas)
}

/// All sagas of the run, by row key, including those that were removed after their retention.
fn sagas(end: &End<'_>, forgotten: &Forgotten) -> Result<BTreeMap<Vec<u8>, Instance>, Violation> {
    let removed = forgotten.of(Table::Saga);
    let mut out: BTreeMap<Vec<u8>, Instance> =
        removed.filter_map(|(key, row)| Some((key.to_vec(), Instance::decode(row).ok()?))).collect();

    for (key, row) in end.runner.table(Table::Saga) {
        out.insert(key.to_vec(), Instance::decode(row).map_err(|halt| unreadable(&halt))?);
    }
    Ok(out)
}

type Ledger = BTreeMap<(TenantId, CommandId), LedgerRow>;

/// All effects of the runner, including those that were removed after their retention.
fn ledger(rows: &Committed<'_>, forgotten: &Forgotten) -> Result<Ledger, Violation> {
    let removed = forgotten.of(Table::Effect);
    let mut out: Ledger =
        removed.filter_map(|(key, row)| keys::parse_effect(key).zip(LedgerRow::decode(row).ok())).collect();

    for (key, row) in rows.table(Table::Effect) {
        let invalid = || Violation::new(invariants::DRV_2, format!("{} names no effect", key.escape_ascii()));
        out.insert(
            keys::parse_effect(key).ok_or_else(invalid)?,
            LedgerRow::decode(row).map_err(|halt| unreadable(&halt))?,
        );
    }
    Ok(out)
}

/// Checks INV-EFF-4: a saga learns the outcome of its effects, unless the instance was removed or killed. Killing an
/// instance also discards the messages that were stored for it. Checks INV-EFF-9: the saga also learns if a failed effect
/// may have been carried out.
fn check_outcomes(
    sagas: &BTreeMap<Vec<u8>, Instance>,
    ledger: &Ledger,
    forgotten: &Forgotten,
) -> Result<(), Violation> {
    let removed: BTreeSet<&[u8]> = forgotten.of(Table::Saga).map(|(key, _)| key).collect();
    let is_informed =
        |key: &[u8], instance: &Instance| instance.status != Status::Killed && !removed.contains(key);

    for (key, instance) in sagas.iter().filter(|(key, instance)| is_informed(key, instance)) {
        let Some((tenant, saga, correlation)) = saga::keys::parse_saga(key) else { continue };
        for Work { id, name, state, .. } in &instance.works {
            let Some(row) = ledger.get(&(tenant.clone(), id.clone())) else { continue };
            let detail = || format!("to {saga} {correlation} {name} is {state:?}, its row says {row:?}");
            if *state == WorkState::InFlight && matches!(row.phase, Phase::Settled { .. }) {
                return Err(Violation::new(invariants::EFF_4, detail()));
            }
            if row.in_doubt && *state != WorkState::InDoubt {
                return Err(Violation::new(invariants::EFF_9, detail()));
            }
        }
    }
    Ok(())
}

/// Checks INV-ONCE-1 and INV-EFF-5: the services processed each effect as often as the ledger allows, and every effect was
/// requested.
fn check_effects(
    end: &End<'_>,
    logs: &Logs,
    ledger: Ledger,
    effect_requests: &EffectRequests,
    requested: &Requested,
) -> Result<(), Violation> {
    for subject in logs.effect_commands() {
        let Some(Route::Effect { tenant, command, .. }) = Route::parse(subject) else { continue };
        if !JobCancellation::has_id(&command)
            && !logs.departed.contains(&tenant)
            && !ledger.contains_key(&(tenant, command))
        {
            let detail = format!("{subject} was stored, and has no row in the ledger");
            return Err(Violation::new(invariants::ONCE_1, detail));
        }
    }

    let mut executed: BTreeMap<&str, u64> = BTreeMap::new();
    let has_left =
        |key: &str| logs.departed.iter().any(|tenant| key.starts_with(&format!("{}:", tenant.token())));
    for execution in end.executions.iter().filter(|execution| !has_left(&execution.key)) {
        *executed.entry(execution.key.as_str()).or_default() += 1;
    }
    // By tenant: the effects of the schedule in the ledger, minus those that were due.
    let mut surplus: BTreeMap<_, _> =
        due_ticks(end).into_iter().map(|(tenant, due)| (tenant, -due)).collect();

    for ((tenant, command), row) in ledger {
        // An operator may discard an unreadable command. Then the ledger records that the effect is never executed.
        // A job can be cancelled in the turn that requests it, and the next run can replace its instance in that turn too.
        let is_discarded = row.attempts == 0 && matches!(row.phase, Phase::Settled { .. });
        if row.effect.as_str() == COUNT_EFFECT {
            *surplus.entry(tenant.clone()).or_default() += 1;
        } else if !requested.has(&command) && !is_discarded {
            let detail =
                format!("{} of {tenant:?} is in the ledger, and no saga asked for it", command.as_str());
            return Err(Violation::new(invariants::ONCE_1, detail));
        }

        let times = executed.remove(format!("{}:{}", tenant.token(), command.token()).as_str()).unwrap_or(0);
        check_executions(end, &tenant, &command, &row, times, effect_requests)?;
    }

    if let Some((tenant, difference)) = surplus.into_iter().find(|(_, difference)| *difference != 0) {
        let detail = format!(
            "what a schedule of {tenant:?} asked for directly is in the ledger {difference:+} times too often"
        );
        return Err(Violation::new(invariants::ONCE_1, detail));
    }

    // The loop above has removed the executions of all effects in the ledger.
    if let Some((key, times)) = executed.first_key_value() {
        let detail = format!("{key} was executed {times} times, and nobody asked for it");
        return Err(Violation::new(invariants::ONCE_1, detail));
    }
    Ok(())
}

/// Checks that the row of one effect allows this number of executions.
fn check_executions(
    end: &End<'_>,
    tenant: &TenantId,
    command: &CommandId,
    row: &LedgerRow,
    times: u64,
    effect_requests: &EffectRequests,
) -> Result<(), Violation> {
    let subject = format!("{} of {tenant:?}", command.as_str());
    let definition = end.editions.effect(&row.effect);
    let at_most_once = definition.is_some_and(|definition| definition.delivery == Delivery::AtMostOnce);
    if at_most_once && times > 1 && !effect_requests.may_repeat(&keys::effect(tenant, command)) {
        return Err(Violation::new(invariants::EFF_5, format!("{subject} happened {times} times")));
    }

    // A service that ignores or forgets keys may do the work once more for each attempt without a response.
    let keys = if at_most_once { Keys::Ignored } else { end.plan.keys };
    let most = match keys {
        Keys::Honoured => 1,
        Keys::Lost | Keys::Ignored => 1 + u64::from(row.ambiguous),
    };
    // A job that is cancelled fails without a response.
    let may_be_cancelled = definition.is_some_and(|definition| definition.worker().is_some())
        && row.phase == (Phase::Settled { outcome: EffectOutcome::Failed });
    let must_have_happened =
        matches!(row.phase, Phase::Settled { .. }) && !row.is_settled_by_hand() && !may_be_cancelled;
    if times > most || (must_have_happened && times == 0) {
        let detail = format!("{subject} happened {times} times, its row says {row:?}");
        return Err(Violation::new(invariants::ONCE_1, detail));
    }
    Ok(())
}

/// For each tenant: how often the schedule has fired that requests an effect directly.
fn due_ticks(end: &End<'_>) -> BTreeMap<TenantId, i64> {
    let mut out = BTreeMap::new();
    for (key, row) in end.runner.table(Table::Recurring) {
        if let Some((key, row)) = RowKey::parse(key).zip(Row::decode(row))
            && key.schedule.as_str() == COUNT_SCHEDULE
        {
            let Counts { fired, triggered, backfilled, .. } = row.counts;
            out.insert(key.tenant, i64::try_from(fired + triggered + backfilled).unwrap_or(i64::MAX));
        }
    }
    out
}

/// Checks INV-CONS-1 for one order: its status and its payments match the outcome of its saga.
fn check_order(
    end: &End<'_>,
    order: &OrderPlan,
    logs: &Logs,
    sagas: &BTreeMap<Vec<u8>, Instance>,
) -> Result<(), Violation> {
    let OrderPlan { tenant, id, victim, .. } = order;
    let saga = checkout_of(order, sagas);
    let outcome = match saga.map(|instance| &instance.status) {
        None => SagaOutcome::Never,
        Some(Status::Completed) => SagaOutcome::Completed,
        Some(Status::Compensated) => SagaOutcome::Compensated,
        Some(Status::Killed) => SagaOutcome::Killed,
        Some(status @ (Status::Running | Status::Compensating { .. })) => {
            return Err(Violation::new(invariants::LIVE_1, format!("{tenant:?} {id:?} is still {status:?}")));
        }
    };

    let status = order_status(logs, tenant, id);
    let agrees = match outcome {
        SagaOutcome::Never => status == "none",
        SagaOutcome::Completed => status == "shipped",
        SagaOutcome::Compensated => status == "cancelled",
        SagaOutcome::Killed => true,
    };
    // If an operator cancelled the saga or discarded its commands, the order may not have been informed.
    let is_informed = saga.is_none_or(|instance| {
        instance.intervention.is_none() && instance.works.iter().all(|work| work.by_hand.is_none())
    });

    // The order of a victim may be unreadable, so it may have missed the commands of its saga.
    if !agrees && !victim && is_informed {
        let detail = format!("order {tenant:?} {id:?} is {status}, its saga ended as {outcome:?}");
        return Err(Violation::new(invariants::CONS_1, detail));
    }

    check_payments(end, order, outcome)
}

fn checkout_of<'s>(order: &OrderPlan, sagas: &'s BTreeMap<Vec<u8>, Instance>) -> Option<&'s Instance> {
    sagas.get(&saga::keys::saga(&order.tenant, &name("checkout"), &order.id))
}

/// Checks INV-CONS-1 and INV-TEN-1 for the money of one order.
fn check_payments(end: &End<'_>, order: &OrderPlan, outcome: SagaOutcome) -> Result<(), Violation> {
    let OrderPlan { tenant, id, cents, .. } = order;
    let is_of_order =
        |execution: &&Execution| execution.order == id.as_str() && execution.tenant == tenant.as_str();

    // Keys are counted, not executions: `check_executions` judges the repetitions of one key.
    let mut paid = BTreeSet::new();
    let mut returned = BTreeSet::new();
    for execution in end.executions.iter().filter(is_of_order) {
        // Each order has its own price, so another amount comes from the order with this id of another tenant.
        if execution.cents != *cents && execution.service != Service::Parcel {
            let detail = format!("{execution:?} for an order of {cents}");
            return Err(Violation::new(invariants::TEN_1, detail));
        }
        match execution.service {
            Service::Charge if execution.done => drop(paid.insert(&execution.key)),
            Service::Refund if execution.done => drop(returned.insert(&execution.key)),
            Service::Charge | Service::Refund | Service::Parcel | Service::Receipt | Service::Counter => {}
        }
    }

    let (charges, refunds) = match outcome {
        SagaOutcome::Never => (0, 0),
        SagaOutcome::Completed => (1, 0),
        SagaOutcome::Compensated => (paid.len(), paid.len()),
        // Killing a saga does not change what was done before.
        SagaOutcome::Killed => (paid.len(), returned.len()),
    };
    if paid.len() > 1 || paid.len() != charges || returned.len() != refunds {
        let detail = format!(
            "order {tenant:?} {id:?} ended as {outcome:?}: charged {} times, refunded {} times",
            paid.len(),
            returned.len()
        );
        return Err(Violation::new(invariants::CONS_1, detail));
    }
    Ok(())
}

fn order_status(logs: &Logs, tenant: &TenantId, id: &EntityId) -> String {
    let key = AggregateKey { tenant: tenant.clone(), kind: name("order"), id: id.clone() };
    let last = logs.timeline(&subject_of(&key)).and_then(|timeline| timeline.points.last());
    last.and_then(|point| point.state["status"].as_str()).unwrap_or("none").to_owned()
}

/// Checks INV-CONS-1 for the stock: everything that was added is on hand or sold, and nothing is reserved.
fn check_stock(end: &End<'_>, logs: &Logs, sagas: &BTreeMap<Vec<u8>, Instance>) -> Result<(), Violation> {
    let tenants: BTreeSet<&TenantId> = end.goods.iter().map(|goods| &goods.tenant).collect();
    for tenant in tenants {
        for sku in SKUS {
            check_article(end, logs, sagas, tenant, sku)?;
        }
    }
    Ok(())
}

/// Checks the stock of one article of one tenant.
fn check_article(
    end: &End<'_>,
    logs: &Logs,
    sagas: &BTreeMap<Vec<u8>, Instance>,
    tenant: &TenantId,
    sku: &str,
) -> Result<(), Violation> {
    let deliveries = end.goods.iter().filter(|goods| goods.tenant == *tenant && goods.sku == sku);
    let added: u64 = deliveries.map(|goods| goods.qty).sum();

    let mut sold = 0;
    for order in end.orders.iter().filter(|order| order.tenant == *tenant && order.sku == sku) {
        let Some(instance) = checkout_of(order, sagas) else { continue };
        // A killed instance compensates nothing, and operators mark some steps of a compensation as done by hand.
        let by_hand = |work: &Work| work.compensates && work.by_hand.is_some();
        if instance.status == Status::Killed || instance.works.iter().any(by_hand) {
            return Ok(());
        }
        if instance.status == Status::Completed {
            sold += order.qty;
        }
    }

    let id = EntityId::parse(sku).expect("an id");
    let key = AggregateKey { tenant: tenant.clone(), kind: name("stock"), id };
    let last = logs.timeline(&subject_of(&key)).and_then(|timeline| timeline.points.last());
    let state = last.map(|point| point.state.clone()).unwrap_or_default();

    let number = |field: &str| state[field].as_u64().unwrap_or_default();
    let reserved = state["reserved"].as_array().map_or(0, Vec::len);
    if number("on_hand") + number("sold") != added || number("sold") != sold || reserved > 0 {
        let detail = format!("{tenant:?} {sku}: {added} added, {sold} shipped, but the state is {state}");
        return Err(Violation::new(invariants::CONS_1, detail));
    }
    Ok(())
}
