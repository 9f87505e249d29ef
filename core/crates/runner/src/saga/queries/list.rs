//! Lists of saga instances. The filter selects the table that is read ([`AccessPath`]), so that a list does not read all instances.
//!
//! While the index is being built, a list that needs it is in the order of the ids instead. It has the same instances.
//!
//! A cursor never contains the key of another tenant (INV-TEN-1). Limit: a page reads about [`SCANNED_MAX`] rows.

use super::by_start::{Merge, Place};
use super::filter::{AccessPath, InstanceFilter, parse_cursor_by_end};
use super::{WaitCause, WaitsFor, candidates, waits_for, waits_of};
use crate::saga::index::{Group, Stamp};
use crate::saga::instance::{Instance, stuck};
use crate::saga::{definition_of, keys};
use cloudlysis_consumer::of_tenant::OfTenant;
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{CollectTree, ReadTxn, Result, Table, Wall};
use cloudlysis_manifest::manifest::SagaDef;
use cloudlysis_manifest::manifest::searchable::search_texts_at;
use cloudlysis_manifest::program::Natives;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Maximum number of rows that a query reads for one page.
pub const SCANNED_MAX: usize = 10_000;

/// A list shows at most this many bytes of a searchable field.
const FIELD_BYTES_MAX: usize = 256;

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
    /// The work item or the timer that it is at.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<Name>,
    /// The most urgent cause for which it waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<WaitCause>,
    /// Its searchable fields that have a value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fields: BTreeMap<String, String>,
    /// The time of its first message, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Wall>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Wall>,
    /// The number of its run, from the second one on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<u64>,
    /// The version of the application that has brought its definition, if that was deployed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
}

/// A page of a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    pub instances: Vec<ListedInstance>,
    /// The cursor of the next page; `None` after the last page. It is valid only with the same filter.
    pub next: Option<Vec<u8>>,
}

/// Whether a list cannot continue at a cursor, because the index that it has read is being built again.
pub fn is_interrupted(txn: &dyn ReadTxn, from: &[u8]) -> Result<bool> {
    Ok(Place::of_cursor(from).is_some() && !Stamp::read(txn)?.is_complete())
}

/// Lists instances. `from` is the cursor; it is empty for the first page.
pub fn list(
    txn: &dyn ReadTxn,
    natives: &Natives,
    which: &InstanceFilter,
    from: &[u8],
    limit: usize,
) -> Result<Page> {
    let mut reader = PageReader {
        txn,
        natives,
        which,
        limit,
        stamp: Stamp::read(txn)?,
        scanned: 0,
        instances: Vec::new(),
        definitions: BTreeMap::new(),
    };

    // A list continues in the order in which it has begun.
    let place = Place::of_cursor(from);
    let is_by_start = if from.is_empty() { reader.stamp.is_complete() } else { place.is_some() };
    let path = if which.access_path() == AccessPath::ByStart && !is_by_start {
        which.access_path_by_id()
    } else {
        which.access_path()
    };

    let next = match path {
        AccessPath::WithId(id) => {
            reader.by_prefix(Table::Saga, from, |prefix| [prefix, id.token().as_bytes()].concat())
        }
        AccessPath::WithPrefix(prefix) => reader.with_id_prefix(prefix, from),
        AccessPath::ByStart => reader.by_start(place),
        AccessPath::ByEnd => reader.finished(from),
        AccessPath::OpenById => reader.open_by_id(from),
        AccessPath::AllById => reader.all(from),
    }?;
    Ok(Page { instances: reader.instances, next })
}

/// A key up to its last colon, with that.
fn before_last_part(key: &[u8], table: Table) -> Result<&[u8]> {
    let last_colon =
        key.iter().rposition(|byte| *byte == b':').ok_or_else(|| table.corrupt("not an instance"))?;
    Ok(&key[..=last_colon])
}

fn shown_fields(instance: &Instance, paths: Vec<String>) -> BTreeMap<String, String> {
    let with_value = |path: String| {
        let texts = search_texts_at(&instance.state, &path);
        let mut text = (!texts.is_empty()).then(|| texts.join(", "))?;
        if text.len() > FIELD_BYTES_MAX {
            text.truncate(text.floor_char_boundary(FIELD_BYTES_MAX));
            text.push('…');
        }
        Some((path, text))
    };
    paths.into_iter().filter_map(with_value).collect_tree()
}

/// Collects a page. The methods that read a table return the cursor of the next page.
struct PageReader<'a> {
    txn: &'a dyn ReadTxn,
    natives: &'a Natives,
    which: &'a InstanceFilter,
    limit: usize,
    stamp: Stamp,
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
    fn add(&mut self, key: &[u8]) -> Result<()> {
        self.scanned += 1;
        let (tenant_id, saga, correlation) =
            keys::parse_saga(key).ok_or_else(|| Table::Saga.corrupt("not an instance"))?;
        let paths = self.stamp.searchable.get(&saga).cloned().unwrap_or_default();
        let has_fields = self.which.fields.keys().all(|path| paths.contains(path));
        if !has_fields || !self.which.matches_key(&tenant_id, &saga, &correlation) {
            return Ok(());
        }

        let instance = Instance::read(self.txn, key)?;
        let Some(instance) = instance.filter(|instance| self.which.matches_row(&saga, instance)) else {
            return Ok(());
        };
        let definition = self.definition_of(&instance)?;
        let stuck_at = definition.as_ref().and_then(|definition| stuck::first_step(definition, &instance));
        let mut group = Group::of(&instance, stuck_at);
        if !self.which.matches_group(&group) {
            return Ok(());
        }

        let mut items = Vec::new();
        if let Some(definition) = definition.filter(|_| group.stuck || self.which.moment.is_some()) {
            items = waits_for(self.txn, (&tenant_id, &correlation), &definition, &instance)?;
            // The index does not know that an instance is blocked. Then it is not stuck.
            group.stuck =
                !instance.is_held && items.iter().any(|item| matches!(item, WaitsFor::Cancel { .. }));
        }
        let waits = match &self.which.moment {
            Some(moment) => waits_of(self.txn, (&tenant_id, &saga, &correlation), &instance, &items, moment)?,
            None => Vec::new(),
        };
        if !self.which.matches_group(&group) || !self.which.matches_waits(&group, &waits) {
            return Ok(());
        }

        self.instances.push(ListedInstance {
            tenant_id,
            saga,
            correlation,
            status: group.status.as_str().into(),
            paused: group.paused,
            stuck: group.stuck,
            step: group.step,
            cause: waits.first().map(|wait| wait.cause),
            fields: shown_fields(&instance, paths),
            started_at: instance.started_at(),
            ended_at: instance.ended_at,
            run: (instance.earlier_runs() > 0).then(|| instance.run()),
            version: self.which.version_of(&instance),
        });
        Ok(())
    }

    /// The definition of an open instance, if the list needs it.
    fn definition_of(&mut self, instance: &Instance) -> Result<Option<Arc<SagaDef>>> {
        let can_be_stuck = stuck::is_idle(instance) && !instance.works.is_empty();
        if instance.status.is_final() || !(can_be_stuck || self.which.moment.is_some()) {
            return Ok(None);
        }
        if let Some(known) = self.definitions.get(&instance.definition) {
            return Ok(known.clone());
        }

        let definition = definition_of(self.txn, instance, None, self.natives)?;
        self.definitions.insert(instance.definition.clone(), definition.clone());
        Ok(definition)
    }

    /// Adds instances in the order of their starts. The cursor is the place of the last one that was read.
    fn by_start(&mut self, after: Option<Place>) -> Result<Option<Vec<u8>>> {
        if let Some(places) = candidates::with_cause(self.txn, self.which, after.as_ref())? {
            return self.at_places(&places);
        }

        let mut merge = Merge::new(self.txn, self.which, after)?;
        while let Some(place) = merge.next_place()? {
            self.add(&place.key)?;
            if self.is_full() && !merge.is_at_end() {
                return Ok(Some(place.to_cursor()));
            }
        }
        Ok(None)
    }

    fn at_places(&mut self, places: &[Place]) -> Result<Option<Vec<u8>>> {
        for place in places {
            self.add(&place.key)?;
            if self.is_full() && Some(place) != places.last() {
                return Ok(Some(place.to_cursor()));
            }
        }
        Ok(None)
    }

    /// Adds open instances. The cursor is the prefix of the next one in `saga_cause`.
    fn open_by_id(&mut self, from: &[u8]) -> Result<Option<Vec<u8>>> {
        let prefixes =
            if self.stamp.is_complete() { candidates::with_status(self.txn, self.which)? } else { None };
        let Some(mut prefixes) = prefixes else {
            return self.by_prefix(Table::SagaCause, from, keys::instance_of);
        };

        for prefix in prefixes.split_off(from) {
            if self.is_full() {
                return Ok(Some(prefix));
            }
            self.add(&keys::instance_of(&prefix))?;
        }
        Ok(None)
    }

    /// Adds the instances whose ids have this beginning, and skips the others of each tenant and saga.
    fn with_id_prefix(&mut self, id_prefix: &EntityId, from: &[u8]) -> Result<Option<Vec<u8>>> {
        // An id that is only `_` is escaped, but the same character in a longer id is not.
        let tokens = if id_prefix.as_str() == "_" {
            vec![id_prefix.token(), "_".to_owned()]
        } else {
            vec![id_prefix.token()]
        };

        let mut from = from.to_vec();
        while let Some(key) = self.first_key(Table::Saga, &from)? {
            if self.is_full() {
                return Ok(Some(key));
            }

            let scope = before_last_part(&key, Table::Saga)?;
            let mut wanted = tokens.iter().map(|token| [scope, token.as_bytes()].concat());
            from = match wanted.find(|wanted| key.starts_with(wanted) || key < *wanted) {
                Some(wanted) if key.starts_with(&wanted) => {
                    self.add(&key)?;
                    [&key[..], &[0]].concat()
                }
                // A jump does not count as a row: it is cheap, and there are few for each tenant and saga.
                Some(wanted) => wanted,
                None => [scope, &[u8::MAX]].concat(),
            };
        }
        Ok(None)
    }

    /// The first key of the tenant in a table, from this one on.
    fn first_key(&self, table: Table, from: &[u8]) -> Result<Option<Vec<u8>>> {
        table.first_key(&OfTenant(self.txn, self.which.tenant.as_ref()), from)
    }

    /// Adds the matching instances in the order of their keys, starting at the key `from`.
    fn all(&mut self, from: &[u8]) -> Result<Option<Vec<u8>>> {
        let txn = OfTenant(self.txn, self.which.tenant.as_ref());
        for row in Table::Saga.rows(&txn, b"").starting_at(from) {
            let (key, _) = row?;
            if self.is_full() {
                return Ok(Some(key));
            }
            self.add(&key)?;
        }
        Ok(None)
    }

    /// Adds one instance for each group of keys that differ only after their last colon, and skips the rest of the group.
    /// `instance_key` turns the common prefix of a group into the key of its instance.
    fn by_prefix(
        &mut self,
        table: Table,
        from: &[u8],
        instance_key: impl Fn(&[u8]) -> Vec<u8>,
    ) -> Result<Option<Vec<u8>>> {
        let mut from = from.to_vec();
        while let Some(key) = self.first_key(table, &from)? {
            let prefix = before_last_part(&key, table)?;
            if self.is_full() {
                return Ok(Some(prefix.to_vec()));
            }

            self.add(&instance_key(prefix))?;
            // Keys are text, so this byte sorts after all keys of the group.
            from = [prefix, &[u8::MAX]].concat();
        }
        Ok(None)
    }

    /// Adds finished instances, the last one first.
    ///
    /// The cursor is `TIME:KEY` of the last row of the page. If the page ends because it has read too many rows, it ends
    /// between two milliseconds, and the key is empty: the last row may be of another tenant.
    fn finished(&mut self, from: &[u8]) -> Result<Option<Vec<u8>>> {
        let (at, row) = parse_cursor_by_end(from).unwrap_or((u64::MAX, ""));
        let start = [FinishedKind::Instance.byte()];
        let end = retention::finished(FinishedKind::Instance, Wall::from_ms(at), row.as_bytes());

        // `Ok(None)` while the scan goes on. `Ok(Some(key))` ends the page, with the key for the cursor.
        let mut result = Ok(None);
        let mut last_at = at;
        let mut last_row = Vec::new();
        let txn = self.txn;
        txn.scan_backwards(Table::Ended, &start[..]..&end[..], &mut |index, _| {
            result = match retention::parse_finished(index) {
                None => Err(Table::Ended.corrupt("not an instance")),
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
    use crate::saga::queries::StatusFilter;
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
                    .map(|cause| (Table::SagaCause, crate::saga::Owned::Causes.key_for(&key, cause)))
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
        #![proptest_config(ProptestConfig::with_cases(64))]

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
