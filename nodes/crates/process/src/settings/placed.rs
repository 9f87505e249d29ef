//! The setting `placement`: the source of the tenants' placement.

use super::{Diagnostic, Key, NodeKind, Settings};
use cloudlysis_core::placement::{Placement, PlacementError};

/// Where the placement of the tenants is defined.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PlacementFrom {
    /// Nowhere: all tenants are in partition 0.
    All,
    /// In the bucket `TENANT_PLACEMENT`.
    Bucket,
    /// In the setting itself.
    Map(Placement),
}

impl PlacementFrom {
    pub(super) fn parse(text: &str) -> Result<Self, PlacementError> {
        match text {
            "all" => Ok(Self::All),
            "bucket" => Ok(Self::Bucket),
            map => Placement::parse(map).map(Self::Map),
        }
    }
}

impl Settings {
    /// Checks `placement`, and that `partition` is 0 if partition 0 has all tenants.
    pub(super) fn invalid_placement(&self) -> Option<Diagnostic> {
        let conflict = |key: Key, rule: String| {
            let (value, origin) = self.values.get(&key)?.clone();
            Some(Diagnostic::Conflict { name: key.name(), value, origin, rule })
        };

        if !self.values.contains_key(&Key::Placement) {
            return None;
        }
        match PlacementFrom::parse(self.text(Key::Placement)) {
            Err(error) => {
                let rule = format!("`all`, `bucket` or TENANT=PARTITION,…: {error}");
                conflict(Key::Placement, rule)
            }
            Ok(PlacementFrom::All) if self.partition() != 0 => {
                let rule = format!("0 when `{}` is `all`", Key::Placement.name());
                conflict(Key::Partition, rule)
            }
            Ok(_)
                if self.node() == NodeKind::Runner
                    && self.number(Key::Partitions) > 1
                    && !self.shares_partitions() =>
            {
                conflict(
                    Key::Partitions,
                    "1, unless `journal` is `stream` and `placement` is `all`".to_owned(),
                )
            }
            Ok(_) => None,
        }
    }
}
