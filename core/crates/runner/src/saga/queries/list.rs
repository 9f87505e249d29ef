//! Lists of saga instances. The filter selects the table that is read, so that a list does not read all instances.
//!
//! | filter | reads | order |
//! |---|---|---|
//! | an id | one row for each tenant and saga | by tenant and saga |
//! | open instances | `saga_cause`: exactly the open instances have rows there (INV-SAGA-16) | by tenant, saga and id |
//! | finished instances | `ended` | the last one that finished comes first |
//! | others | `saga` | by tenant, saga and id |
//!
//! A cursor never contains the key of another tenant (INV-TEN-1). Limit: a page reads about [`SCANNED_MAX`] rows.

use super::{WaitsFor, waits_for};
use crate::saga::instance::{Instance, Status};
use crate::saga::{definition_of, keys, stuck};
use cloudlysis_consumer::of_tenant::OfTenant;
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, try_scan};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_manifest::manifest::SagaDef;
use cloudlysis_manifest::program::Natives;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Maximum number of rows that a query reads for one page.
pub const SCANNED_MAX: usize = 10_000;

/// A filter for instances. An instance must match all its fields.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct InstanceFilter {
    pub tenant: Option<TenantId>,
    pub saga: Option<Name>,
    pub id: Option<EntityId>,
    /// Only instances that are not finished.
    pub open: bool,
    pub status: Option<StatusFilter>,
    /// Only instances of which an operator discarded the end of a work item, or marked a step as done by hand.
    pub by_hand: bool,
    /// The correlation id or the trace id of the instance, or the id of one of its last work items.
    pub related_id: Option<String>,
    /// Only instances that reacted to an event with this sequence, or to a later one.
    pub reacted_since: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StatusFilter {
    Running,
    Compensating,
    Paused,
    /// See [`ListedInstance::stuck`].
    Stuck,
    /// Completed, compensated or killed.
    Finished,
    Completed,
    Compensated,
    Killed,
}

impl StatusFilter {
    const fn is_final(self) -> bool {
        match self {
            Self::Running | Self::Compensating | Self::Paused | Self::Stuck => false,
            Self::Finished | Self::Completed | Self::Compensated | Self::Killed => true,
        }
    }

    fn matches(self, instance: &Instance) -> bool {
        match self {
            Self::Running => instance.status == Status::Running,
            Self::Compensating => matches!(instance.status, Status::Compensating { .. }),
            Self::Paused => instance.paused.is_some(),
            // The list then checks the definition of the instance.
            Self::Stuck => stuck::is_idle(instance),
            Self::Finished => instance.status.is_final(),
            Self::Completed => instance.status == Status::Completed,
            Self::Compensated => instance.status == Status::Compensated,
            Self::Killed => instance.status == Status::Killed,
        }
    }
}

impl InstanceFilter {
    /// Whether a list with this filter can continue at this cursor. Where the cursor is a key, any text is a position.
    #[must_use]
    pub fn accepts_cursor(&self, from: &[u8]) -> bool {
        let lists_finished = self.id.is_none() && self.status.is_some_and(StatusFilter::is_final);
        !lists_finished || from.is_empty() || parse_finished_cursor(from).is_some()
    }

    fn matches(&self, instance: &Instance) -> bool {
        let context = &instance.context;
        let is_related = |id: &str| {
            context.correlation_id == id
                || context.traceparent.as_ref().is_some_and(|parent| parent.trace_id() == id)
                || instance.works.iter().any(|work| work.id.as_str() == id)
        };
        // `None` is less than any sequence, so a filter without `reacted_since` passes every instance.
        let has_reacted_since = instance.reacted_to >= self.reacted_since;

        !(self.open && instance.status.is_final())
            && self.status.is_none_or(|status| status.matches(instance))
            && (!self.by_hand || instance.works.iter().any(|work| work.by_hand.is_some()))
            && self.related_id.as_deref().is_none_or(is_related)
            && has_reacted_since
    }
}

/// One instance in a list.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedInstance {
    pub tenant_id: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    pub status: Cow<'static, str>,
    pub paused: bool,
    /// A step has ended, no program reacted to it, and nothing is in flight ([`WaitsFor::Cancel`]).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stuck: bool,
    /// The time of its first message, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Wall>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Wall>,
    /// The number of its run, from the second one on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<u64>,
}

/// A page of a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    pub instances: Vec<ListedInstance>,
    /// The cursor of the next page; `None` after the last page. It is valid only with the same filter.
    pub next: Option<Vec<u8>>,
}

/// Lists instances. `from` is the cursor; it is empty for the first page.
///
/// # Errors
/// When a table cannot be read.
pub fn list(
    txn: &dyn ReadTxn,
    natives: &Natives,
    which: &InstanceFilter,
    from: &[u8],
    limit: usize,
) -> Result<Page, Halt> {
    let mut reader = PageReader {
        txn,
        natives,
        which,
        limit,
        scanned: 0,
        instances: Vec::new(),
        definitions: BTreeMap::new(),
    };

    let wants_finished = which.status.map(StatusFilter::is_final);
    let next = match (&which.id, wants_finished) {
        (Some(id), _) => {
            reader.by_prefix(Table::Saga, from, |prefix| [prefix, id.token().as_bytes()].concat())
        }
        (None, Some(true)) => reader.finished(from),
        (None, None) if !which.open => reader.all(from),
        (None, Some(false) | None) => reader.by_prefix(Table::SagaCause, from, keys::saga_of_cause_prefix),
    }?;
    Ok(Page { instances: reader.instances, next })
}

fn parse_finished_cursor(from: &[u8]) -> Option<(u64, &str)> {
    let (at, row) = std::str::from_utf8(from).ok()?.split_once(':')?;
    Some((at.parse().ok()?, row))
}

fn corrupt(table: Table) -> Halt {
    Halt::Corrupt { table, detail: "not an instance".to_owned() }
}

/// Collects a page. The methods that read a table return the cursor of the next page.
struct PageReader<'a> {
    txn: &'a dyn ReadTxn,
    natives: &'a Natives,
    which: &'a InstanceFilter,
    limit: usize,
    scanned: usize,
    instances: Vec<ListedInstance>,
    /// By hash. Each definition is compiled once for a page.
    definitions: BTreeMap<String, Option<Arc<SagaDef>>>,
}

impl PageReader<'_> {
    const fn is_full(&self) -> bool {
        self.instances.len() >= self.limit || self.scanned >= SCANNED_MAX
    }

    /// Adds the instance with this key, if it exists and matches.
    fn add(&mut self, key: &[u8]) -> Result<(), Halt> {
        self.scanned += 1;
        let (tenant_id, saga, correlation) = keys::parse_saga(key).ok_or_else(|| corrupt(Table::Saga))?;
        if self.which.tenant.as_ref().is_some_and(|wanted| *wanted != tenant_id)
            || self.which.saga.as_ref().is_some_and(|wanted| *wanted != saga)
        {
            return Ok(());
        }

        let instance = Instance::read(self.txn, key)?;
        let Some(instance) = instance.filter(|instance| self.which.matches(instance)) else { return Ok(()) };
        let stuck = self.is_stuck(&tenant_id, &correlation, &instance)?;
        if stuck || self.which.status != Some(StatusFilter::Stuck) {
            self.instances.push(ListedInstance {
                tenant_id,
                saga,
                correlation,
                status: instance.status.as_str().into(),
                paused: instance.paused.is_some(),
                stuck,
                started_at: instance.started_at(),
                ended_at: instance.ended_at,
                run: (instance.earlier_runs() > 0).then(|| instance.run()),
            });
        }
        Ok(())
    }

    /// Whether no program reacted to the end of a step, and the instance waits for no work item, timer or operator.
    fn is_stuck(
        &mut self,
        tenant: &TenantId,
        correlation: &EntityId,
        instance: &Instance,
    ) -> Result<bool, Halt> {
        if !stuck::is_idle(instance) || instance.works.is_empty() {
            return Ok(false);
        }

        let definition = match self.definitions.entry(instance.definition.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(definition_of(self.txn, instance, None, self.natives)?),
        };
        let Some(definition) = definition else { return Ok(false) };

        // This reads no row for most instances. An instance that is paused or blocked has reasons, but is not stuck.
        if stuck::reasons(self.txn, tenant, definition, instance)?.is_empty() {
            return Ok(false);
        }
        let waits = waits_for(self.txn, (tenant, correlation), definition, instance)?;
        Ok(waits.iter().any(|wait| matches!(wait, WaitsFor::Cancel { .. })))
    }

    /// Adds the matching instances in the order of their keys, starting at the key `from`.
    fn all(&mut self, from: &[u8]) -> Result<Option<Vec<u8>>, Halt> {
        let mut next = None;
        try_scan(&OfTenant(self.txn, self.which.tenant.as_ref()), Table::Saga, from, &mut |key, _| {
            if self.is_full() {
                next = Some(key.to_vec());
                return Ok(ControlFlow::Break(()));
            }
            self.add(key).map(ControlFlow::Continue)
        })?;
        Ok(next)
    }

    /// Adds one instance for each group of keys that differ only after their last colon, and skips the rest of the group.
    /// `instance_key` turns the common prefix of a group into the key of its instance.
    fn by_prefix(
        &mut self,
        table: Table,
        from: &[u8],
        instance_key: impl Fn(&[u8]) -> Vec<u8>,
    ) -> Result<Option<Vec<u8>>, Halt> {
        let rows = OfTenant(self.txn, self.which.tenant.as_ref());
        let mut from = from.to_vec();
        loop {
            let mut first = None;
            rows.scan_keys(table, &from, &mut |key| {
                first = Some(key.to_vec());
                ControlFlow::Break(())
            })?;
            let Some(mut prefix) = first else { return Ok(None) };
            let last_colon = prefix.iter().rposition(|byte| *byte == b':').ok_or_else(|| corrupt(table))?;
            prefix.truncate(last_colon + 1);

            if self.is_full() {
                return Ok(Some(prefix));
            }
            self.add(&instance_key(&prefix))?;
            // Keys are text, so this byte sorts after all keys of the group.
            from = [&prefix[..], &[u8::MAX]].concat();
        }
    }

    /// Adds finished instances, the last one first.
    ///
    /// The cursor is `TIME:KEY` of the last row of the page. If the page ends because it has read too many rows, it ends
    /// between two milliseconds, and the key is empty: the last row may be of another tenant.
    fn finished(&mut self, from: &[u8]) -> Result<Option<Vec<u8>>, Halt> {
        let (at, row) = parse_finished_cursor(from).unwrap_or((u64::MAX, ""));
        let start = [FinishedKind::Instance.byte()];
        let end = retention::finished(FinishedKind::Instance, Wall::from_ms(at), row.as_bytes());

        // `Ok(None)` while the scan goes on. `Ok(Some(key))` ends the page, with the key for the cursor.
        let mut result = Ok(None);
        let mut last_at = at;
        let mut last_row = Vec::new();
        let txn = self.txn;
        txn.scan_backwards(Table::Ended, &start[..]..&end[..], &mut |index, _| {
            result = match retention::parse_finished(index) {
                None => Err(corrupt(Table::Ended)),
                Some(_) if self.instances.len() >= self.limit => Ok(Some(std::mem::take(&mut last_row))),
                Some((_, at, _)) if self.is_full() && at.as_ms() != last_at => Ok(Some(Vec::new())),
                Some((_, at, row)) => {
                    last_at = at.as_ms();
                    row.clone_into(&mut last_row);
                    self.add(row).map(|()| None)
                }
            };
            if matches!(result, Ok(None)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;

        Ok(result?.map(|row| [format!("{last_at}:").into_bytes(), row].concat()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::saga::keys;
    use cloudlysis_delivery::retention;
    use cloudlysis_machine::store::memory::MemoryStore;
    use proptest::prelude::*;
    use serde_json::json;

    /// Tenant, saga and id, and the time at which the instance completed.
    type Instances = BTreeMap<(String, String, String), Option<u64>>;

    fn store(instances: &Instances) -> MemoryStore {
        let mut store = MemoryStore::default();
        for ((tenant, saga, id), ended_at) in instances {
            let (tenant, saga, id) =
                (tenant.parse().expect("an id"), saga.parse().expect("a name"), id.parse().expect("an id"));
            let key = keys::saga(&tenant, &saga, &id);
            let row = json!({
                "definition": "d", "status": if ended_at.is_some() { "completed" } else { "running" },
                "ended_at": ended_at, "state": null, "works": [], "context": { "correlation_id": format!("c{id}") },
            });
            let index = match ended_at {
                Some(at) => {
                    vec![(
                        Table::Ended,
                        retention::finished(FinishedKind::Instance, Wall::from_ms(*at), &key),
                    )]
                }
                None => ["a", "b"]
                    .map(|cause| (Table::SagaCause, keys::saga_cause(&tenant, &saga, &id, cause)))
                    .into(),
            };
            store.rows.extend(index.into_iter().map(|key| (key, Vec::new())));
            store.rows.insert((Table::Saga, key), row.to_string().into_bytes());
        }
        store
    }

    fn all_pages(
        store: &MemoryStore,
        which: &InstanceFilter,
        limit: usize,
    ) -> (Vec<ListedInstance>, Vec<String>) {
        let (mut all, mut cursors) = (Vec::new(), vec![String::new()]);
        loop {
            let page = list(store, &Natives::default(), which, cursors[cursors.len() - 1].as_bytes(), limit)
                .expect("a page");
            assert!(page.instances.len() <= limit);
            all.extend(page.instances);
            let Some(next) = page.next else { return (all, cursors) };
            assert!(which.accepts_cursor(&next));
            cursors.push(String::from_utf8(next).expect("text"));
        }
    }

    proptest! {
        #[test]
        fn the_pages_have_every_matching_instance_once(
            instances in prop::collection::btree_map(("(|a|a-1|b)", "s|s1", "[1:.]{1,2}"), prop::option::of(1..4_u64), 0..30),
            tenant in prop::option::of("(|a)"),
            id in prop::option::of("[1:.]"),
            related in prop::option::weighted(0.2, "[1:.]"),
            is_finished in prop::option::of(any::<bool>()),
            limit in 1..5_usize,
        ) {
            let which = InstanceFilter {
                tenant: tenant.as_ref().map(|tenant| tenant.parse().expect("an id")),
                id: id.as_ref().map(|id| id.parse().expect("an id")),
                related_id: related.as_ref().map(|id| format!("c{id}")),
                open: is_finished == Some(false),
                status: (is_finished == Some(true)).then_some(StatusFilter::Finished),
                ..InstanceFilter::default()
            };
            let (listed, _) = all_pages(&store(&instances), &which, limit);
            if is_finished == Some(true) && id.is_none() {
                prop_assert!(listed.is_sorted_by(|a, b| a.ended_at >= b.ended_at));
            }
            let key = |listed: &ListedInstance| {
                (listed.tenant_id.as_str().to_owned(), listed.saga.to_string(), listed.correlation.to_string())
            };
            let mut found: Vec<_> = listed.iter().map(key).collect();
            found.sort();
            let expected = instances.into_iter().filter(|((its_tenant, _, its_id), ended_at)| {
                tenant.as_ref().is_none_or(|tenant| tenant == its_tenant)
                    && id.iter().chain(&related).all(|id| id == its_id)
                    && is_finished.is_none_or(|is_finished| is_finished == ended_at.is_some())
            });
            prop_assert_eq!(found, expected.map(|(key, _)| key).collect::<Vec<_>>());
        }
    }

    #[test]
    fn finished_instances_neither_slow_a_list_of_open_ones_nor_appear_in_a_cursor_of_another_tenant() {
        let key = |tenant: &str, id: String| (tenant.to_owned(), "s".to_owned(), id);
        let others =
            (0..SCANNED_MAX as u64 + 9).map(|nth| (key("other", nth.to_string()), Some(2 + nth / 7)));
        let own = [(key("z", "old".into()), Some(1)), (key("z", "open".into()), None)];
        let store = store(&others.chain(own).collect());
        let (open, cursors) =
            all_pages(&store, &InstanceFilter { open: true, ..InstanceFilter::default() }, 10);
        assert_eq!((open.len(), cursors.len()), (1, 1));
        let (tenant, status) = ("z".parse().ok(), Some(StatusFilter::Finished));
        let (finished, cursors) =
            all_pages(&store, &InstanceFilter { tenant, status, ..InstanceFilter::default() }, 10);
        assert_eq!((finished.len(), cursors.len()), (1, 2));
        assert!(cursors[1].ends_with(':'), "{cursors:?}");
    }
}
