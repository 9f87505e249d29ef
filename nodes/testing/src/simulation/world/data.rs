//! The data of each tenant as rules read it, and the checks of the rules.
//!
//! `always` is checked after each change, but only for what has changed. A rule over whole lists reads them again each time.

use super::{Checked, World};
use crate::flow;
use crate::named::Named as _;
use crate::simulation::Simulation;
use crate::simulation::format::{Collection, When};
use crate::simulation::story::Violation;
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A rule may read all data of a tenant, so it has more gas than a program.
const GAS_MAX: u64 = 100 * GAS_MAX_DEFAULT;

#[derive(Clone, PartialEq, Debug)]
struct Changed {
    tenant: TenantId,
    list: (Collection, Name),
    /// The position of the item; `None` if items have moved.
    item: Option<usize>,
}

#[derive(Clone, Debug)]
pub(super) struct Data {
    collections: BTreeMap<(TenantId, Collection), Value>,
    /// What has changed since the last check.
    changed: Vec<Changed>,
    /// Whether the violation is about views, so that the story shows them.
    pub(super) views_matter: bool,
}

impl Data {
    pub(super) fn new(simulation: &Simulation) -> Self {
        let mut collections = BTreeMap::new();
        for collection in Collection::ALL {
            let empty: Value = collection
                .members(&simulation.app)
                .into_iter()
                .map(|name| (name.as_str(), json!([])))
                .collect();
            collections.extend(
                simulation.tenants.iter().map(|tenant| ((tenant.clone(), *collection), empty.clone())),
            );
        }
        Self { collections, changed: Vec::new(), views_matter: false }
    }

    pub(super) fn get(&self, tenant: &TenantId, collection: Collection) -> &Value {
        self.collections.get(&(tenant.clone(), collection)).unwrap_or(&Value::Null)
    }

    fn change(
        &mut self,
        tenant: &TenantId,
        collection: Collection,
        name: &Name,
        change: impl FnOnce(&mut Vec<Value>) -> Option<usize>,
    ) {
        let lists = self.collections.get_mut(&(tenant.clone(), collection));
        if let Some(Value::Array(items)) = lists.and_then(|lists| lists.get_mut(name.as_str())) {
            self.changed.push(Changed {
                tenant: tenant.clone(),
                list: (collection, name.clone()),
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
}

impl World<'_> {
    /// Checks `always` for what has changed.
    pub(super) fn check_changes(&mut self) -> Checked {
        let changes = std::mem::take(&mut self.data.changed);
        if self.began_ms.is_none() || self.outages.loss.is_some() {
            return Ok(());
        }
        for Changed { tenant, list, item } in changes {
            for (at, rule) in
                self.simulation.rules.iter().enumerate().filter(|(_, rule)| rule.when == When::Always)
            {
                if rule.reads.contains(&list.0) {
                    self.check_rule(at, &tenant, None)?;
                } else if rule.for_each.as_ref() == Some(&list) {
                    self.check_rule(at, &tenant, item)?;
                }
            }
        }
        Ok(())
    }

    /// Checks all rules of one kind for all tenants.
    pub(super) fn check_rules(&mut self, when: When) -> Checked {
        for (at, _) in self.simulation.rules.iter().enumerate().filter(|(_, rule)| rule.when == when) {
            self.simulation.tenants.iter().try_for_each(|tenant| self.check_rule(at, tenant, None))?;
        }
        Ok(())
    }

    /// Checks a rule for one item of its list, or for all.
    fn check_rule(&mut self, at: usize, tenant: &TenantId, only: Option<usize>) -> Checked {
        let rule = &self.simulation.rules[at];
        let items: Vec<Option<(&str, &Value)>> = match &rule.for_each {
            Some((collection, name)) => {
                let all = self.data.get(tenant, *collection)[name.as_str()]
                    .as_array()
                    .map_or(&[][..], Vec::as_slice);
                only.and_then(|at| all.get(at..=at))
                    .unwrap_or(all)
                    .iter()
                    .map(|item| Some((name.as_str(), item)))
                    .collect()
            }
            None => vec![None],
        };
        for item in items {
            self.totals.rules.insert(at);
            let collections =
                rule.reads.iter().map(|collection| (collection.name(), self.data.get(tenant, *collection)));
            let inputs: Vec<_> = collections.chain(item).collect();
            let location = || Some(rule.location.clone());
            let mut violation = match rule.condition.holds(&inputs, &mut Gas::new(GAS_MAX)) {
                Ok(true) => continue,
                Ok(false) => Violation::new(rule.title.clone(), location()),
                Err(error) => {
                    Violation::new(format!("the rule `{}` cannot be evaluated", rule.title), location())
                        .with(error.to_string())
                }
            };
            let mut values = rule.condition.values(&inputs, &mut Gas::new(GAS_MAX));
            if values.is_empty() && item.is_none() {
                values.extend(inputs.iter().map(|(name, value)| (*name, (*value).clone())));
            }
            let values = item.into_iter().chain(values.iter().map(|(name, value)| (*name, value)));
            violation.details.extend(values.map(|(name, value)| format!("{name} = {}", flow::line(value))));
            violation.details.extend(
                (self.simulation.tenants.len() > 1).then(|| format!("for tenant {}", tenant.token())),
            );
            self.data.views_matter = rule.reads.contains(&Collection::Views)
                || matches!(rule.for_each, Some((Collection::Views, _)));
            return Err(violation);
        }
        Ok(())
    }
}
