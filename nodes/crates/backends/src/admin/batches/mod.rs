//! Operations on batches: start, list, show and stop them.
//!
//! ```text
//! request ─► items, from one snapshot ─► the machine stores them, in parts ─► response; the machine goes on by itself
//! ```
//!
//! The id of a batch derives from the idempotency key of its request. So a repeated request finds the batch, and starts no
//! second one.

mod request;

pub use request::StartRequest;

use super::messages::batches::{ItemId, ItemsQuery, ListedItem};
use super::rows::{self, PAGE, PageLimits, PageRequest};
use cloudlysis_core::batch::operate::{NewBatch, Operation, Verb};
use cloudlysis_core::batch::select::Selection;
use cloudlysis_core::batch::{
    Batch, BatchId, BatchKey, ITEMS_MAX, Item, ItemKind, PART_ITEMS_MAX, PAYLOADS_BYTES_MAX, Row, Target,
    queries,
};
use cloudlysis_core::dead_letters::Page;
use cloudlysis_core::faults::InjectedFaults;
use cloudlysis_core::operator::Reason;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_io_nats::task;
use cloudlysis_process::admin_error::{AdminError, Kind, tenant_hint};
use cloudlysis_process::operator::{self, OperatorClient};
use tracing::Instrument;

/// Each page is sorted, so the usual page is the largest one.
const BATCHES_PAGE: PageLimits = PageLimits { default: PAGE.max, max: PAGE.max };

/// Performs operations on the batches of one kind.
#[derive(Clone, Debug)]
pub struct Batches {
    pub kind: ItemKind,
    pub snapshots: Snapshots,
    pub operator: OperatorClient,
}

impl Batches {
    /// Selects the items, and stores the batch.
    ///
    /// # Errors
    /// When there are no items or too many, the batch is refused, or the outcome is unknown.
    pub async fn start(&self, request: StartRequest) -> Result<Batch, AdminError> {
        let StartRequest { key, selection, action, reason, dry_run, per_second, hash } = request;
        if let Some(earlier) = rows::read(&self.snapshots, |txn| Row::read(txn, &key))? {
            let detail =
                format!("the idempotency key belongs to batch `{}`, which has another request", key.id);
            let is_repeated = earlier.request_hash == hash;
            return is_repeated.then_some(earlier.batch).ok_or(AdminError::new(
                Kind::Refused,
                "key_reused",
                detail,
            ));
        }

        let mut first_part = self.select(&key.tenant, selection).await?;
        if first_part.len() * action.payload_bytes() > PAYLOADS_BYTES_MAX {
            let detail = format!(
                "{} copies of the payload have more than {} MiB: use a narrower filter",
                first_part.len(),
                PAYLOADS_BYTES_MAX >> 20
            );
            return Err(AdminError::new(Kind::Refused, "too_many_items", detail));
        }

        let items = first_part.len() as u64;
        let rest = first_part.split_off(first_part.len().min(PART_ITEMS_MAX));
        let new = NewBatch { action, reason, dry_run, per_second, request_hash: hash, items, first_part };

        // The task goes on if the caller disconnects, so that the batch gets all its items.
        let stored = operator::as_caller(operator::caller(), self.clone().store(key, new, rest));
        task::spawn(stored.in_current_span()).await.map_err(|error| AdminError::unknown(error.to_string()))?
    }

    async fn select(&self, tenant: &TenantId, selection: Selection) -> Result<Vec<Target>, AdminError> {
        let nothing = match &selection {
            Selection::Batch(earlier, _) => {
                format!("there is no complete selection of batch `{}`", earlier.id)
            }
            Selection::Instances { .. } | Selection::InstanceIds(_) => "no matching instance".to_owned(),
            Selection::Effects(_) | Selection::EffectIds(_) => "no matching effect".to_owned(),
        };

        // A filter can read a whole table, so it gets a thread of its own.
        let snapshots = self.snapshots.clone();
        let owner = tenant.clone();
        let read = move || rows::read(&snapshots, |txn| selection.targets(txn, &owner, InjectedFaults::NONE));
        let targets = task::blocking(read).await.map_err(AdminError::unreadable)??;

        if targets.is_empty() {
            let detail = format!("{nothing} {}", tenant_hint(tenant));
            return Err(AdminError::new(Kind::NotFound, "nothing_selected", detail));
        }
        if targets.len() > ITEMS_MAX {
            let detail = format!("more than {ITEMS_MAX} items match: use a narrower filter");
            return Err(AdminError::new(Kind::Refused, "too_many_items", detail));
        }
        Ok(targets)
    }

    async fn store(self, key: BatchKey, new: NewBatch, rest: Vec<Target>) -> Result<Batch, AdminError> {
        let mut batch = self.ask(&key, Verb::Create(Box::new(new))).await?;
        for part in rest.chunks(PART_ITEMS_MAX) {
            batch = self.ask(&key, Verb::Add(part.to_vec())).await?;
        }
        Ok(batch)
    }

    async fn ask(&self, key: &BatchKey, verb: Verb) -> Result<Batch, AdminError> {
        Ok(self.operator.ask_batch(Operation { key: key.clone(), verb }).await?)
    }

    /// # Errors
    /// When the text is not the id of a batch of this kind.
    pub fn key(&self, tenant: TenantId, field: &str, id: &str) -> Result<BatchKey, AdminError> {
        let id = super::fields::parsed(field, BatchId::parse(id))?;
        if id.kind() != self.kind {
            return Err(AdminError::invalid(field, format!("batch `{id}` has another kind of items")));
        }
        Ok(BatchKey { tenant, id })
    }

    /// # Errors
    /// When the batch does not exist, or the outcome is unknown.
    pub async fn stop(&self, key: &BatchKey, reason: Reason) -> Result<Batch, AdminError> {
        self.ask(key, Verb::Stop { reason }).await
    }

    /// A page of the batches of one tenant, or of all.
    ///
    /// # Errors
    /// When the rows cannot be read.
    pub fn list(&self, tenant: Option<&TenantId>, page: &PageRequest) -> Result<Page<Batch>, AdminError> {
        let limit = page.effective_limit(BATCHES_PAGE);
        let (items, next) = rows::read(&self.snapshots, |txn| {
            queries::list(txn, tenant, self.kind, page.after.as_bytes(), limit)
        })?;
        Ok(Page { items, next: rows::next(next) })
    }

    /// # Errors
    /// When the batch does not exist, or cannot be read.
    pub fn show(&self, key: &BatchKey) -> Result<Batch, AdminError> {
        let row = rows::read(&self.snapshots, |txn| Row::read(txn, key))?;
        row.map(|row| row.batch).ok_or_else(|| {
            let detail = format!("there is no batch `{}` {}", key.id, tenant_hint(&key.tenant));
            AdminError::new(Kind::NotFound, "unknown_batch", detail)
        })
    }

    /// A page of the items of a batch.
    ///
    /// # Errors
    /// When the cursor is invalid, the batch does not exist, or the rows cannot be read.
    pub fn items(&self, key: &BatchKey, query: &ItemsQuery) -> Result<Page<ListedItem>, AdminError> {
        let from: u32 =
            if query.after.is_empty() { 0 } else { super::fields::parsed("after", query.after.parse())? };
        self.show(key)?;

        let limit = PAGE.items_for(query.limit);
        let (items, next) =
            rows::read(&self.snapshots, |txn| queries::items(txn, key, query.outcome, from.into(), limit))?;
        Ok(Page { items: items.into_iter().map(listed).collect(), next: next.map(|next| next.to_string()) })
    }
}

fn listed(Item { target, result }: Item) -> ListedItem {
    let id = match target {
        Target::Instance { saga, correlation, .. } => ItemId::Instance { saga, correlation },
        Target::Effect { command_id, .. } => ItemId::Effect { command_id },
    };
    ListedItem {
        id,
        outcome: result.as_ref().map(|result| result.outcome),
        detail: result.and_then(|result| result.detail),
    }
}
