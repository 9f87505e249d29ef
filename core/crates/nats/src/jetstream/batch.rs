//! Atomic batches: either all messages of a batch are stored, in consecutive sequences, or none.
//!
//! ```text
//!  sequence 1 ─► open ─► the next sequence: staged ─► commit ─► are all messages admitted? ─► yes: all are stored
//!                 │                                              └─ no: none is stored
//!                 └─ a gap, too many messages, silent for too long: abandoned
//! ```
//!
//! Staged messages are not visible, and only their size is checked. All other checks run at the commit, each message as
//! if the earlier ones were stored. An open batch is lost when the process stops: its publisher got no ack and starts
//! again.
//!
//! Limits: [`MESSAGES_MAX`] messages in a batch; [`OPEN_MAX`] open batches and [`STAGED_BYTES_MAX`] staged bytes in a
//! stream; [`IDLE_MS`] between two messages. Not here: [fast batches](super::fast_batch), whose messages are stored at
//! once.

use super::admit::{Admission, StagedMessages, admit_staged, check_sealed, check_sizes};
use super::advisory::{AbandonReason, Event};
use super::api::ApiError;
use super::directives::{BATCH_COMMIT, Directives};
use super::error::{error, out_of_resources};
use super::publish::{Arrival, Publish};
use super::stream::Stream;
use super::{Input, JetStream, Limits, Output, Response};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::{Mono, Now};
use std::sync::Arc;

const MESSAGES_MAX: u64 = 1000;
const OPEN_MAX: usize = 50;
pub(super) const ID_BYTES_MAX: usize = 64;
pub(super) const IDLE_MS: u64 = 10_000;
const STAGED_BYTES_MAX: usize = 64 << 20;

/// An open batch. Not durable.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Batch {
    staged: Vec<Publish>,
    /// When the batch is abandoned, unless another message arrives.
    pub(super) ends: Mono,
}

impl Batch {
    fn bytes(&self) -> usize {
        self.staged.iter().map(bytes).sum()
    }
}

fn bytes(publish: &Publish) -> usize {
    publish.subject.len() + publish.headers.len() + publish.payload.len()
}

/// What a message says about the end of its batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Commit {
    Continues,
    /// This message is the last one.
    Last,
    /// The previous message was the last one. This one is not part of the batch.
    PreviousWasLast,
}

/// What has to be done after a message of a batch.
enum Step {
    Stage,
    Commit(Vec<Publish>),
    /// Send no response: there are too many open batches.
    Ignore,
}

/// Why a message is refused, and what this means for its batch.
struct Refusal {
    error: ApiError,
    ends_batch: bool,
    /// The reason in the advisory about the end of the batch; `None` sends no advisory.
    advisory: Option<AbandonReason>,
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        Self { error, ends_batch: false, advisory: None }
    }
}

fn incomplete() -> ApiError {
    error(400, 10_176, "atomic publish batch is incomplete")
}

/// Checks a message of a batch and adds it to the batch.
fn add_to_batch(
    stream: &mut Stream,
    publish: Publish,
    directives: &Directives<'_>,
    id: &str,
    limits: &Limits,
    now: Now,
) -> Result<Step, Refusal> {
    check_sealed(&stream.config)?;
    check_sizes(&stream.config, &publish, limits)?;
    if !stream.config.allow_atomic {
        return Err(error(400, 10_174, "atomic publish is disabled").into());
    }
    if id.len() > ID_BYTES_MAX {
        return Err(error(400, 10_179, "atomic publish batch ID is invalid").into());
    }

    let Some(seq) = directives.batch_seq.and_then(|seq| seq.parse::<u64>().ok()) else {
        return Err(error(400, 10_175, "atomic publish sequence is missing").into());
    };
    let commit = match directives.batch_commit {
        None => Commit::Continues,
        Some("1") => Commit::Last,
        Some("eob") => Commit::PreviousWasLast,
        Some(_) => {
            let error = error(400, 10_200, "atomic publish batch commit is invalid");
            return Err(Refusal { error, ends_batch: true, advisory: None });
        }
    };

    let refuse_and_end = |error, why| Refusal { error, ends_batch: true, advisory: Some(why) };

    // A message that only ends the batch is not counted.
    let count = seq.saturating_sub(u64::from(commit == Commit::PreviousWasLast));
    if count > MESSAGES_MAX {
        let error = error(400, 10_199, format!("atomic publish batch is too large: {MESSAGES_MAX}"));
        return Err(refuse_and_end(error, AbandonReason::Large));
    }

    let staged_bytes: usize = stream.batches.values().map(Batch::bytes).sum();
    let staged_count = match stream.batches.get(id) {
        Some(open) => open.staged.len() as u64,
        None if seq != 1 => return Err(incomplete().into()),
        None if stream.batches.len() >= OPEN_MAX => {
            if commit == Commit::Continues {
                return Ok(Step::Ignore);
            }
            return Err(error(429, 10_210, "atomic publish too many inflight").into());
        }
        None => 0,
    };
    if seq != staged_count + 1 || count == 0 {
        return Err(refuse_and_end(incomplete(), AbandonReason::Incomplete));
    }
    if commit != Commit::PreviousWasLast && staged_bytes + bytes(&publish) > STAGED_BYTES_MAX {
        return Err(refuse_and_end(out_of_resources(), AbandonReason::Large));
    }

    let ends = now.mono.plus_ms(IDLE_MS);
    let open = stream.batches.entry(id.to_owned()).or_insert_with(|| Batch { staged: Vec::new(), ends });
    open.ends = ends;
    match commit {
        Commit::Continues => {
            open.staged.push(publish);
            return Ok(Step::Stage);
        }
        Commit::Last => open.staged.push(publish),
        Commit::PreviousWasLast => {
            // The stored batch looks as if its last message had committed it.
            if let Some(last) = open.staged.last_mut() {
                last.headers.append(BATCH_COMMIT, "1");
            }
        }
    }
    Ok(Step::Commit(stream.batches.remove(id).map(|batch| batch.staged).unwrap_or_default()))
}

impl JetStream {
    /// A client published a message that belongs to a batch.
    pub(super) fn on_batched(
        &mut self,
        now: Now,
        name: &Arc<str>,
        id: &str,
        mut publish: Publish,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let reply = publish.reply.take();
        let headers = publish.headers.clone();
        let directives = Directives::of(&headers);
        let limits = self.limits;
        let Some(stream) = self.streams.get_mut(name) else { return Ok(()) };

        let result = match add_to_batch(stream, publish, &directives, id, &limits, now) {
            Ok(Step::Ignore) => return Ok(()),
            Ok(Step::Stage) => Ok(Response::BatchMessageStaged),
            Ok(Step::Commit(staged)) => {
                let count = staged.len() as u64;
                self.commit(now, name, staged, cx)?.map(|seq| Response::BatchPublished {
                    stream: name.to_string(),
                    seq,
                    batch: id.to_owned(),
                    count,
                })
            }
            Err(Refusal { error, ends_batch, advisory }) => {
                if ends_batch {
                    let was_open = stream.batches.remove(id).is_some();
                    // An advisory is also sent for a batch that ended with its first message.
                    let needs_advisory = was_open || directives.batch_seq == Some("1");
                    if needs_advisory && let Some(reason) = advisory {
                        self.advise_abandoned(name, id, reason, cx);
                    }
                }
                Err(error)
            }
        };

        self.arm_stream(now, name);
        if let Some(to) = reply {
            let refused = |error| Response::NotPublished { stream: name.to_string(), error };
            cx.emit(Output::Reply { to, response: result.unwrap_or_else(refused) });
        }
        Ok(())
    }

    /// Stores all messages of a batch. Returns the sequence of the last one, or the reason why the batch is refused. The
    /// outer error is a failed read of the store.
    fn commit(
        &mut self,
        now: Now,
        name: &Arc<str>,
        mut staged: Vec<Publish>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Result<u64, ApiError>, Halt> {
        if let Err(error) = self.check_space(&self.streams[name], &staged) {
            return Ok(Err(error));
        }

        // A batch is atomic, so no message is stored before all are admitted.
        let mut earlier = StagedMessages::default();
        let mut admissions = Vec::with_capacity(staged.len());
        for publish in &mut staged {
            let stream = &self.streams[name];
            let headers = publish.headers.clone();
            let directives = Directives::of(&headers);
            let admission = admit_staged(cx.txn(), stream, publish, &directives, &earlier, now, &self.limits);
            let admitted = match admission {
                Ok(admitted) => admitted,
                Err(error) => return Ok(Err(error)),
            };

            if let Admission::Store(plan) = &admitted {
                let last = earlier.last_body_on(&publish.subject).cloned();
                if let Err(error) = self.apply_increment(name, publish, plan.incr.as_ref(), last, cx.txn())? {
                    return Ok(Err(error));
                }
            }

            earlier.add(&self.streams[name], publish, &directives);
            admissions.push(admitted);
        }

        let mut last_seq = 0;
        for (mut publish, admitted) in staged.into_iter().zip(admissions) {
            let headers = publish.headers.clone();
            let directives = Directives::of(&headers);
            last_seq = match admitted {
                Admission::Store(plan) => {
                    plan.schedule.add_rollup_header(&mut publish);
                    let seq = self.store(name, Arrival::published(publish, &directives, plan.ttl, now), cx);
                    self.remove_displaced(now, name, plan.rollup, seq, cx);
                    self.cancel_requested_schedule(now, name, &plan.schedule, cx);
                    seq
                }
                Admission::Skip(plan) => {
                    let seq = self.skip(now, name, &publish, directives.msg_id, plan.rollup, cx);
                    self.cancel_requested_schedule(now, name, &plan.schedule, cx);
                    seq
                }
                Admission::Duplicate { seq } => seq,
            };
        }
        Ok(Ok(last_seq))
    }

    /// Abandons the batches that were silent for too long.
    pub(super) fn end_idle_batches(&mut self, now: Now, name: &Arc<str>, cx: &mut Cx<'_, Input, Output>) {
        let Some(stream) = self.streams.get_mut(name) else { return };
        stream.fast_batches.retain(|_, batch| batch.ends > now.mono);

        let idle = stream.batches.extract_if(.., |_, batch| batch.ends <= now.mono);
        for (id, _) in idle.collect::<Vec<_>>() {
            self.advise_abandoned(name, &id, AbandonReason::Timeout, cx);
        }
    }

    fn advise_abandoned(
        &mut self,
        name: &Arc<str>,
        id: &str,
        reason: AbandonReason,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let stream = name.to_string();
        let batch = id.to_owned();
        self.advise(Event::BatchAbandoned { stream, batch, reason }, cx);
    }
}
