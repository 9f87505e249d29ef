//! Preconditions of a command on the aggregate's version: `If-Match` and `If-None-Match` of RFC 9110, section 13.
//!
//! The entity tag of an aggregate is its version. An aggregate without events has no tag, so `*` does not match it.

use serde::{Deserialize, Serialize};

/// The maximum number of versions in one condition.
pub const VERSIONS_MAX: usize = 64;

/// The condition that the aggregate's version must meet when the command is executed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Precondition {
    /// The version must be one of these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_match: Option<Versions>,
    /// The version must be none of these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_none_match: Option<Versions>,
}

/// A set of versions. Version 0 (no events) is never part of it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Versions {
    /// Every version.
    Any,
    /// Exactly these versions. The list is empty when none of the tags is a version.
    OneOf(Vec<u64>),
}

impl Versions {
    fn has(&self, version: u64) -> bool {
        version > 0
            && match self {
                Self::Any => true,
                Self::OneOf(all) => all.contains(&version),
            }
    }
}

impl Precondition {
    /// Whether the condition holds at this version; 0 means that there are no events.
    #[must_use]
    pub fn holds(&self, version: u64) -> bool {
        let is_allowed = self.if_match.as_ref().is_none_or(|versions| versions.has(version));
        let is_excluded = self.if_none_match.as_ref().is_some_and(|versions| versions.has(version));
        is_allowed && !is_excluded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_follow_rfc_9110() {
        let one_of = |versions: &[u64]| Some(Versions::OneOf(versions.to_vec()));
        for (if_match, if_none_match, at) in [
            (None, None, [true, true, true]),
            (Some(Versions::Any), None, [false, true, true]),
            (one_of(&[2, 7]), None, [false, false, true]),
            (one_of(&[0]), None, [false, false, false]),
            (one_of(&[]), None, [false, false, false]),
            (None, Some(Versions::Any), [true, false, false]),
            (None, one_of(&[2]), [true, true, false]),
            (None, one_of(&[]), [true, true, true]),
            (Some(Versions::Any), one_of(&[1]), [false, false, true]),
        ] {
            let precondition = Precondition { if_match, if_none_match };
            assert_eq!([0, 1, 2].map(|version| precondition.holds(version)), at, "{precondition:?}");
        }
    }
}
