//! The stored form of an application: its files and variables, and what its deployment has added.
//!
//! The bucket of versions has one for each deployment. A journal in a stream has the one that its owner runs.
//!
//! Variables are replaced before anything is hashed, so they belong to the version. Secrets, settings and time zones stay with
//! the nodes.

use super::{App, Diagnostic, Overrides, SourceFile};
use crate::program::Natives;
use cloudlysis_machine::calendar::Zones;
use cloudlysis_machine::wire::id::Name;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What an application has because it was deployed. One from a folder has the default.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Deployment {
    /// The first one is 1.
    pub version: u32,
    /// The hashes of the definitions of sagas whose errors a deployer has accepted. Their programs run although they lack a field.
    pub accepted: BTreeSet<String>,
    /// By aggregate type, the names of the new unique values, which the stored aggregates must claim first.
    pub unclaimed: BTreeMap<Name, BTreeSet<Name>>,
    /// By the hash of the definition of a saga, the version that has brought it.
    pub definitions: BTreeMap<String, u32>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredApp {
    /// The text of each file, by its path.
    pub files: BTreeMap<String, String>,
    /// The values that replace those of `app.yaml`.
    pub variables: BTreeMap<String, String>,
    pub deployment: Deployment,
}

impl StoredApp {
    #[must_use]
    pub fn source_files(&self) -> Vec<SourceFile> {
        self.files.iter().map(|(path, text)| SourceFile { path: path.clone(), text: text.clone() }).collect()
    }

    #[must_use]
    pub fn fingerprint(&self) -> String {
        super::fingerprint(&self.source_files())
    }

    /// # Errors
    /// All errors, in the order of the files.
    pub fn load(&self, zones: &Zones, natives: &Natives) -> Result<App, Vec<Diagnostic>> {
        let overrides =
            Overrides { environment: self.variables.clone(), zones: zones.clone(), ..Overrides::default() };
        Ok(App::load_with(&self.source_files(), &overrides, natives)?.deployed(self.deployment.clone()))
    }
}

impl App {
    /// 0 if it comes from a folder.
    #[must_use]
    pub const fn version(&self) -> u32 {
        self.deployment.version
    }

    #[must_use]
    pub fn stored(&self) -> StoredApp {
        let files = self.sources.texts().clone();
        StoredApp { files, variables: self.variables.clone(), deployment: self.deployment.clone() }
    }

    /// The same as a deployed version.
    #[must_use]
    pub fn deployed(mut self, deployment: Deployment) -> Self {
        for (name, aggregate) in &mut self.aggregates {
            Arc::make_mut(aggregate).awaits_claims = deployment.unclaimed.contains_key(name);
        }
        for saga in self.sagas.values_mut() {
            Arc::make_mut(saga).today.accepted.clone_from(&deployment.accepted);
        }
        Self { deployment, ..self }
    }
}
