//! Programs that are compiled into the binary. Manifests refer to them by name.
//!
//! A name contains a version (`fulfil.placed@2`). A saga instance continues with the version with which it started. So a
//! binary must contain every version that an unfinished instance may still need, and refuses to run without it.
//!
//! The output of a native program must fit the same contract as that of a program in a manifest. A native program must
//! charge its own gas, and the process gives it a time limit. A panic in it stops its partition. It must be a pure function of its inputs.

use super::Program;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

#[derive(Clone, Default)]
pub struct Natives(Arc<BTreeMap<String, Arc<dyn Program>>>);

impl Natives {
    /// Adds a program. It replaces an existing one with the same name.
    #[must_use]
    pub fn with(mut self, name: &str, program: impl Program + 'static) -> Self {
        Arc::make_mut(&mut self.0).insert(name.to_owned(), Arc::new(program));
        self
    }

    #[must_use]
    pub fn get(&self, name: &str) -> Option<Arc<dyn Program>> {
        self.0.get(name).cloned()
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

/// Compares names only: programs with the same name are the same program.
impl PartialEq for Natives {
    fn eq(&self, other: &Self) -> bool {
        self.names().eq(other.names())
    }
}

impl fmt::Debug for Natives {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.names()).finish()
    }
}
