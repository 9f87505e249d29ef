//! `cloudlysis aggregate claim`: lets all aggregates of a type claim the unique values that they have.
//!
//! It finds the aggregates in the stream of events, so of two with the same value, the older one gets it. Their ids are kept
//! in memory.

use crate::cli::NodeArguments;
use crate::verbs::output::cell;
use crate::verbs::request::call;
use crate::verbs::response::NodeResponse;
use crate::verbs::{VerbError, print, progress};
use cloudlysis_backends::admin::events::{EventsPage, Record};
use cloudlysis_backends::admin::messages::aggregates::Claimed;
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::wire::id::{EntityId, TenantId};
use serde_json::json;
use std::collections::BTreeSet;

pub(super) async fn run(node: &NodeArguments, kind: &str) -> Result<(), VerbError> {
    let mut seen = BTreeSet::new();
    let mut problems = 0;
    let mut next = Some(0);
    while let Some(after) = next {
        let query = json!({ "aggregate": kind, "after": after, "limit": 1_000 });
        let page: NodeResponse<EventsPage> = call(node, Operation::EventList, &[], &query).await?;
        let page = page.read()?;

        for Record { tenant_id, id, .. } in page.events {
            if let Some((tenant, id)) = tenant_id.zip(id)
                && seen.insert((tenant.clone(), id.clone()))
            {
                problems += usize::from(!claim(node, &tenant, kind, &id).await?);
            }
        }
        progress(&format!("{} aggregate(s) checked", seen.len()));
        next = page.next;
    }

    if seen.is_empty() {
        progress(&format!("no events: check the tenant, and the type `{}`", cell(kind)));
    }
    if problems == 0 {
        return Ok(());
    }
    let detail =
        format!("{problems} aggregate(s) have not got their values: change them, and repeat this command");
    Err(VerbError::Refused { code: "not_unique".to_owned(), detail })
}

/// Returns whether the aggregate has got its values. If not, prints why.
async fn claim(
    node: &NodeArguments,
    tenant: &TenantId,
    kind: &str,
    id: &EntityId,
) -> Result<bool, VerbError> {
    let of_tenant = node.of_tenant(tenant.in_requests());
    let claimed: NodeResponse<Claimed> =
        call(&of_tenant, Operation::AggregateClaim, &[kind, id.as_str()], &json!({})).await?;
    let Some(problem) = claimed.read()?.problem else { return Ok(true) };

    print(&if node.json {
        json!({ "tenant_id": tenant, "id": id, "problem": problem }).to_string()
    } else {
        format!("{kind} {} of tenant {}: {problem}", cell(id.as_str()), tenant.token())
    });
    Ok(false)
}
