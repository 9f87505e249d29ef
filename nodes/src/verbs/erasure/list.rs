//! Reads a saved list of erasures. Nothing is erased unless the whole file is valid.
//!
//! The file has one JSON object for each erasure. Line breaks do not matter, so it may have passed through `jq`.

use super::Target;
use crate::cli::NodeArguments;
use crate::verbs::{VerbError, output};
use cloudlysis_backends::admin::messages::erasures::EraseBody;
use cloudlysis_core::operator::REASON_BYTES_MAX;
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_import::read_text;
use serde::Deserialize;
use std::fmt::Display;
use std::fs::File;
use std::path::Path;

/// Marks a reason that names the first request.
const FIRST: &str = "first requested";

#[derive(Deserialize)]
struct Listed {
    tenant_id: TenantId,
    aggregate: Name,
    id: EntityId,
    #[serde(default)]
    reason: Option<String>,
    #[serde(default)]
    requested_by: Option<String>,
    #[serde(default)]
    requested_at: Option<String>,
}

impl Listed {
    /// The new event has another caller and time, so its reason names the first ones, if they fit.
    fn reason(&self) -> String {
        let reason = self.reason.as_deref().unwrap_or("erased by the application");
        let at = self.requested_at.as_ref().map(|at| format!(" at {at}")).unwrap_or_default();
        let by = self.requested_by.as_ref().map(|by| format!(" by {by}")).unwrap_or_default();

        let whole = format!("{reason}; {FIRST}{at}{by}");
        if reason.contains(FIRST) || whole.len() > REASON_BYTES_MAX / 2 { reason.to_owned() } else { whole }
    }
}

/// The aggregates of a file. If `node` has a tenant, those of other tenants are left out.
pub(super) fn read(file: &Path, node: &NodeArguments) -> Result<Vec<Target>, VerbError> {
    let invalid = |error: &dyn Display| VerbError::Argument(format!("--from {}: {error}", file.display()));
    let opened = File::open(file).map_err(|error| invalid(&error))?;
    let text = read_text(opened).map_err(|error| invalid(&error))?;

    let mut targets = Vec::new();
    for listed in serde_json::Deserializer::from_str(&text).into_iter() {
        let listed: Listed = listed
            .map_err(|error| invalid(&format!("{error}; expected the output of `erasure ls --json`")))?;
        let Listed { tenant_id, aggregate, id, .. } = &listed;

        let tenant = output::tenant(tenant_id);
        if node.tenant.as_ref().is_none_or(|wanted| wanted == tenant) {
            targets.push(Target {
                node: NodeArguments { tenant: Some(tenant.to_owned()), ..node.clone() },
                kind: aggregate.to_string(),
                id: id.as_str().to_owned(),
                body: EraseBody { reason: listed.reason(), may_be_new: true },
            });
        }
    }
    Ok(targets)
}
