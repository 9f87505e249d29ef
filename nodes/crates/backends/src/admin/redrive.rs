//! Operations on dead letters: select, replay and discard them, and skip or edit single messages.
//!
//! Selections are read from committed rows. All other requests go to the machine ([`operator`](cloudlysis_process::operator)).

use super::{fields, rows};
use cloudlysis_core::dead_letters::operate::{DeadLetterResult, EDITED_BYTES_MAX, Operation, Verb};
use cloudlysis_core::dead_letters::selection::{PER_SECOND_MAX, Selection, SelectionId};
use cloudlysis_core::dead_letters::{DeadLetterKey, DeadLetters, KeyFilter};
use cloudlysis_core::json::{self, DEAD_LETTER_DEPTH_MAX, TooDeep};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::operator::OperatorClient;
use serde::{Deserialize, Serialize};

/// The default number of messages that are replayed in a second.
const PER_SECOND: u32 = 100;

/// Performs operations on the dead letters of one node.
#[derive(Clone, Debug)]
pub struct Redrive {
    pub snapshots: Snapshots,
    pub operator: OperatorClient,
}

/// A selection and its id.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NamedSelection {
    #[serde(rename = "selection")]
    pub id: SelectionId,
    #[serde(flatten)]
    pub selection: Selection,
}

fn key(text: &str) -> Result<DeadLetterKey, AdminError> {
    let invalid =
        || AdminError::invalid("key", format!("`{text}` is not a valid key; `dlq ls` lists the keys"));
    DeadLetterKey::parse(text).ok_or_else(invalid)
}

/// Parses the id of a selection.
///
/// # Errors
/// When it is invalid.
pub fn selection(text: &str) -> Result<SelectionId, AdminError> {
    let detail = || format!("`{text}` is not a valid selection; `dlq selections` lists the selections");
    SelectionId::parse(text).ok_or_else(|| AdminError::invalid("selection", detail()))
}

/// A request to select blocked keys: those of one group, one key, or all.
///
/// # Errors
/// When a field is invalid.
pub fn select(
    group: Option<String>,
    text: Option<&str>,
    after: String,
    reason: &str,
) -> Result<Verb, AdminError> {
    let which = KeyFilter { tenant: None, group, key: text.map(key).transpose()? };
    Ok(Verb::Select { which, after, reason: fields::reason(reason)? })
}

/// A request to replay a selection.
///
/// # Errors
/// When a field is invalid.
pub fn replay(text: &str, per_second: Option<u32>, migrate: bool) -> Result<Verb, AdminError> {
    let selection = selection(text)?;
    let per_second = per_second.unwrap_or(PER_SECOND);
    if !(1..=PER_SECOND_MAX).contains(&per_second) {
        return Err(AdminError::invalid(
            "per_second",
            format!("expected a number from 1 to {PER_SECOND_MAX}"),
        ));
    }
    Ok(Verb::Replay { selection, per_second, migrate })
}

/// A request to discard the first message of a key.
///
/// # Errors
/// When a field is invalid.
pub fn skip(text: &str, position: u64, reason: &str) -> Result<Verb, AdminError> {
    Ok(Verb::Skip { key: key(text)?, position, reason: fields::reason(reason)? })
}

/// A request to replace the body of a message.
///
/// # Errors
/// When a field is invalid or the payload is too large or too deep.
pub fn edit(text: &str, position: u64, payload: Vec<u8>, reason: &str) -> Result<Verb, AdminError> {
    if payload.len() > EDITED_BYTES_MAX {
        return Err(AdminError::too_large("payload", payload.len(), EDITED_BYTES_MAX));
    }

    let levels = json::depth(&payload);
    if levels > DEAD_LETTER_DEPTH_MAX {
        return Err(AdminError::invalid("payload", TooDeep { levels, max: DEAD_LETTER_DEPTH_MAX }));
    }
    Ok(Verb::Edit { key: key(text)?, position, payload, reason: fields::reason(reason)? })
}

impl Redrive {
    /// Performs an operation on the dead letters of one tenant, or of all.
    ///
    /// # Errors
    /// When the operation is not done, or its outcome is unknown.
    pub async fn change_dead_letters(
        &self,
        tenant: Option<TenantId>,
        verb: Verb,
    ) -> Result<DeadLetterResult, AdminError> {
        Ok(self.operator.ask_dead_letters(Operation { tenant, verb }).await?)
    }

    /// All stored selections, oldest first, of one tenant or of all.
    ///
    /// # Errors
    /// When the rows cannot be read.
    pub fn list(&self, tenant: Option<&TenantId>) -> Result<Vec<NamedSelection>, AdminError> {
        let all = rows::read(&self.snapshots, DeadLetters::selections)?.into_iter();
        let matching =
            all.filter(|(_, selection)| tenant.is_none() || selection.tenant_id.as_ref() == tenant);
        Ok(matching.map(|(id, selection)| NamedSelection { id, selection }).collect())
    }

    /// # Errors
    /// When the selection does not exist any more, or the rows cannot be read.
    pub fn show(&self, tenant: Option<&TenantId>, id: SelectionId) -> Result<NamedSelection, AdminError> {
        self.list(tenant)?.into_iter().find(|named| named.id == id).ok_or_else(|| {
            let detail = format!("selection {id} does not exist, or it ended and has been removed since");
            AdminError::new(Kind::NotFound, "not_found", detail)
        })
    }
}
