//! What the next version means for the instances of one definition, however many there are.
//!
//! The runner that stores a definition reviews it. So a plan gets these few sentences, and not the manifests of all versions.

use super::ProgramName;
use cloudlysis_machine::wire::id::Name;
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Review {
    pub saga: Name,
    /// The next version has the same pin.
    pub is_current: bool,
    pub hazards: Vec<Hazard>,
}

/// What an instance would get wrong.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Hazard {
    /// `None` if it concerns the whole definition.
    pub program: Option<ProgramName>,
    pub message: String,
    pub remedy: Option<String>,
    pub scope: HazardScope,
    /// The path that the definition may lack, if a deployer accepts this.
    pub lost_field: Option<String>,
}

/// When a hazard matters, and whether a runner can stop an instance that no plan has counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HazardScope {
    /// Until the instance is migrated. A runner can stop it.
    UntilMigrated,
    /// Also after that: for `correlate`, and for work in flight. A runner can stop it.
    Lasting,
    /// Only if an open instance gets its start again.
    RepeatedStart,
    /// Only if instances are open now.
    OpenInstances,
    /// Also for later instances, which no runner can stop.
    Unguarded,
    /// Only the deployer can know whether it concerns the open instances.
    Possible,
    /// It is no fault: the plan only says what open instances do.
    Note,
    /// The types cannot show whether it is one.
    Unchecked,
}

impl Hazard {
    #[must_use]
    pub const fn new(scope: HazardScope, message: String) -> Self {
        Self { program: None, message, remedy: None, scope, lost_field: None }
    }

    #[must_use]
    pub fn in_program(self, program: Option<ProgramName>) -> Self {
        Self { program, ..self }
    }

    #[must_use]
    pub fn with_remedy(self, remedy: &str) -> Self {
        Self { remedy: Some(remedy.to_owned()), ..self }
    }
}
