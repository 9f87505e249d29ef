//! The arguments of `cloudlysis clock`.

use super::NodeArguments;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum ClockVerb {
    /// Show the time, and the next timer or schedule.
    Show {
        #[command(flatten)]
        node: NodeArguments,
    },
    /// Move the clock forward.
    ///
    /// Timers, schedules, retries and leases on the way happen in order. The clock cannot go back, also not by a restart.
    Advance {
        #[command(flatten)]
        node: NodeArguments,
        /// Move by this duration, such as `7d` or `2h30m`.
        #[arg(required_unless_present = "to", conflicts_with = "to")]
        duration: Option<String>,
        /// Move to a time (RFC 3339), to the start of a date in UTC, or with `next` to the next timer or schedule.
        #[arg(long, value_name = "TIME")]
        to: Option<String>,
    },
}
