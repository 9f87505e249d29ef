//! Copies that are refused for their size, or because the account or the server is full.
//!
//! The copying stream reports the error, and copies nothing later from this origin. Space can become free in any stream of any
//! account, so the copy is tried again after [`RETRY_AFTER_MS`].

use crate::jetstream::api::{ApiError, err_code};
use crate::jetstream::error::error;
use crate::jetstream::stream::Stream;
use crate::jetstream::{JetStream, Publish};
use cloudlysis_machine::time::Now;
use std::sync::Arc;

const RETRY_AFTER_MS: u64 = 1000;

impl JetStream {
    pub(super) fn check_room_for_copy(&self, stream: &Stream, copy: &Publish) -> Result<(), ApiError> {
        let bytes = copy.headers.len() + copy.payload.len();
        if usize::try_from(stream.config.max_msg_size).is_ok_and(|max| bytes > max) {
            return Err(error(
                400,
                err_code::MESSAGE_EXCEEDS_MAXIMUM,
                "message size exceeds maximum allowed",
            ));
        }
        self.check_space(stream, std::slice::from_ref(copy))
    }

    pub(super) fn refuse_copy(&mut self, now: Now, name: &Arc<str>, index: usize, refusal: ApiError) {
        let Some(stream) = self.streams.get_mut(name) else { return };
        stream.upstreams[index].refusal = Some(refusal);
        stream.copy_retry_at.get_or_insert(now.mono.plus_ms(RETRY_AFTER_MS));
        self.arm_stream(now, name);
    }

    /// Marks a stream as due, if the time for another attempt has come.
    pub(in crate::jetstream) fn retry_refused_copies(&mut self, now: Now, name: &Arc<str>) {
        let Some(stream) = self.streams.get_mut(name) else { return };
        if stream.copy_retry_at.take_if(|at| *at <= now.mono).is_some() {
            self.copies_due.insert(name.clone());
        }
    }
}
