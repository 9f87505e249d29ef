//! The headers of a published message that the server itself uses. They are collected in one pass over the header block.
//!
//! A header is ignored if it has no value or if its value is not valid text. One exception: an empty
//! `Nats-Schedule-Time-Zone` is kept, because it is an invalid time zone.

use cloudlysis_machine::wire::header_block::HeaderBlock;
use cloudlysis_machine::wire::headers;

const KV_OPERATION: &str = "KV-Operation";
pub(super) const TTL: &str = "Nats-TTL";
pub(super) const ROLLUP: &str = "Nats-Rollup";
pub(super) const STREAM_SOURCE: &str = "Nats-Stream-Source";
pub(super) const SCHEDULE: &str = "Nats-Schedule";
pub(super) const SCHEDULE_ZONE: &str = "Nats-Schedule-Time-Zone";
pub(super) const SCHEDULE_NEXT: &str = "Nats-Schedule-Next";
pub(super) const SCHEDULER: &str = "Nats-Scheduler";
pub(super) const BATCH_COMMIT: &str = "Nats-Batch-Commit";

macro_rules! directives {
    ($($field:ident: $name:expr,)*) => {
        /// The values of these headers.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
        pub(super) struct Directives<'h> {
            $(pub(super) $field: Option<&'h str>,)*
        }

        impl<'h> Directives<'h> {
            pub(super) fn of(block: &'h HeaderBlock) -> Self {
                let mut directives = Self::default();
                if block.is_empty() {
                    return directives;
                }
                for (name, value) in block.iter() {
                    if !name.starts_with(b"Nats-") && name != KV_OPERATION.as_bytes() {
                        continue;
                    }
                    let value = std::str::from_utf8(value).ok();
                    $(if name == $name.as_bytes() {
                        directives.$field = directives.$field.or(value);
                        continue;
                    })*
                }

                // Empty values are dropped, except that of the time zone.
                let time_zone = directives.schedule_zone;
                $(directives.$field = directives.$field.filter(|value| !value.is_empty());)*
                Self { schedule_zone: time_zone, ..directives }
            }
        }
    };
}

impl Directives<'_> {
    /// Whether the message is a delete marker. Such a message leaves no further marker when it expires.
    pub(super) fn is_marker(&self) -> bool {
        self.marker.is_some() || matches!(self.kv_operation, Some("DEL" | "PURGE"))
    }
}

directives! {
    kv_operation: KV_OPERATION,
    msg_id: headers::NATS_MSG_ID,
    expected_stream: headers::NATS_EXPECTED_STREAM,
    expected_last: headers::NATS_EXPECTED_LAST_SEQUENCE,
    expected_last_on_subject: headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE,
    expected_subject: "Nats-Expected-Last-Subject-Sequence-Subject",
    expected_last_id: headers::NATS_EXPECTED_LAST_MSG_ID,
    rollup: ROLLUP,
    ttl: TTL,
    incr: "Nats-Incr",
    batch: "Nats-Batch-Id",
    batch_seq: "Nats-Batch-Sequence",
    batch_commit: BATCH_COMMIT,
    schedule: SCHEDULE,
    schedule_zone: SCHEDULE_ZONE,
    schedule_target: "Nats-Schedule-Target",
    schedule_source: "Nats-Schedule-Source",
    schedule_ttl: "Nats-Schedule-TTL",
    schedule_rollup: "Nats-Schedule-Rollup",
    schedule_next: SCHEDULE_NEXT,
    scheduler: SCHEDULER,
    source: STREAM_SOURCE,
    marker: "Nats-Marker-Reason",
}
