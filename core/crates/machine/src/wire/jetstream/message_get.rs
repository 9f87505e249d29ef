//! Requests to read single messages of a stream.

use super::{is_false, is_zero};
use crate::time::Wall;
use serde::{Deserialize, Serialize};

/// The body of a read request, with all its options. Not every combination of options is valid.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MessageGet {
    /// The sequence of the message, or the sequence to start at; 0 if not set.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub seq: u64,
    /// The last message on this subject, which may have wildcards.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub last_by_subj: String,
    /// The first message on this subject, which may have wildcards.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub next_by_subj: String,
    /// The number of messages; 0 for one.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub batch: u64,
    /// No further message is sent after this number of bytes; 0 for no limit.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub max_bytes: u64,
    /// The time to start at.
    #[serde(default, with = "moment", skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Wall>,
    /// The last message on each of these subjects, which may have wildcards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub multi_last: Vec<String>,
    /// Messages after this sequence are ignored; 0 if not set.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub up_to_seq: u64,
    /// Messages stored at this time or later are ignored.
    #[serde(default, with = "moment", skip_serializing_if = "Option::is_none")]
    pub up_to_time: Option<Wall>,
    /// The headers are not sent.
    #[serde(default, skip_serializing_if = "is_false")]
    pub no_hdr: bool,
}

/// The message to read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MessageBy {
    /// The message at this sequence.
    Seq(u64),
    /// The last message on a subject, which may have wildcards.
    LastBySubject(String),
    /// The first message on a subject, which may have wildcards, at this sequence or later.
    NextBySubject {
        subject: String,
        /// The sequence to start at.
        seq: u64,
    },
    /// The first message that was stored at this time or later.
    NextByTime {
        /// Only messages on this subject, which may have wildcards.
        subject: Option<String>,
        /// The time to start at.
        start: Wall,
    },
}

impl From<MessageBy> for MessageGet {
    fn from(selector: MessageBy) -> Self {
        let empty = Self::default();
        match selector {
            MessageBy::Seq(seq) => Self { seq, ..empty },
            MessageBy::LastBySubject(last_by_subj) => Self { last_by_subj, ..empty },
            MessageBy::NextBySubject { subject, seq } => Self { next_by_subj: subject, seq, ..empty },
            MessageBy::NextByTime { subject, start } => {
                Self { next_by_subj: subject.unwrap_or_default(), start_time: Some(start), ..empty }
            }
        }
    }
}

/// Times in the format of RFC 3339. Fractions of a millisecond are rounded up, so that no earlier message is included.
mod moment {
    use super::Wall;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(at: &Option<Wall>, to: S) -> Result<S::Ok, S::Error> {
        at.map(Wall::rfc3339).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Wall>, D::Error> {
        let Some(text) = Option::<String>::deserialize(from)? else { return Ok(None) };
        let error = || D::Error::custom(format!("{text:?} is not an RFC 3339 time"));
        Wall::not_before(&text).ok_or_else(error).map(Some)
    }
}
