//! The entries of a work item with `for_rows`: reads of pages, and one command for each row.

use super::WorkRef;
use cloudlysis_machine::wire::envelope::Command;
use cloudlysis_machine::wire::id::{CommandId, EntityId, TenantId, derive_hex};
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowsPart {
    /// It follows the earlier work of its instance, so the view has the events of that work.
    FirstPage,
    NextPage,
    /// The command for the row with this id.
    Command(EntityId),
}

impl RowsPart {
    pub(super) fn lane(&self, WorkRef { tenant, saga, work_id }: &WorkRef) -> String {
        match self {
            Self::FirstPage => super::lane_of_instance(tenant, &saga.saga, &saga.correlation),
            Self::NextPage => lanes_of_rows(tenant, work_id) + "page",
            Self::Command(row) => lanes_of_rows(tenant, work_id) + &derive_hex(&[row.as_str()]),
        }
    }
}

/// The common prefix of the lanes of a work item with `for_rows`.
#[must_use]
pub fn lanes_of_rows(tenant: &TenantId, work: &CommandId) -> String {
    format!("r:{}:{}:", tenant.token(), work.token())
}

/// The payload of a read of a page. The rows must come in the order of their ids.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PageRequest {
    pub filter: String,
    /// If the view no longer accepts this cursor, the response is the first page.
    pub after: String,
    pub limit: usize,
    /// The view must have the events up to this sequence. Without it: all that are stored.
    pub seq: Option<u64>,
}

impl PageRequest {
    #[must_use]
    pub fn of(read: &Command) -> Option<Self> {
        cloudlysis_machine::json::decode_value(&read.payload).ok()
    }
}

/// The reply to it. Its sequence is one up to which the view had the events.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RowsPage {
    pub rows: Vec<(EntityId, Value)>,
    pub next: Option<String>,
    /// How the view computes its ids. Empty if its node is of an earlier release.
    #[serde(default)]
    pub id_rules: Vec<String>,
}
