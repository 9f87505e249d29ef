//! The key-value bucket `TENANT_PLACEMENT`: the partition of each tenant.
//!
//! ```text
//! $KV.TENANT_PLACEMENT.<tenant>    {"partition": 1}, and after its views have moved: {"partition": 1, "views": [2]}
//! ```
//!
//! The bucket is read as a log, one revision after the other, so an outdated response changes nothing. The partition of a
//! tenant is written only once: a second write returns the existing value.
//!
//! Not here: how a node reacts to a changed placement.

use crate::bucket::make_bucket;
use crate::client::{ApiResponse, JetStreamClient, MessageSelector, StoredMessage};
use crate::erasure::{ErasureError, purge};
use bytes::Bytes;
use cloudlysis_core::faults::InjectedFaults;
use cloudlysis_core::placement::{PARTITION_MAX, Placement, PlacementError, TENANTS_MAX};
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::jetstream::{ApiError, StreamInfo, err_code};
use cloudlysis_core::wire::response::{PublishRefused, publish_outcome};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::tenant_of;
use cloudlysis_core::{CollectTree, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use thiserror::Error;

pub const BUCKET: &str = "TENANT_PLACEMENT";
const STREAM: &str = "KV_TENANT_PLACEMENT";
const PREFIX: &str = "$KV.TENANT_PLACEMENT.";

#[derive(Debug, Error)]
pub enum BucketError {
    /// The bucket does not exist.
    #[error("bucket {BUCKET} does not exist: `cloudlysis tenant place` creates it with the first tenant")]
    Missing,
    /// The broker refused the request.
    #[error("the broker refused bucket {BUCKET}: {} ({})", .0.description, .0.err_code)]
    Refused(ApiError),
    #[error("the broker does not respond; retry later")]
    NoResponse,
    /// The bucket or the disk is full.
    #[error("the broker has no space left for bucket {BUCKET}")]
    Full,
    /// The tenant is placed in another partition.
    #[error(
        "tenant `{tenant}` is in partition {partition} and must stay there, because that partition has its \
         data"
    )]
    Elsewhere { tenant: String, partition: u32 },
    #[error(
        "another command has changed the placement of tenant `{tenant}` meanwhile: see `cloudlysis tenant ls`"
    )]
    Changed { tenant: String },
    /// Too many tenants are placed.
    #[error(transparent)]
    Placement(#[from] PlacementError),
}

/// Number of messages of each tenant in the stream of events. The broker reads all subjects for each page, so this must
/// not be called regularly.
pub async fn messages_by_tenant(broker: &JetStreamClient) -> Result<BTreeMap<TenantId, u64>, BucketError> {
    messages_by_tenant_in(broker, broker.stream(PlatformStream::AggregateEvents)).await
}

/// The same for the stream with this name.
pub(crate) async fn messages_by_tenant_in(
    broker: &JetStreamClient,
    stream: &str,
) -> Result<BTreeMap<TenantId, u64>, BucketError> {
    let mut counts = BTreeMap::new();
    let mut offset = 0;
    loop {
        let endpoint = format!("STREAM.INFO.{stream}");
        let request = json!({ "subjects_filter": ">", "offset": offset });
        let page = match broker.api::<StreamInfo>(&endpoint, &request).await {
            ApiResponse::Ok(info) => info.state.subjects,
            ApiResponse::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => return Ok(counts),
            ApiResponse::Error(error) => return Err(BucketError::Refused(error)),
            ApiResponse::NoResponse => return Err(BucketError::NoResponse),
        };
        if page.is_empty() {
            return Ok(counts);
        }

        offset += page.len();
        for (subject, messages) in page {
            if let Some(tenant) = tenant_of(&subject) {
                *counts.entry(tenant).or_default() += messages;
            }
        }
    }
}

/// All tenants that have events in the stream.
///
/// # Errors
/// If the broker does not answer, or if there are more than [`TENANTS_MAX`].
pub async fn tenants_with_events(broker: &JetStreamClient) -> Result<BTreeSet<TenantId>, BucketError> {
    let tenants: BTreeSet<TenantId> = messages_by_tenant(broker).await?.into_keys().collect_tree();
    if tenants.len() > TENANTS_MAX { Err(PlacementError::TooMany.into()) } else { Ok(tenants) }
}

#[derive(Serialize, Deserialize)]
struct Entry {
    partition: u32,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    views: BTreeSet<u32>,
}

/// A reader of the bucket, with everything it has read so far.
#[derive(Clone, Debug)]
pub struct Bucket {
    broker: JetStreamClient,
    /// When the bucket was created. If another one with the same name replaces it, it is read from the beginning.
    created: Option<String>,
    next_revision: u64,
    placed: BTreeMap<TenantId, u32>,
    moved: BTreeMap<TenantId, BTreeSet<u32>>,
}

impl Bucket {
    #[must_use]
    pub const fn new(broker: JetStreamClient) -> Self {
        Self { broker, created: None, next_revision: 1, placed: BTreeMap::new(), moved: BTreeMap::new() }
    }

    /// Reads the new revisions. An entry that cannot be read is logged, and its tenant stays where it was.
    ///
    /// # Errors
    /// If the bucket does not exist, the broker does not answer, or there are too many tenants.
    pub async fn read(&mut self) -> Result<Placement, BucketError> {
        let info = match self.broker.api::<StreamInfo>(&format!("STREAM.INFO.{STREAM}"), &Value::Null).await {
            ApiResponse::Ok(info) => info,
            ApiResponse::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => {
                return Err(BucketError::Missing);
            }
            ApiResponse::Error(error) => return Err(BucketError::Refused(error)),
            ApiResponse::NoResponse => return Err(BucketError::NoResponse),
        };
        if self.created.as_ref() != Some(&info.created) {
            *self = Self { created: Some(info.created), ..Self::new(self.broker.clone()) };
        }

        while self.next_revision <= info.state.last_seq {
            let filter = format!("{PREFIX}>");
            let response =
                self.broker.message(STREAM, MessageSelector::NextOn(&filter, self.next_revision)).await;
            let Some(message) = result_of(response)? else { break };
            self.apply(&message);
        }
        Ok(Placement::of(self.placed.clone())?.with_moved_views(self.moved.clone()))
    }

    /// Applies one revision of the bucket to `placed`. An invalid revision is logged and skipped.
    fn apply(&mut self, message: &StoredMessage) {
        self.next_revision = message.seq + 1;
        let key = message.subject.strip_prefix(PREFIX).unwrap_or_default();
        let Some(tenant) = TenantId::from_token(key) else {
            tracing::error!(key, "a key of {BUCKET} is not a tenant");
            return;
        };

        // Only the markers of deleted and purged keys have this header.
        if message.headers.get("KV-Operation").is_some() {
            self.placed.remove(&tenant);
            self.moved.remove(&tenant);
            return;
        }
        match serde_json::from_slice::<Entry>(&message.payload) {
            Ok(Entry { partition, views }) if partition <= PARTITION_MAX => {
                self.moved.extend((!views.is_empty()).then(|| (tenant.clone(), views)));
                self.placed.insert(tenant, partition);
            }
            Ok(Entry { partition, .. }) => {
                tracing::error!(key, partition, "the number of the partition is invalid")
            }
            Err(error) => tracing::error!(key, %error, "an entry of {BUCKET} cannot be read"),
        }
    }

    /// Checks that all these tenants can be placed in the partition.
    ///
    /// # Errors
    /// The reason why one of them cannot. Then none of them should be placed.
    pub async fn has_room_for(&mut self, tenants: &[TenantId], partition: u32) -> Result<(), BucketError> {
        match self.read().await {
            Ok(_) | Err(BucketError::Missing) => {}
            Err(error) => return Err(error),
        }

        for tenant in tenants {
            if let Some(&placed) = self.placed.get(tenant)
                && placed != partition
            {
                return Err(BucketError::Elsewhere { tenant: tenant.token(), partition: placed });
            }
        }

        let new: BTreeSet<&TenantId> =
            tenants.iter().filter(|tenant| !self.placed.contains_key(*tenant)).collect_tree();
        if self.placed.len() + new.len() > TENANTS_MAX { Err(PlacementError::TooMany.into()) } else { Ok(()) }
    }

    /// Places a tenant permanently. Returns whether it had no partition before.
    /// `replicas` is used only if the bucket must be created.
    ///
    /// # Errors
    /// If it is in another partition, or if the broker does not answer.
    pub async fn place(
        &mut self,
        tenant: &TenantId,
        partition: u32,
        replicas: u32,
    ) -> Result<bool, BucketError> {
        match self.read().await {
            Ok(_) => {}
            Err(BucketError::Missing) => self.create_if_missing(replicas).await?,
            Err(error) => return Err(error),
        }
        if !self.placed.contains_key(tenant) && self.placed.len() == TENANTS_MAX {
            return Err(PlacementError::TooMany.into());
        }

        let subject = format!("{PREFIX}{}", tenant.token());
        // A deleted key has a marker as its last revision. The new value must follow that revision.
        let last = result_of(self.broker.message(STREAM, MessageSelector::LastOn(&subject)).await)?;
        let marker = last.filter(|last| last.headers.get("KV-Operation").is_some());

        let entry = Entry { partition, views: BTreeSet::new() };
        if self.write(subject, marker.map_or(0, |marker| marker.seq), &entry).await? {
            return Ok(true);
        }

        // The tenant is already placed: by another process, or by an earlier request of ours whose response was lost.
        self.read().await?;
        match self.placed.get(tenant) {
            Some(placed) if *placed == partition => Ok(false),
            Some(placed) => Err(BucketError::Elsewhere { tenant: tenant.token(), partition: *placed }),
            None => Err(BucketError::NoResponse),
        }
    }

    /// Sets the partitions that have the views of a placed tenant.
    ///
    /// # Errors
    /// If its entry has changed since the last read, or if the broker does not answer.
    pub async fn set_views(&mut self, tenant: &TenantId, views: BTreeSet<u32>) -> Result<(), BucketError> {
        let subject = format!("{PREFIX}{}", tenant.token());
        let last = result_of(self.broker.message(STREAM, MessageSelector::LastOn(&subject)).await)?;
        let known = last.filter(|last| last.seq < self.next_revision).zip(self.placed.get(tenant));

        match known {
            Some((last, &partition))
                if self.write(subject, last.seq, &Entry { partition, views }).await? =>
            {
                self.read().await.map(drop)
            }
            Some(_) | None => Err(BucketError::Changed { tenant: tenant.token() }),
        }
    }

    /// Returns `false` if the key has another revision than `last`.
    async fn write(&self, subject: String, last: u64, entry: &Entry) -> Result<bool, BucketError> {
        let mut headers = Headers::default();
        headers.append("Nats-Expected-Last-Subject-Sequence", &last.to_string());
        let entry = serde_json::to_vec(entry).expect("an entry serialises");
        let subject = self.broker.names().bucket_subject(subject);
        let response = self.broker.publish(subject, &headers, Bytes::from(entry)).await;

        match publish_outcome(response, InjectedFaults::NONE) {
            Outcome::Done(_) => Ok(true),
            Outcome::Refused(PublishRefused::Conflict) => Ok(false),
            Outcome::Refused(PublishRefused::Misconfigured { err_code, description }) => {
                Err(BucketError::Refused(ApiError { code: 400, err_code, description }))
            }
            Outcome::Refused(PublishRefused::Full | PublishRefused::TooLarge) => Err(BucketError::Full),
            Outcome::Unknown => Err(BucketError::NoResponse),
        }
    }

    async fn create_if_missing(&self, replicas: u32) -> Result<(), BucketError> {
        let revisions = 5;
        result_of(make_bucket(&self.broker, BUCKET, revisions, replicas).await)
    }

    /// Removes a tenant from the bucket, as if it had never been placed. Nodes that already have the tenant keep it. Returns
    /// whether the bucket had an entry.
    ///
    /// # Errors
    /// If the broker refuses the request or does not answer.
    pub async fn forget(&self, tenant: &TenantId) -> Result<bool, ErasureError> {
        Ok(purge(&self.broker, STREAM, &format!("{PREFIX}{}", tenant.token()), None).await? > 0)
    }

    /// Whether a tenant is placed.
    ///
    /// # Errors
    /// If the broker refuses the request or does not answer.
    pub async fn has(&self, tenant: &TenantId) -> Result<bool, ErasureError> {
        let subject = format!("{PREFIX}{}", tenant.token());
        is_placed(self.broker.message(STREAM, MessageSelector::LastOn(&subject)).await)
    }
}

/// Reads the response to a request for the last revision of a key.
fn is_placed(response: ApiResponse<Option<StoredMessage>>) -> Result<bool, ErasureError> {
    match response {
        // The marker of a deleted key has no payload.
        ApiResponse::Ok(message) => Ok(message.is_some_and(|message| !message.payload.is_empty())),
        ApiResponse::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => Ok(false),
        ApiResponse::Error(error) => {
            Err(ErasureError::Refused { what: format!("to read bucket {BUCKET}"), error })
        }
        ApiResponse::NoResponse => Err(ErasureError::NoResponse),
    }
}

fn result_of<T>(response: ApiResponse<T>) -> Result<T, BucketError> {
    match response {
        ApiResponse::Ok(value) => Ok(value),
        ApiResponse::Error(error) => Err(BucketError::Refused(error)),
        ApiResponse::NoResponse => Err(BucketError::NoResponse),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_bucket_means_that_no_tenant_is_placed() {
        let after = |err_code| {
            is_placed(ApiResponse::Error(ApiError { code: 503, err_code, description: String::new() }))
        };

        assert!(matches!(after(err_code::STREAM_NOT_FOUND), Ok(false)));
        assert!(matches!(after(err_code::NOT_ENABLED), Err(ErasureError::Refused { .. })));
    }
}
