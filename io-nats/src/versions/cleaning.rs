//! Removes the stored values that earlier releases have quoted in the bucket: in accepted errors, and in the conflicts of claims.
//!
//! The version that was written last is the active one. So only that one is written again, and any other moves to a key of its own.

use super::{Bucket, Claims, PREFIX, STREAM, Version, VersionsError, result_of};
use cloudlysis_core::plan::title_without_values;
use cloudlysis_core::wire::headers::{Headers, NATS_EXPECTED_LAST_SEQUENCE};
use serde_json::{Value, json};

pub(super) fn key_of(version: u32) -> String {
    format!("cleaned.{version}")
}

/// Why an aggregate has not got a unique value, without the error of its program.
#[must_use]
pub fn conflict_without_values(conflict: &str) -> String {
    let name = conflict.split_once("unique value `").and_then(|(_, rest)| rest.split_once("`: "));
    match name.zip(conflict.split_once(": ")) {
        Some(((name, _), (aggregate, _))) => {
            format!("{aggregate}: the unique value `{name}` cannot be computed")
        }
        None => conflict.to_owned(),
    }
}

impl Claims {
    #[must_use]
    pub fn without_values(&self) -> Self {
        let conflicts = self.conflicts.iter().map(|conflict| conflict_without_values(conflict)).collect();
        Self { conflicts, ..self.clone() }
    }
}

impl Version {
    /// The errors of its plan.
    #[must_use]
    pub fn accepted_without_values(&self) -> Vec<String> {
        if self.origin.quotes_no_value {
            return self.origin.accepted.clone();
        }
        self.origin.accepted.iter().map(|title| title_without_values(title, &self.app)).collect()
    }

    /// `None` if it needs no change.
    fn cleaned(mut self) -> Option<Self> {
        let accepted = self.accepted_without_values();
        if accepted == self.origin.accepted {
            return None;
        }

        self.origin.accepted = accepted;
        self.origin.quotes_no_value = true;
        Some(self)
    }
}

impl Bucket {
    /// It reads all versions, and can be repeated.
    pub async fn remove_quoted_values(&self) -> Result<(), VersionsError> {
        let Some(active) = self.clean_active().await? else { return Ok(()) };
        for number in 1..active {
            self.clean_earlier(number).await?;
        }
        for number in 1..=active {
            self.clean_claims(number).await?;
        }
        Ok(())
    }

    /// Returns its number.
    async fn clean_active(&self) -> Result<Option<u32>, VersionsError> {
        loop {
            let Some((_, last_seq)) = self.revision().await? else { return Ok(None) };
            let Some(active) = self.active().await? else { return Ok(None) };
            let number = active.app.deployment.version;
            let Some(cleaned) = active.cleaned() else { return Ok(Some(number)) };

            // After a deployment in between, this write would make an earlier version the active one.
            let mut if_unchanged = Headers::default();
            if_unchanged.append(NATS_EXPECTED_LAST_SEQUENCE, &last_seq.to_string());
            if self.write(&super::key_of(number), &if_unchanged, &cleaned).await? {
                return Ok(Some(number));
            }
        }
    }

    async fn clean_earlier(&self, number: u32) -> Result<(), VersionsError> {
        let key = super::key_of(number);
        let Some(cleaned) = self.read(&key).await?.and_then(Version::cleaned) else { return Ok(()) };
        self.write(&key_of(number), &Headers::default(), &cleaned).await?;

        let request = json!({ "filter": format!("{PREFIX}{key}") });
        result_of(self.0.api::<Value>(&format!("STREAM.PURGE.{STREAM}"), &request).await).map(drop)
    }

    async fn clean_claims(&self, number: u32) -> Result<(), VersionsError> {
        let key = format!("claims.{number}");
        loop {
            let (stored, if_unchanged): (Claims, _) = self.read_for_update(&key).await?;
            let cleaned = stored.without_values();
            if cleaned == stored || self.write(&key, &if_unchanged, &cleaned).await? {
                return Ok(());
            }
        }
    }
}
