//! Checks INV-ERS-3 at the end of a run: it searches all keys and values of all stores for the addresses of the guests, and of the
//! erased items of a generated application.

use super::logs::{Logs, subject_of};
use super::rows::unreadable;
use super::{End, Violation};
use crate::generated::manifests::ITEM;
use crate::generated::requests::{self, Request};
use crate::hotel::{GUEST, VISIT};
use crate::plan::RETENTION_MS_LONG;
use cloudlysis_core::aggregate::AggregateKey;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::compression::expand_row;
use cloudlysis_core::saga::keys;
use cloudlysis_core::store::{Write, WriteBatch, try_scan};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::{Halt, ReadTxn, Table};
use std::ops::ControlFlow;

pub(super) fn check(end: &End<'_>, logs: &Logs) -> Result<(), Violation> {
    check_items(end, logs)?;

    for guest in &end.plan.guests {
        let broken =
            |detail: String| Err(Violation::new(invariants::ERS_3, format!("{}: {detail}", guest.email)));
        let find = |store: &dyn ReadTxn| row_with(store, &guest.email).map_err(|halt| unreadable(&halt));

        if guest.erased_after_ms.is_some() {
            for store in end.aggregates.iter().chain([&end.runner, &end.effects, &end.projection]) {
                if let Some(row) = find(store)? {
                    return broken(format!("it is erased, and still in {row}"));
                }
            }
        } else if find(&end.projection)?.is_none() {
            return broken("it is not erased, and its view lacks it".to_owned());
        } else if end.plan.retention_ms == RETENTION_MS_LONG && find(&end.runner)?.is_none() {
            return broken("it is not erased, and its saga lacks it".to_owned());
        }
    }
    Ok(())
}

fn check_items(end: &End<'_>, logs: &Logs) -> Result<(), Violation> {
    let requests = requests::draw(&end.plan.shape, end.plan.tenants);
    for Request { tenant, entity, .. } in
        requests.into_iter().filter(|request| request.key == requests::FORGET)
    {
        if !is_erased(&tenant, ITEM, entity.as_str(), logs) {
            continue;
        }

        let email = requests::email_of(&tenant, &entity);
        for store in [&end.runner, &end.effects] {
            if let Some(row) = row_with(store, &email).map_err(|halt| unreadable(&halt))? {
                return Err(Violation::new(
                    invariants::ERS_3,
                    format!("{email} is erased, and still in {row}"),
                ));
            }
        }
    }
    Ok(())
}

/// The table and the key of a row that has this text, also if it is compressed.
fn row_with(store: &dyn ReadTxn, text: &str) -> Result<Option<String>, Halt> {
    let has_text = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(text);

    let mut found = None;
    for table in Table::ALL.iter().copied() {
        try_scan(store, table, b"", &mut |key, value| {
            let mut forms = WriteBatch::default();
            forms.put(table, key, value);
            expand_row(store, (table, key, value), &mut forms)?;

            if has_text(key)
                || forms.iter().any(|form| matches!(form, Write::Put { value, .. } if has_text(value)))
            {
                found = Some(format!("{table} {}", key.escape_ascii()));
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(found)
}

/// Whether this is the key of a saga instance of an erased guest or item. It may lose its data when it has finished.
pub(super) fn is_of_erased(key: &[u8], logs: &Logs) -> bool {
    let Some((tenant, saga, id)) = keys::parse_saga(key) else { return false };
    match id.as_str().strip_prefix("room-").filter(|_| saga.as_str() == VISIT) {
        Some(guest) => is_erased(&tenant, GUEST, guest, logs),
        None => is_erased(&tenant, ITEM, id.as_str(), logs),
    }
}

fn is_erased(tenant: &TenantId, kind: &str, id: &str, logs: &Logs) -> bool {
    let (Ok(kind), Ok(id)) = (kind.parse(), id.parse()) else { return false };
    let key = AggregateKey { tenant: tenant.clone(), kind, id };
    logs.timeline(&subject_of(&key)).is_some_and(|timeline| timeline.is_erased)
}
