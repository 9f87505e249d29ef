//! The key-value bucket `APPLICATION`: the deployed versions of the application.
//!
//! ```text
//! $KV.APPLICATION.version.<n>   files, variables, author   written once. That is the commit point of a deployment
//! $KV.APPLICATION.cleaned.<n>   the same                   replaces a version in which an earlier release has quoted a value
//! $KV.APPLICATION.folder        the same                   what the nodes ran before the first one: version 0
//! $KV.APPLICATION.seen          a list                     the folders of the machines, each from when it first appeared there
//! $KV.APPLICATION.claims.<n>    {"after": …, "is_done": …} how far the stored aggregates have claimed new unique values
//! $KV.APPLICATION.forms         the index of `plan`        a cache
//! ```
//!
//! The version that was written last is the active one.
//!
//! Limits: [`VERSION_BYTES_MAX`] for one version. The oldest versions are removed when a bucket with a size is half full. The list
//! has the last [`SEEN_MAX`] folders.

mod cleaning;

pub use cleaning::conflict_without_values;

use crate::bucket::make_bucket;
use crate::client::{ApiResponse, JetStreamClient, MessageSelector};
use crate::erasure;
use cloudlysis_core::manifest::StoredApp;
use cloudlysis_core::plan::shapes::Shapes;
use cloudlysis_core::wire::headers::{Headers, NATS_EXPECTED_LAST_SUBJECT_SEQUENCE};
use cloudlysis_core::wire::jetstream::{StreamInfo, err_code};
use cloudlysis_core::wire::response::{PublishRefused, publish_outcome};
use cloudlysis_core::{InjectedFaults, Outcome, Wall, json};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use thiserror::Error;

pub const BUCKET: &str = "APPLICATION";
pub const STREAM: &str = "KV_APPLICATION";
const PREFIX: &str = "$KV.APPLICATION.";

/// It is below the largest message that a NATS server accepts by default.
pub const VERSION_BYTES_MAX: usize = 1_000_000;

pub const SEEN_MAX: usize = 2_000;

/// The versions that are never removed: the active one, and the target of a rollback.
const VERSIONS_KEPT_MIN: u64 = 2;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Version {
    pub app: StoredApp,
    #[serde(flatten)]
    pub origin: Origin,
}

/// Who has deployed a version, and what it has changed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    pub author: Option<String>,
    pub at: Wall,
    pub changes: Vec<String>,
    /// The errors of its plan.
    pub accepted: Vec<String>,
    /// The version whose files it has, if it is a rollback.
    pub rollback_to: Option<u32>,
    /// Earlier releases have quoted stored values in `accepted`.
    pub quotes_no_value: bool,
}

/// A folder that a machine has got.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SeenFolder {
    /// The id of a store of that machine.
    pub machine: String,
    /// A hash of its files, and of the variables of the process.
    pub content: String,
    /// The version that was active then.
    pub version: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Claims {
    /// The aggregates of all events up to this sequence have claimed their values.
    pub after: u64,
    pub is_done: bool,
    /// Identifies the node that makes the claims.
    pub worker: Option<u64>,
    /// Some of the aggregates that have not got a value.
    pub conflicts: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum VersionsError {
    #[error(
        "the broker does not respond about the bucket {BUCKET}: it may have no leader at the moment; if that lasts although \
         `doctor` finds the streams, check that the NATS user may use the bucket"
    )]
    NoResponse,
    #[error("the broker refuses the bucket {BUCKET}: {0}")]
    Refused(String),
    #[error("`{key}` in the bucket {BUCKET} cannot be read: {detail}")]
    Unreadable { key: String, detail: String },
}

#[derive(Clone, Debug)]
pub struct Bucket(pub JetStreamClient);

fn key_of(version: u32) -> String {
    if version == 0 { "folder".to_owned() } else { format!("version.{version}") }
}

/// A missing bucket counts as empty.
fn result_of<T: Default>(response: ApiResponse<T>) -> Result<T, VersionsError> {
    match response {
        ApiResponse::Ok(value) => Ok(value),
        ApiResponse::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => Ok(T::default()),
        ApiResponse::Error(error) => Err(VersionsError::Refused(error.description)),
        ApiResponse::NoResponse => Err(VersionsError::NoResponse),
    }
}

/// Each method fails if the broker does not respond or refuses it.
impl Bucket {
    /// Changes with each write. `None` if the bucket does not exist.
    pub async fn revision(&self) -> Result<Option<(String, u64)>, VersionsError> {
        let info = result_of(
            self.0.api::<Option<StreamInfo>>(&format!("STREAM.INFO.{STREAM}"), &Value::Null).await,
        )?;
        Ok(info.map(|info| (info.created, info.state.last_seq)))
    }

    /// Creates the bucket, with as many replicas as the events have.
    pub async fn create_if_missing(&self) -> Result<(), VersionsError> {
        if self.revision().await?.is_some() {
            return Ok(());
        }
        let replicas = erasure::replicas(&self.0).await.map_err(|_| VersionsError::NoResponse)?;
        result_of(make_bucket(&self.0, BUCKET, 1, replicas.into()).await)
    }

    pub async fn active(&self) -> Result<Option<Version>, VersionsError> {
        self.read("version.*").await
    }

    pub async fn version(&self, number: u32) -> Result<Option<Version>, VersionsError> {
        match self.read(&key_of(number)).await? {
            Some(version) => Ok(Some(version)),
            None => self.read(&cleaning::key_of(number)).await,
        }
    }

    /// Stores a version. Returns `false` if one with its number exists.
    pub async fn add(&self, version: &Version) -> Result<bool, VersionsError> {
        let mut headers = Headers::default();
        headers.append(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, "0");
        self.write(&key_of(version.app.deployment.version), &headers, version).await
    }

    /// Stores version 0, also if there is one.
    pub async fn replace_first(&self, version: &Version) -> Result<(), VersionsError> {
        self.write(&key_of(0), &Headers::default(), version).await.map(drop)
    }

    /// Removes the oldest versions until the bucket is at most half full.
    pub async fn remove_old_versions(&self) -> Result<(), VersionsError> {
        let filter = format!("{PREFIX}version.*");
        let mut keep = u64::MAX;
        while keep > VERSIONS_KEPT_MIN {
            let info: Option<StreamInfo> =
                result_of(self.0.api(&format!("STREAM.INFO.{STREAM}"), &Value::Null).await)?;
            let is_too_full = |info: &StreamInfo| {
                u64::try_from(info.config.max_bytes).is_ok_and(|max| max > 0 && info.state.bytes > max / 2)
            };
            let Some(info) = info.filter(is_too_full) else { break };

            // The bucket also has a few other keys, so the first round may remove nothing.
            let versions = keep.min(info.state.messages);
            keep = (versions - versions.div_ceil(16)).max(VERSIONS_KEPT_MIN);
            let request = json!({ "filter": filter, "keep": keep });
            result_of(self.0.api::<Value>(&format!("STREAM.PURGE.{STREAM}"), &request).await)?;
        }
        Ok(())
    }

    /// Oldest first.
    pub async fn seen_folders(&self) -> Result<Vec<SeenFolder>, VersionsError> {
        Ok(self.read("seen").await?.unwrap_or_default())
    }

    /// Adds a folder, unless it is the last one of its machine. Returns the list.
    pub async fn add_seen_folder(&self, folder: &SeenFolder) -> Result<Vec<SeenFolder>, VersionsError> {
        loop {
            let (mut all, if_unchanged): (Vec<SeenFolder>, _) = self.read_for_update("seen").await?;
            let last = all.iter().rfind(|seen| seen.machine == folder.machine);
            if last.is_some_and(|last| last.content == folder.content) {
                return Ok(all);
            }

            all.push(folder.clone());
            all.drain(..all.len().saturating_sub(SEEN_MAX));
            self.create_if_missing().await?;
            if self.write("seen", &if_unchanged, &all).await? {
                return Ok(all);
            }
        }
    }

    pub async fn claims(&self, version: u32) -> Result<Claims, VersionsError> {
        let stored: Option<Claims> = self.read(&format!("claims.{version}")).await?;
        Ok(stored.unwrap_or_default().without_values())
    }

    /// Stores the progress of the claims, unless another node has stored more meanwhile.
    pub async fn set_claims(&self, version: u32, claims: &Claims) -> Result<(), VersionsError> {
        let key = format!("claims.{version}");
        let (stored, if_unchanged): (Claims, _) = self.read_for_update(&key).await?;
        if stored.is_done || stored.after > claims.after {
            return Ok(());
        }
        self.write(&key, &if_unchanged, claims).await.map(drop)
    }

    pub async fn shapes(&self) -> Result<Option<Shapes>, VersionsError> {
        self.read("forms").await
    }

    pub async fn set_shapes(&self, shapes: &Shapes) -> Result<(), VersionsError> {
        self.create_if_missing().await?;
        self.write("forms", &Headers::default(), shapes).await.map(drop)
    }

    async fn read<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, VersionsError> {
        let message =
            result_of(self.0.message(STREAM, MessageSelector::LastOn(&format!("{PREFIX}{key}"))).await)?;

        // The marker of a deleted key has no payload.
        let value = message
            .filter(|message| !message.payload.is_empty())
            .map(|message| json::decode(&message.payload));
        value
            .transpose()
            .map_err(|error| VersionsError::Unreadable { key: key.to_owned(), detail: error.to_string() })
    }

    /// Returns a value or its default, and the headers with which a write fails if it has changed since.
    async fn read_for_update<T: DeserializeOwned + Default>(
        &self,
        key: &str,
    ) -> Result<(T, Headers), VersionsError> {
        let last =
            result_of(self.0.message(STREAM, MessageSelector::LastOn(&format!("{PREFIX}{key}"))).await)?;
        let value = last.as_ref().and_then(|last| json::decode(&last.payload).ok()).unwrap_or_default();

        let mut headers = Headers::default();
        headers.append(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, &last.map_or(0, |last| last.seq).to_string());
        Ok((value, headers))
    }

    async fn write(
        &self,
        key: &str,
        headers: &Headers,
        value: &(impl Serialize + Sync),
    ) -> Result<bool, VersionsError> {
        let subject = self.0.names().bucket_subject(format!("{PREFIX}{key}"));
        let response = self.0.publish(subject, headers, json::encode(value).into()).await;

        let refused = |why: &str| Err(VersionsError::Refused(why.to_owned()));
        match publish_outcome(response, InjectedFaults::NONE) {
            Outcome::Done(_) => Ok(true),
            Outcome::Refused(PublishRefused::Conflict) => Ok(false),
            Outcome::Refused(PublishRefused::Misconfigured { description, .. }) => refused(&description),
            Outcome::Refused(PublishRefused::Full) => refused("it has no free space"),
            Outcome::Refused(PublishRefused::TooLarge) => refused("the value is above its `max_payload`"),
            Outcome::Unknown => Err(VersionsError::NoResponse),
        }
    }
}
