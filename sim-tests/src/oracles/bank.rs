//! Checks the bank at the end: no account is overdrawn, and every tenant still has the money that it deposited. Money is
//! missing from the accounts only if an operator ended a transfer in the middle, and then its saga shows the amount.

use super::Violation;
use super::logs::{Logs, subject_of};
use crate::workload::{ACCOUNTS, Bank, DEPOSIT_CENTS, Transfer};
use cloudlysis_core::aggregate::AggregateKey;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::{Instance, WorkState, keys};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use std::collections::{BTreeMap, BTreeSet};

/// Checks INV-CONS-1 for the money in accounts.
pub(super) fn check(bank: &Bank, logs: &Logs, sagas: &BTreeMap<Vec<u8>, Instance>) -> Result<(), Violation> {
    let broken = |detail| Err(Violation::new(invariants::CONS_1, detail));
    let tenants: BTreeSet<&TenantId> = bank.deposits.iter().map(|deposit| &deposit.tenant).collect();
    for tenant in tenants {
        let mut total = 0;
        for account in ACCOUNTS {
            let balance = balance(logs, tenant, account);
            if balance < 0 {
                return broken(format!("account {account} of {tenant:?} holds {balance}"));
            }
            total += balance;
        }

        let deposited = i64::try_from(DEPOSIT_CENTS * ACCOUNTS.len() as u64).unwrap_or(i64::MAX);
        let transfers = bank.transfers.iter().filter(|transfer| transfer.tenant == *tenant);
        // If an operator ended a transfer with a step in flight, nobody knows whether that step was carried out.
        let Some(in_transit) = transfers.map(|transfer| in_transit(transfer, sagas)).sum::<Option<i64>>()
        else {
            continue;
        };
        if total + in_transit != deposited {
            return broken(format!(
                "{tenant:?} put in {deposited}, holds {total}, and {in_transit} is on its way"
            ));
        }
    }
    Ok(())
}

/// The money that a transfer withdrew and did not deposit anywhere; `None` if a step is still in flight.
fn in_transit(transfer: &Transfer, sagas: &BTreeMap<Vec<u8>, Instance>) -> Option<i64> {
    let saga = Name::parse("transfer").expect("a name");
    let Some(instance) = sagas.get(&keys::saga(&transfer.tenant, &saga, &transfer.id)) else {
        return Some(0);
    };
    if instance.works.iter().any(|work| work.state == WorkState::InFlight) {
        return None;
    }

    let done = |name: &str| {
        instance.works.iter().any(|work| work.name.as_str() == name && work.state == WorkState::Done)
    };
    let cents = i64::try_from(transfer.cents).unwrap_or(i64::MAX);
    let open_withdrawals =
        i64::from(done("withdraw")) - i64::from(done("credit")) - i64::from(done("give_back"));
    Some(open_withdrawals * cents)
}

fn balance(logs: &Logs, tenant: &TenantId, account: &str) -> i64 {
    let id = EntityId::parse(account).expect("an id");
    let key = AggregateKey { tenant: tenant.clone(), kind: Name::parse("account").expect("a name"), id };
    let last = logs.timeline(&subject_of(&key)).and_then(|timeline| timeline.points.last());
    last.and_then(|point| point.state["balance"].as_i64()).unwrap_or_default()
}
