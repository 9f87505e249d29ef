//! Fast batches: each message is stored at once, but the publisher gets an ack only for some of them.
//!
//! The reply subject of each message describes it:
//!
//! ```text
//!  <inbox>.<batch id>.<most messages for one ack>.<ok|fail>.<sequence in the batch>.<operation>.$FI
//! ```
//!
//! | response | when |
//! |---|---|
//! | `ack` | at the start, after the agreed number of messages, and after a ping. It says the next such number |
//! | `gap`, `err` | messages are missing, or one is refused. With `fail` the batch ends, with `ok` it continues |
//! | the ack of a publish, with the count | the batch has ended |
//!
//! An open batch is lost when the process stops. Its stored messages stay.
//!
//! Limits: [`OPEN_MAX`] open batches in a stream, and [`IDLE_MS`] between two messages of a batch.

use super::admit::{check_sealed, check_sizes};
use super::api::ApiError;
use super::batch::{ID_BYTES_MAX, IDLE_MS};
use super::directives::Directives;
use super::error::error;
use super::{Input, JetStream, Output, Publish, Response};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::{Mono, Now};
use serde_json::{Value, json};
use std::sync::Arc;

/// The reply subjects of fast batches end with this token.
pub(super) const SUFFIX: &str = ".$FI";

const OPEN_MAX: usize = 1000;
/// The number of messages for one ack, if the publisher names none.
const WINDOW_DEFAULT: u64 = 10;
/// The open batches of a stream share this many messages without an ack.
const WINDOW_TOTAL: u64 = 500;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Operation {
    Append,
    /// The last message.
    Commit,
    /// The previous message was the last one. This one is not stored.
    End,
    /// Asks for an ack. It has the sequence of the previous message, and is not stored.
    Ping,
}

/// What a reply subject says about its message.
#[derive(Clone, Copy, Debug)]
struct Part<'r> {
    id: &'r str,
    window_max: u64,
    allows_gaps: bool,
    seq: u64,
    operation: Operation,
}

impl<'r> Part<'r> {
    fn parse(reply: &'r str) -> Option<Self> {
        let tokens: Vec<&str> = reply.strip_suffix(SUFFIX)?.rsplitn(6, '.').collect();
        let [operation, seq, gaps, window, id, _inbox] = tokens[..] else { return None };

        let seq = seq.parse().ok().filter(|seq| (1..u64::MAX).contains(seq))?;
        let operation = match (operation, seq) {
            ("0", 1) | ("1", 2..) => Operation::Append,
            ("2", _) => Operation::Commit,
            ("3", 2..) => Operation::End,
            ("4", _) => Operation::Ping,
            _ => return None,
        };
        let allows_gaps = match gaps {
            "ok" => true,
            "fail" => false,
            _ => return None,
        };

        let window_max = window.parse().ok().filter(|window| *window > 0).unwrap_or(WINDOW_DEFAULT);
        Some(Self { id, window_max, allows_gaps, seq, operation })
    }
}

/// An open batch. Not durable.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct FastBatch {
    allows_gaps: bool,
    /// The last sequence in the batch, and the last one that was acknowledged.
    seq: u64,
    acked_seq: u64,
    /// The sequence in the stream of the last stored message.
    stream_seq: u64,
    /// The number of messages for one ack, and its upper limit.
    window: u64,
    window_max: u64,
    /// When the batch is forgotten, unless another message arrives.
    pub(super) ends: Mono,
}

/// What becomes of a batch after a message.
enum Outcome {
    Continues,
    /// The publisher is told how far it came.
    Ends,
    /// Its first message was not stored, and has its own response.
    NeverBegan,
}

/// One message of a batch, and the responses to it.
struct Exchange<'r> {
    part: Part<'r>,
    batch: FastBatch,
    /// The number of open batches of the stream, including this one.
    open: u64,
    responses: Vec<Value>,
}

impl Exchange<'_> {
    fn ack(&mut self) {
        self.responses.push(json!({ "type": "ack", "seq": self.batch.acked_seq, "msgs": self.batch.window }));
    }

    /// Sends an ack if a window is full, and moves the window towards this batch's share. Returns whether it did.
    fn ack_if_due(&mut self) -> bool {
        let batch = &mut self.batch;
        let windows = (batch.seq - batch.acked_seq) / batch.window;
        if windows == 0 {
            return false;
        }
        batch.acked_seq += windows * batch.window;

        let share = (WINDOW_TOTAL / self.open).clamp(1, batch.window_max);
        batch.window = share.clamp(batch.window / 2, batch.window * 2);
        self.ack();
        true
    }

    /// Reports that `next_seq` is not the expected sequence. Returns whether the batch continues there.
    fn skip_to(&mut self, next_seq: u64) -> bool {
        self.responses.push(json!({ "type": "gap", "last_seq": self.batch.seq + 1, "seq": next_seq }));

        let continues = self.batch.allows_gaps && next_seq > self.batch.seq;
        if continues {
            self.batch.seq = next_seq - 1;
        }
        continues
    }

    fn on_ping(&mut self) -> Outcome {
        let has_gap = self.part.seq > self.batch.seq;
        if has_gap && !self.skip_to(self.part.seq + 1) {
            return Outcome::Ends;
        }

        let is_acked = has_gap && self.ack_if_due();
        if !is_acked {
            self.ack();
        }
        Outcome::Continues
    }

    /// Whether the message may follow the previous ones.
    fn is_in_order(&mut self) -> bool {
        self.part.seq == self.batch.seq + 1 || self.skip_to(self.part.seq)
    }

    /// `response` is what a single message would be answered.
    fn on_published(&mut self, response: &Response) -> Outcome {
        let Part { id, seq, operation, .. } = self.part;
        let is_last = operation == Operation::Commit;
        let fails_at_once = seq == 1 && !self.batch.allows_gaps;

        if let Response::NotPublished { stream, error } = response {
            if fails_at_once {
                self.responses.push(json!({ "error": error, "stream": stream, "seq": 0 }));
                return Outcome::NeverBegan;
            }
            self.responses.push(json!({ "type": "err", "seq": seq, "error": error }));
            if is_last || !self.batch.allows_gaps {
                return Outcome::Ends;
            }
            self.batch.seq = seq;
            return Outcome::Continues;
        }

        self.batch.seq = seq;
        if let Response::Published { stream, seq: stream_seq, duplicate, .. } = response {
            if *duplicate && is_last && fails_at_once {
                let ack = json!({ "stream": stream, "seq": stream_seq, "duplicate": true, "batch": id, "count": 1 });
                self.responses.push(ack);
                return Outcome::NeverBegan;
            }
            if !duplicate {
                self.batch.stream_seq = *stream_seq;
            }
        }

        if is_last {
            return Outcome::Ends;
        }
        self.ack_if_due();
        Outcome::Continues
    }
}

impl JetStream {
    /// A client published a message whose reply subject ends with [`SUFFIX`].
    pub(super) fn on_fast_batched(
        &mut self,
        now: Now,
        name: &Arc<str>,
        reply: String,
        publish: Publish,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let has_response = !self.streams[name].config.no_ack;
        let mut exchange = match self.begin_exchange(now, name, &reply, &publish) {
            Ok(exchange) => exchange,
            Err(error) => {
                if has_response {
                    cx.emit(Output::Reply {
                        to: reply,
                        response: Response::NotPublished { stream: name.to_string(), error },
                    });
                }
                return Ok(());
            }
        };

        let outcome = self.run_exchange(now, name, &mut exchange, publish, cx)?;
        let Exchange { part, batch, responses, .. } = exchange;
        if let Some(stream) = self.streams.get_mut(name) {
            match outcome {
                Outcome::Continues => stream.fast_batches.insert(part.id.to_owned(), batch),
                Outcome::Ends | Outcome::NeverBegan => stream.fast_batches.remove(part.id),
            };
        }
        self.arm_stream(now, name);

        if !has_response {
            return Ok(());
        }
        for response in responses {
            cx.emit(Output::Chunk { to: reply.clone(), reply: None, payload: response.to_string().into() });
        }
        if matches!(outcome, Outcome::Ends) {
            let stream = name.to_string();
            let response = Response::BatchPublished {
                stream,
                seq: batch.stream_seq,
                batch: part.id.to_owned(),
                count: batch.seq,
            };
            cx.emit(Output::Reply { to: reply, response });
        }
        Ok(())
    }

    /// Finds the batch of a message, or begins one. An error does not end the batch.
    fn begin_exchange<'r>(
        &self,
        now: Now,
        name: &str,
        reply: &'r str,
        publish: &Publish,
    ) -> Result<Exchange<'r>, ApiError> {
        let stream = &self.streams[name];
        check_sealed(&stream.config)?;
        self.check_space(stream, std::slice::from_ref(publish))?;
        check_sizes(&stream.config, publish, &self.limits)?;
        if !stream.config.allow_batched {
            return Err(error(400, 10_205, "batch publish is disabled"));
        }

        let part =
            Part::parse(reply).ok_or_else(|| error(400, 10_206, "batch publish pattern is invalid"))?;
        if part.id.len() > ID_BYTES_MAX {
            return Err(error(400, 10_207, "batch publish ID is invalid"));
        }

        let ends = now.mono.plus_ms(IDLE_MS);
        let open = stream.fast_batches.len();
        let (batch, open) = match stream.fast_batches.get(part.id) {
            Some(batch) => (FastBatch { ends, ..*batch }, open),
            None if part.seq != 1 => return Err(error(400, 10_208, "batch publish ID unknown")),
            None if open >= OPEN_MAX => return Err(error(429, 10_211, "batch publish too many inflight")),
            None => {
                // Beside other batches, a new one begins slowly.
                let window = if open == 0 { part.window_max.min(WINDOW_TOTAL) } else { 1 };
                let Part { allows_gaps, window_max, .. } = part;
                (
                    FastBatch { allows_gaps, seq: 0, acked_seq: 0, stream_seq: 0, window, window_max, ends },
                    open + 1,
                )
            }
        };
        Ok(Exchange { part, batch, open: open as u64, responses: Vec::new() })
    }

    fn run_exchange(
        &mut self,
        now: Now,
        name: &Arc<str>,
        exchange: &mut Exchange<'_>,
        publish: Publish,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Outcome, Halt> {
        let Part { seq, operation, .. } = exchange.part;
        if operation == Operation::Ping {
            return Ok(exchange.on_ping());
        }
        if !exchange.is_in_order() || operation == Operation::End {
            return Ok(Outcome::Ends);
        }
        if seq == 1 && operation == Operation::Append {
            exchange.ack();
        }

        let headers = publish.headers.clone();
        let response = self.publish_one(now, name, publish, &Directives::of(&headers), cx)?;
        Ok(exchange.on_published(&response))
    }
}
