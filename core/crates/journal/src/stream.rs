//! The stream of a journal: its name, its subjects, and its configuration.

use crate::message::ProcessId;
use cloudlysis_machine::wire::jetstream::{Discard, Retention, Storage, StreamConfig};
use std::fmt;

/// The subjects of all journals.
pub const SUBJECTS: &str = "cloudlysis.journal.*";
const PREFIX: &str = "PARTITION_";

/// `PARTITION_0`. A runner that has only the sagas or the effects of its partition has `PARTITION_0_SAGA` or
/// `PARTITION_0_EFFECT`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct JournalName {
    pub partition: u32,
    pub part: Part,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Part {
    Whole,
    Sagas,
    Effects,
}

impl Part {
    const fn suffix(self) -> &'static str {
        match self {
            Self::Whole => "",
            Self::Sagas => "_SAGA",
            Self::Effects => "_EFFECT",
        }
    }

    /// Where the runners with this part announce their [roles](crate::members).
    #[must_use]
    pub fn members_subject(self) -> String {
        format!("cloudlysis.presence.RUNNERS{}", self.suffix())
    }
}

impl JournalName {
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        [Part::Sagas, Part::Effects, Part::Whole].into_iter().find_map(|part| {
            let partition = name.strip_prefix(PREFIX)?.strip_suffix(part.suffix())?.parse().ok()?;
            Some(Self { partition, part }).filter(|parsed| parsed.to_string() == name)
        })
    }

    #[must_use]
    pub fn subject(self) -> String {
        format!("cloudlysis.journal.{self}")
    }

    /// No stream stores it.
    #[must_use]
    pub fn presence_subject(self) -> String {
        format!("cloudlysis.presence.{self}")
    }

    /// Only this replica subscribes to it.
    #[must_use]
    pub fn probe_subject(self, replica: ProcessId) -> String {
        format!("{}-{}", self.presence_subject(), replica.0)
    }

    /// The configuration with which it is created, and against which an existing one is checked. Its messages are compressed
    /// already, and have no ids.
    #[must_use]
    pub fn policy(self, bytes_max: u64, replicas: u8) -> StreamConfig {
        StreamConfig {
            retention: Retention::Limits,
            max_bytes: i64::try_from(bytes_max).unwrap_or(-1),
            max_msg_size: 1 << 20,
            discard: Discard::New,
            storage: Storage::File,
            num_replicas: replicas,
            allow_direct: true,
            ..StreamConfig::new(&self.to_string(), &[&self.subject()])
        }
    }
}

impl fmt::Display for JournalName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}{}", self.partition, self.part.suffix())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_journals_are_parsed() {
        for name in ["PARTITION_0", "PARTITION_12_SAGA", "PARTITION_3_EFFECT"] {
            assert_eq!(JournalName::parse(name).map(|name| name.to_string()).as_deref(), Some(name));
        }
        for name in ["PARTITION_", "PARTITION_01", "PARTITION_+1", "PARTITION_1_VIEW", "AGGREGATE_EVENTS"] {
            assert_eq!(JournalName::parse(name), None, "{name}");
        }
    }
}
