//! `worker` of an effect: each call is a job that a program of the user takes from the gateway.
//!
//! ```yaml
//! effect: render_pdf
//! worker: { heartbeat: 30s, timeout: 2h }
//! ```
//!
//! Not here: queues and leases (`cloudlysis_delivery::effect::job`).

use super::schedule::read_duration;
use crate::program::reader::{Fields, Reader};
use crate::source::yaml::Node;

const SECOND_MS: u64 = 1_000;
const HOUR_MS: u64 = 3_600_000;

/// The fields of an effect that only calls have, and what a job has instead.
const FOR_CALLS: [(&str, &str); 5] = [
    ("timeout_ms", "write `timeout` in `worker`"),
    ("succeeded", "the worker completes or fails the job"),
    ("failed", "the worker completes or fails the job"),
    ("upstream", "a job waits until a worker takes it"),
    ("limits", "the number of workers limits the jobs in flight"),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WorkerOptions {
    /// A lease ends after this time without a heartbeat.
    pub heartbeat_ms: u64,
    /// A lease ends this long after its start, even with heartbeats.
    pub timeout_ms: u64,
}

impl WorkerOptions {
    pub(super) fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "worker", reader);
        let heartbeat = fields.optional("heartbeat");
        let timeout = fields.optional("timeout");
        fields.finish(reader);

        let heartbeat_ms =
            heartbeat.map_or(Some(30 * SECOND_MS), |node| read_duration(node, SECOND_MS, HOUR_MS, reader));
        let timeout_ms =
            timeout.map_or(Some(HOUR_MS), |node| read_duration(node, SECOND_MS, 7 * 24 * HOUR_MS, reader));
        Some(Self { heartbeat_ms: heartbeat_ms?, timeout_ms: timeout_ms? })
    }

    /// Adds an error for each field of the effect that has no meaning for jobs.
    pub(super) fn refuse_fields_of_calls(effect: &Node, reader: &mut Reader<'_>) {
        for (name, help) in FOR_CALLS {
            if let Some(node) = effect.field(name) {
                let message = format!("an effect with `worker` cannot have `{name}`");
                reader.error(node.span, message, Some(help.to_owned()));
            }
        }
    }
}
