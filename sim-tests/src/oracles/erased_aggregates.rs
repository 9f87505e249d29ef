//! Checks INV-ERS-3 at the end of a run: it searches all rows of all stores, and all events, for the addresses of the guests, and
//! of the erased items of a generated application. The workflow streams may have them, as the report of an erasure says.
//!
//! The same search checks INV-SAGA-26: no saga has the payload of a message whose version was taken.

use super::logs::{Logs, subject_of};
use super::rows::unreadable;
use super::{End, Violation};
use crate::generated::Feature;
use crate::generated::manifests::ITEM;
use crate::generated::requests::{self, Request};
use crate::hotel::{GUEST, VISIT};
use crate::plan::RETENTION_MS_LONG;
use cloudlysis_core::aggregate::AggregateKey;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::erasure_report::rows_with;
use cloudlysis_core::saga::{Instance, keys};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Halt, ReadTxn};
use cloudlysis_io_sim::store::Change;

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
    let find = |store: &dyn ReadTxn, text: &str| row_with(store, text).map_err(|halt| unreadable(&halt));
    if end.plan.shape.has(Feature::OtherProducer)
        && let Some(row) = find(&end.runner, requests::TAKEN)?
    {
        return Err(Violation::new(
            invariants::SAGA_26,
            format!("{row} has a message whose version was taken"),
        ));
    }

    // The commands of a saga have the path of its start event.
    if let Some(seq) = event_with(end, &format!("{}/", requests::LATE))? {
        return Err(Violation::new(
            invariants::ERS_3,
            format!("an event that follows an erasure has caused the event {seq}"),
        ));
    }

    let requests = requests::draw(&end.plan.shape, end.plan.tenants);
    for Request { tenant, entity, .. } in
        requests.into_iter().filter(|request| request.key == requests::FORGET)
    {
        if !is_erased(&tenant, ITEM, entity.as_str(), logs) {
            continue;
        }

        let email = requests::email_of(&tenant, &entity);
        let broken = |place: String| {
            Err(Violation::new(invariants::ERS_3, format!("{email} is erased, and still in {place}")))
        };
        let mut stores = vec![&end.runner, &end.effects, &end.projection];
        if end.plan.deletes_events() {
            stores.extend(&end.aggregates);
            if let Some(seq) = event_with(end, &email)? {
                return broken(format!("the event {seq}"));
            }
        }

        for store in stores {
            if let Some(row) = find(store, &email)? {
                return broken(row);
            }
        }
    }
    Ok(())
}

/// The sequence of a stored event that has this text.
fn event_with(end: &End<'_>, text: &str) -> Result<Option<u64>, Violation> {
    let log = end.broker.log(PlatformStream::AggregateEvents.name(), 1).map_err(|halt| unreadable(&halt))?;
    Ok(log
        .iter()
        .find(|message| String::from_utf8_lossy(&message.payload).contains(text))
        .map(|message| message.seq))
}

/// The table and the key of a row that has this text.
fn row_with(store: &dyn ReadTxn, text: &str) -> Result<Option<String>, Halt> {
    Ok(rows_with(store, &|row| row.contains(text))?
        .first()
        .map(|(table, key)| format!("{table} {}", key.escape_ascii())))
}

/// Whether this row is a saga instance of an erased guest or item. It may lose its data when it has finished.
pub(super) fn is_of_erased(change: &Change, logs: &Logs) -> bool {
    let Some((tenant, saga, id)) = keys::parse_saga(&change.key) else { return false };
    if let Some(guest) = id.as_str().strip_prefix("room-").filter(|_| saga.as_str() == VISIT) {
        return is_erased(&tenant, GUEST, guest, logs);
    }
    if is_erased(&tenant, ITEM, id.as_str(), logs) {
        return true;
    }
    if !logs.timelines().any(|timeline| timeline.is_erased && timeline.key.tenant == tenant) {
        return false;
    }

    // The state of a child has the id of its item, until it is erased.
    let before = change.before.as_deref().and_then(|row| Instance::decode(row).ok());
    before.is_some_and(|before| match before.state["id"].as_str() {
        Some(item) => is_erased(&tenant, ITEM, item, logs),
        None => before.state.is_null(),
    })
}

fn is_erased(tenant: &TenantId, kind: &str, id: &str, logs: &Logs) -> bool {
    let (Ok(kind), Ok(id)) = (kind.parse(), id.parse()) else { return false };
    let key = AggregateKey { tenant: tenant.clone(), kind, id };
    logs.timeline(&subject_of(&key)).is_some_and(|timeline| timeline.is_erased)
}
