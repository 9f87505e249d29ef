//! The data of each tenant as rules read it, and the checks of the rules.
//!
//! `always` is checked after each change, but only for what has changed. A rule over whole lists reads them again each time.

use super::{CheckResult, World};
use crate::flow;
use crate::named::Named as _;
use crate::simulation::Simulation;
use crate::simulation::format::{Collection, QUERIES, Rule, When};
use crate::simulation::story::Violation;
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A rule may read all data of a tenant, so it has more gas than a program.
const GAS_MAX: u64 = 100 * GAS_MAX_DEFAULT;

#[derive(Clone, PartialEq, Debug)]
struct DataChange {
    tenant: TenantId,
    collection: Collection,
    /// The name of the list in the collection.
    name: Name,
    /// The position of the item; `None` if items have moved.
    item: Option<usize>,
}

#[derive(Clone, Debug)]
pub(super) struct Data {
    collections: BTreeMap<(TenantId, Collection), Value>,
    /// What has changed since the last check.
    changed: Vec<DataChange>,
    /// Whether the violation is about views, so that the story shows them.
    pub(super) views_matter: bool,
}

impl Data {
    pub(super) fn new(simulation: &Simulation) -> Self {
        let mut data = Self { collections: BTreeMap::new(), changed: Vec::new(), views_matter: false };
        data.prepare_for(simulation, true);
        data
    }

    /// Adds the lists that the rules of a version can read, and empties those that are filled again.
    pub(super) fn prepare_for(&mut self, simulation: &Simulation, has_new_views: bool) {
        self.changed.clear();
        self.collections.retain(|(_, collection), _| match collection {
            Collection::Aggregates | Collection::Events => false,
            Collection::Views => !has_new_views,
            Collection::Sagas | Collection::Effects => true,
        });

        for tenant in &simulation.tenants {
            for collection in Collection::ALL {
                let lists =
                    self.collections.entry((tenant.clone(), *collection)).or_insert_with(|| json!({}));
                for name in collection.members(&simulation.app) {
                    if lists.get(name.as_str()).is_none() {
                        lists[name.as_str()] = json!([]);
                    }
                }
            }
        }
    }

    pub(super) fn get(&self, tenant: &TenantId, collection: Collection) -> &Value {
        self.collections.get(&(tenant.clone(), collection)).unwrap_or(&Value::Null)
    }

    /// Changes a list, and notes that for the next check. `change` returns the position of the changed item, or `None` if
    /// items have moved.
    fn change(
        &mut self,
        tenant: &TenantId,
        collection: Collection,
        name: &Name,
        change: impl FnOnce(&mut Vec<Value>) -> Option<usize>,
    ) {
        let lists = self.collections.get_mut(&(tenant.clone(), collection));
        if let Some(Value::Array(items)) = lists.and_then(|lists| lists.get_mut(name.as_str())) {
            self.changed.push(DataChange {
                tenant: tenant.clone(),
                collection,
                name: name.clone(),
                item: change(items),
            });
        }
    }

    pub(super) fn push(&mut self, tenant: &TenantId, collection: Collection, name: &Name, item: Value) {
        self.change(tenant, collection, name, |items| {
            items.push(item);
            Some(items.len() - 1)
        });
    }

    /// Adds, replaces or removes the item with an id. The items are in the order in which they were added.
    pub(super) fn set(
        &mut self,
        collection: Collection,
        (tenant, name, id): &(TenantId, Name, EntityId),
        value: Option<Value>,
    ) {
        self.change(tenant, collection, name, |items| {
            let at = items.iter().rposition(|item| item["id"] == id.as_str());
            let Some(value) = value else {
                items.remove(at?);
                return None;
            };

            let mut item = if value.is_object() { value } else { json!({ "value": value }) };
            item["id"] = json!(id);
            match at {
                Some(at) => items[at] = item,
                None => items.push(item),
            }
            Some(at.unwrap_or(items.len() - 1))
        });
    }

    /// Evaluates a rule, for one named item if it has a list. A violation shows the values that the rule has read.
    fn violation(
        &self,
        rule: &Rule,
        tenant: &TenantId,
        queries: Option<&Value>,
        item: Option<(&str, &Value)>,
    ) -> Option<Violation> {
        let collections =
            rule.reads.iter().map(|collection| (collection.name(), self.get(tenant, *collection)));
        let inputs: Vec<_> =
            collections.chain(queries.map(|results| (QUERIES, results))).chain(item).collect();
        let titled = |title| Violation::new(title, Some(rule.location.clone()));
        let mut violation = match rule.condition.holds(&inputs, &mut Gas::new(GAS_MAX)) {
            Ok(true) => return None,
            Ok(false) => titled(rule.title.clone()),
            Err(error) => {
                titled(format!("the rule `{}` cannot be evaluated", rule.title)).with(error.to_string())
            }
        };

        let mut values = rule.condition.values(&inputs, &mut Gas::new(GAS_MAX));

        // A rule over whole lists that names no single value shows those lists.
        if values.is_empty() && item.is_none() {
            values.extend(inputs.iter().map(|(name, value)| (*name, (*value).clone())));
        }
        let values = item.into_iter().chain(values.iter().map(|(name, value)| (*name, value)));
        violation.details.extend(values.map(|(name, value)| format!("{name} = {}", flow::line(value))));
        Some(violation)
    }
}

impl World<'_> {
    /// Checks `always` for what has changed.
    pub(super) fn check_changes(&mut self) -> CheckResult {
        let changes = std::mem::take(&mut self.data.changed);
        // `given` may break a rule on the way, so it is checked once, at its end.
        let is_sending_given = self.began_ms.is_none();
        // No rule can hold after the broker has lost events, or while the world erases its aggregates.
        if is_sending_given || self.has_lost_messages() || self.erased_at_ms.is_some() {
            return Ok(());
        }

        for DataChange { tenant, collection, name, item } in changes {
            let changed_list = Some((collection, name));
            let rules = self.simulation.rules.iter().enumerate();
            for (position, rule) in rules.filter(|(_, rule)| rule.when == When::Always) {
                if rule.reads.contains(&collection) {
                    // It reads the whole collection, so the change can break it for any item.
                    self.check_rule(position, &tenant, None)?;
                } else if rule.for_each == changed_list {
                    self.check_rule(position, &tenant, item)?;
                }
            }
        }
        Ok(())
    }

    /// Checks all rules of one kind for all tenants.
    pub(super) fn check_rules(&mut self, when: When) -> CheckResult {
        for (at, _) in self.simulation.rules.iter().enumerate().filter(|(_, rule)| rule.when == when) {
            self.simulation.tenants.iter().try_for_each(|tenant| self.check_rule(at, tenant, None))?;
        }
        Ok(())
    }

    /// The rows or groups of the named queries, if the rule reads them.
    fn run_queries(&self, rule: &Rule, tenant: &TenantId) -> Result<Option<Value>, Violation> {
        let mut all = rule.queries.clone();
        for (name, query) in all.iter_mut().filter_map(Value::as_object_mut).flatten() {
            let failure = |why: &str| {
                Violation::new(format!("the query `{name}` fails"), Some(rule.location.clone())).with(why)
            };
            let result = self.cluster.query(tenant, query).map_err(|error| failure(&error.to_string()))?;
            let list = result.get("rows").or(result.get("groups"));
            *query = list.ok_or_else(|| failure("its role does not allow it"))?.clone();
        }
        Ok(all)
    }

    /// Checks the rule at `position`: for the item at `only` in its list, or else for all items.
    fn check_rule(&mut self, position: usize, tenant: &TenantId, only: Option<usize>) -> CheckResult {
        let rule = &self.simulation.rules[position];
        let queries = self.run_queries(rule, tenant)?;
        let items = match &rule.for_each {
            Some((collection, name)) => {
                let all = self.data.get(tenant, *collection)[name.as_str()]
                    .as_array()
                    .map_or(&[][..], Vec::as_slice);
                let selected = only.and_then(|at| all.get(at..=at)).unwrap_or(all);
                selected.iter().map(|item| Some((name.as_str(), item))).collect()
            }

            // A rule without a list is evaluated once.
            None => vec![None],
        };

        for item in items {
            self.totals.rules.insert((self.simulation.app.version(), position));
            let Some(mut violation) = self.data.violation(rule, tenant, queries.as_ref(), item) else {
                continue;
            };

            if self.simulation.tenants.len() > 1 {
                violation.details.push(format!("for tenant {}", tenant.token()));
            }
            self.data.views_matter = queries.is_some()
                || rule.reads.contains(&Collection::Views)
                || matches!(rule.for_each, Some((Collection::Views, _)));
            return Err(violation);
        }
        Ok(())
    }
}
