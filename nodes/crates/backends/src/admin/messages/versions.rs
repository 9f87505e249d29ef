//! The requests and responses for plans and deployments.

use crate::versions::Versions;
use cloudlysis_core::manifest::StoredApp;
use cloudlysis_core::plan::Plan;
use cloudlysis_core::saga::queries::open_work::OpenWork;
use cloudlysis_io_nats::versions::Claims;
use cloudlysis_process::probes::Probes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct VersionsQuery {
    pub before: Option<u32>,
    pub limit: Option<usize>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VersionsPage<V = ListedVersion> {
    pub versions: Vec<V>,
    /// The value of `before` for the next page.
    pub next: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedVersion {
    /// 0 is the folder that ran before the first deployment.
    pub version: u32,
    pub active: bool,
    pub author: Option<String>,
    /// RFC 3339.
    pub at: String,
    pub changes: Vec<String>,
    pub accepted: Vec<String>,
    pub rollback_to: Option<u32>,
    /// Present if it has brought a unique value.
    pub claims: Option<Claims>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OpenInstances {
    /// By the version that has brought their definition.
    pub instances: BTreeMap<u32, u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
pub struct ActiveQuery {
    pub after: u32,
}

/// Without `files` and `version`, it names the version before the active one.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CandidateBody {
    pub files: Option<BTreeMap<String, String>>,
    pub version: Option<u32>,
    /// They replace those of the active version.
    pub variables: BTreeMap<String, String>,
    /// The variables that get their value from `app.yaml` again.
    pub reset: BTreeSet<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Candidate {
    pub app: StoredApp,
    /// The active version, whose variables it has inherited.
    pub from_version: u32,
    pub rollback_to: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeployBody {
    pub app: StoredApp,
    /// That of all partitions.
    pub work: OpenWork,
    /// The ids of the errors that do not stop the deployment.
    #[serde(default)]
    pub accept: BTreeSet<String>,
    /// Warnings stop the deployment too.
    #[serde(default)]
    pub strict: bool,
    /// The version that must be active.
    #[serde(default)]
    pub expect: Option<u32>,
    #[serde(default)]
    pub rollback_to: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum Planned {
    /// The index lacks events. The same request continues it.
    Indexing { read: u64, of: u64 },
    /// Nothing was deployed.
    Planned(Plan),
    /// This version has the application. If it had that before the request, the plan is empty.
    Active {
        version: u32,
        plan: Plan,
        #[serde(default)]
        awaited: Awaited,
    },
}

/// The processes that may still use an earlier version.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Awaited {
    /// The URLs of those that are registered.
    pub processes: BTreeSet<String>,
    /// After this time, a silent process can no longer do that.
    pub lease_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeVersionBody {
    pub app: Option<StoredApp>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeVersion {
    pub name: String,
    /// The address under which it is a member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// `None` if the process has not responded.
    pub version: Option<u32>,
    pub is_ready: bool,
    /// Why it cannot run the application of the request, or else the active version.
    pub problem: Option<String>,
}

impl NodeVersion {
    pub async fn of(probes: &Probes, versions: &Versions, body: NodeVersionBody) -> Self {
        let problem = match body.app {
            Some(app) => versions.load(app).await.err(),
            None => {
                // Somebody waits for a deployment.
                versions.expect(0);
                versions.problem()
            }
        };
        Self {
            name: probes.name(),
            url: probes.info()["url"].as_str().map(str::to_owned),
            version: Some(versions.running()),
            is_ready: probes.is_settled(),
            problem,
        }
    }
}
