//! The settings `placement` and `subject_filters`: the source of the tenants' placement.

use super::{Diagnostic, Key, NodeKind, Settings};
use cloudlysis_core::placement::{HashPart, Placement, PlacementError};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::subject::Filter;
use std::collections::BTreeMap;

/// Where the placement of the tenants is defined.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PlacementFrom {
    /// Nowhere: all tenants are in partition 0.
    All,
    /// In the bucket `TENANT_PLACEMENT`.
    Bucket,
    /// In the setting itself.
    Map(Placement),
    /// Nowhere: the node is a replica of partition 0 with only these tenants. Replicas may overlap, so the parts can change.
    Hash(HashPart),
}

impl PlacementFrom {
    pub(super) fn parse(text: &str) -> Result<Self, PlacementError> {
        if let Some(part) = text.strip_prefix("hash:") {
            return HashPart::parse(part)
                .map(Self::Hash)
                .ok_or_else(|| PlacementError::Part(part.to_owned()));
        }

        match text {
            "all" => Ok(Self::All),
            "bucket" => Ok(Self::Bucket),
            map => Placement::parse(map).map(Self::Map),
        }
    }
}

impl Settings {
    /// The tenants that `subject_filters` names, or `None` if it selects all. The error is the rule that the filters break.
    ///
    /// A filter selects only tenants. If it left out some messages of a tenant, views and sagas would be wrong without an error.
    pub(super) fn placement_by_filters(&self) -> Result<Option<Placement>, String> {
        let filters = self.list(Key::SubjectFilters).map(Filter::parse).collect::<Result<Vec<_>, _>>();
        let filters = filters.map_err(|error| format!("filters such as `tenant.acme.>`: {error}"))?;
        let classes: &[&str] = match self.node() {
            NodeKind::Runner | NodeKind::All => &["aggregate", "effect", "effect_result", "workflow_event"],
            NodeKind::Aggregate | NodeKind::Gateway | NodeKind::Projection | NodeKind::Sink => &["aggregate"],
        };

        let mut placed = BTreeMap::new();
        let mut selects_all = filters.is_empty();
        for filter in &filters {
            let token = filter.as_str().split('.').nth(1).filter(|token| *token != ">").unwrap_or("*");
            for class in classes {
                let needed = format!("tenant.{token}.{class}.*.*");
                let is_covered = |needed: Filter| filters.iter().any(|filter| filter.covers(&needed));
                if !Filter::parse(&needed).is_ok_and(is_covered) {
                    return Err(format!(
                        "filters that include `{needed}`, because the node needs all messages of a tenant"
                    ));
                }
            }

            if token == "*" {
                selects_all = true;
                continue;
            }
            let tenant = TenantId::from_token(token)
                .ok_or_else(|| format!("filters with tenants, but `{token}` is none"))?;
            placed.insert(tenant, self.partition());
        }

        if selects_all {
            return Ok(None);
        }
        if self.text(Key::Placement) != "all" {
            return Err("empty when `placement` is set".to_owned());
        }
        Placement::of(placed).map(Some).map_err(|error| format!("shorter: {error}"))
    }

    /// Checks `placement`, and that `partition` is 0 if partition 0 has all tenants.
    pub(super) fn invalid_placement(&self) -> Option<Diagnostic> {
        if !self.values.contains_key(&Key::Placement) {
            return None;
        }
        let by_filters = match self.placement_by_filters() {
            Ok(placement) => placement,
            Err(rule) => return self.conflict(Key::SubjectFilters, rule),
        };

        match PlacementFrom::parse(self.text(Key::Placement)) {
            Err(error) => {
                let rule = format!("`all`, `bucket`, `hash:PART/COUNT` or TENANT=PARTITION,…: {error}");
                self.conflict(Key::Placement, rule)
            }
            Ok(PlacementFrom::Hash(_)) if self.node() != NodeKind::Projection => {
                self.conflict(Key::Placement, "a `hash:` only for a separate projection node".to_owned())
            }
            Ok(PlacementFrom::All | PlacementFrom::Hash(_))
                if self.partition() != 0 && by_filters.is_none() =>
            {
                let rule = format!("0 when `{}` is `{}`", Key::Placement.name(), self.text(Key::Placement));
                self.conflict(Key::Partition, rule)
            }
            Ok(_)
                if self.node() == NodeKind::Runner
                    && self.number(Key::Partitions) > 1
                    && !self.shares_partitions() =>
            {
                self.conflict(
                    Key::Partitions,
                    "1, unless `journal` is `stream` and `placement` is `all`".to_owned(),
                )
            }
            Ok(_) => None,
        }
    }
}
