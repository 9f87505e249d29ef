//! The messages of the clock of `dev`.

use serde::{Deserialize, Serialize};

/// Where the clock goes: `{"by": "7d"}`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Advance {
    By(String),
    /// A time, a date in UTC, or [`NEXT`].
    To(String),
    /// The target of an [unfinished](Unfinished) move. It may have passed meanwhile.
    Resume(String),
}

/// Stands for the time of [`ClockReport::next`].
pub const NEXT: &str = "next";

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClockReport {
    pub now: String,
    pub ahead_ms: u64,
    /// The next timer of a saga, or occurrence of a schedule.
    pub next: Option<Due>,
    pub unfinished: Option<Unfinished>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Due {
    pub at: String,
    pub what: String,
}

/// A move that needs more time than one request has.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Unfinished {
    pub target: String,
    pub waits_for: String,
}
