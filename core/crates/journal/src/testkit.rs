//! For tests: the stream of a journal in memory.

use crate::request::{READ_MESSAGES_MAX, Request, Response, Stored};
use bytes::Bytes;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemoryStream {
    pub messages: BTreeMap<u64, Bytes>,
    pub last: u64,
}

impl MemoryStream {
    /// Carries out a request. A read does not see the last `lag` messages.
    pub fn perform(&mut self, request: Request, lag: u64) -> Response {
        let read = |from: u64, max: usize| {
            let visible = self.messages.range(from..).take_while(|(seq, _)| *seq + lag <= self.last);
            Response::Messages(
                visible.take(max).map(|(seq, bytes)| Stored { seq: *seq, bytes: bytes.clone() }).collect(),
            )
        };

        match request {
            Request::Get { from } => read(from, 1),
            Request::Read { from } => read(from, READ_MESSAGES_MAX),
            Request::Append { after, .. } if after != self.last => Response::Conflict,
            Request::Append { message, .. } => {
                self.last += 1;
                self.messages.insert(self.last, message);
                Response::Done
            }
            Request::Purge { before } => {
                let removes_all = before == 0 || before > self.last;
                self.messages.retain(|seq, _| *seq >= before && !removes_all);
                Response::Done
            }
        }
    }

    /// Loses the messages after this sequence, as servers do that have not synced them.
    pub fn truncate(&mut self, last: u64) {
        self.messages.retain(|seq, _| *seq <= last);
        self.last = last;
    }
}
