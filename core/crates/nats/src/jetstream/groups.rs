//! Priority groups: which of the waiting pull requests of a consumer gets the next message.
//!
//! | policy | who is served |
//! |---|---|
//! | overflow | all requests in round robin, but some only when enough messages are pending or unacknowledged |
//! | pinned client | one client, which knows its pin id from its messages; another client is pinned if it does not pull for the timeout |
//! | prioritized | the requests with the lowest priority number, in round robin |

use super::advisory::Event;
use super::api::{ApiError, ConsumerConfig, PriorityGroupState, PriorityPolicy, PullRequest, ZERO_TIME};
use super::consumer::{Consumer, plus_ns};
use super::error::{consumer_not_found, error};
use super::pull_status::PullStatus;
use super::requests::ApiResult;
use super::{Input, JetStream, Output, Response};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::time::{Mono, Now, Wall};

const PRIORITY_MAX: i64 = 9;

/// The header with the id of the pinned client.
pub(super) const PIN_ID: &str = "Nats-Pin-Id";

/// The priority group fields of a pull request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Member {
    min_pending: u64,
    min_ack_pending: u64,
    pub(super) id: Option<String>,
    pub(super) priority: u8,
}

/// The pinned client. Not durable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Pin {
    pub(super) id: String,
    since: Wall,
    pub(super) ends: Mono,
}

impl Pin {
    pub(super) fn new(id: String, config: &ConsumerConfig, now: Now) -> Self {
        Self { id, since: now.wall, ends: plus_ns(now.mono, config.priority_timeout_ns) }
    }
}

/// What the decision depends on.
#[derive(Clone, Debug)]
pub(super) struct Rule {
    pub(super) policy: PriorityPolicy,
    pub(super) pin: Option<String>,
    /// The id for the next pinned client.
    pub(super) candidate: Option<String>,
    pub(super) pending: u64,
    pub(super) ack_pending: u64,
}

/// The decision about the next request in the queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Serve,
    /// The request is served, and its client is pinned.
    Pin,
    /// The request keeps waiting, and the next one is checked.
    Pass,
    /// The client is not pinned any more: the request ends.
    WrongPin,
}

impl Rule {
    /// Decides whether a pull request gets the next message. `member` holds its group settings, if it has any.
    pub(super) fn decide(&self, member: Option<&Member>) -> Verdict {
        let none = Member::default();
        let member = member.unwrap_or(&none);
        match self.policy {
            PriorityPolicy::None | PriorityPolicy::Prioritized => Verdict::Serve,
            PriorityPolicy::Overflow => {
                let Member { min_pending, min_ack_pending, .. } = *member;
                let is_met = |min: u64, count: u64| min > 0 && min <= count;
                let is_free = min_pending == 0 && min_ack_pending == 0;
                if is_free || is_met(min_pending, self.pending) || is_met(min_ack_pending, self.ack_pending) {
                    Verdict::Serve
                } else {
                    Verdict::Pass
                }
            }
            PriorityPolicy::PinnedClient => match (&self.pin, &member.id) {
                (None, None) => Verdict::Pin,
                (Some(pin), Some(id)) if pin == id => Verdict::Serve,
                (Some(_), None) => Verdict::Pass,
                (None | Some(_), Some(_)) => Verdict::WrongPin,
            },
        }
    }
}

/// Checks the priority group fields of a pull request. `None` if the consumer has no priority groups.
pub(super) fn admit(
    config: &ConsumerConfig,
    request: &PullRequest,
) -> Result<Option<Box<Member>>, PullStatus> {
    let refused = |why: &'static str| Err(PullStatus::BadRequest(why));
    let PullRequest { min_pending, min_ack_pending, priority, .. } = *request;
    if (min_pending != 0 || min_ack_pending != 0) && config.priority_policy != PriorityPolicy::Overflow {
        return refused("Not a Overflow Priority consumer");
    }
    let id = request.id.as_deref().filter(|id| !id.is_empty());
    if id.is_some() && config.priority_policy != PriorityPolicy::PinnedClient {
        return refused("Not a Pinned Client Priority consumer");
    }
    if !(0..=PRIORITY_MAX).contains(&priority) {
        return refused("Priority must be between 0 and 9");
    }

    if config.priority_policy == PriorityPolicy::None {
        return Ok(None);
    }
    match request.group.as_deref() {
        None | Some("") => return refused("Priority Group missing"),
        Some(group) if !config.priority_groups.iter().any(|name| name == group) => {
            return refused("Invalid Priority Group");
        }
        Some(_) => {}
    }

    let count = |min: i64| u64::try_from(min).unwrap_or(0);
    Ok(Some(Box::new(Member {
        min_pending: count(min_pending),
        min_ack_pending: count(min_ack_pending),
        id: id.map(str::to_owned),
        // With the other policies, requests are served in round robin.
        priority: match config.priority_policy {
            PriorityPolicy::Prioritized => u8::try_from(priority).unwrap_or(0),
            PriorityPolicy::None | PriorityPolicy::Overflow | PriorityPolicy::PinnedClient => 0,
        },
    })))
}

impl Consumer {
    /// A request of the pinned client extends its pin. A request with another pin id is refused.
    pub(super) fn renew_pin(&mut self, id: Option<&str>, now: Now) -> Result<(), PullStatus> {
        let (Some(pin), Some(id)) = (&mut self.pin, id.filter(|id| !id.is_empty())) else { return Ok(()) };
        if pin.id != id {
            return Err(PullStatus::PinIdMismatch);
        }
        pin.ends = plus_ns(now.mono, self.config.priority_timeout_ns);
        Ok(())
    }

    pub(super) fn group_state(&self) -> Vec<PriorityGroupState> {
        let describe = |group: &String| PriorityGroupState {
            group: group.clone(),
            pinned_client_id: self.pin.as_ref().map(|pin| pin.id.clone()),
            pinned_ts: self.pin.as_ref().map_or_else(|| ZERO_TIME.to_owned(), |pin| pin.since.rfc3339()),
        };
        // As on the original server, only the first group is described.
        self.config.priority_groups.first().map(describe).into_iter().collect()
    }
}

impl JetStream {
    pub(super) fn unpin_consumer(
        &mut self,
        now: Now,
        stream: &str,
        name: &str,
        group: &str,
        cx: &mut Cx<'_, Input, Output>,
    ) -> ApiResult {
        if group.is_empty() {
            return Err(error(400, 10_025, "invalid JSON: consumer group not specified"));
        }

        // An unknown stream has another error than an unknown consumer.
        self.stream_of(stream)?;
        let (stream, name, consumer) = self.consumer_mut(stream, name).ok_or_else(consumer_not_found)?;

        if !consumer.config.priority_groups.iter().any(|known| known == group) {
            let why = "Provided priority group does not exist for this consumer";
            return Err::<Response, ApiError>(error(400, 10_160, why));
        }

        consumer.pin = None;
        self.advise(Event::unpinned(&stream, &name, group, "admin"), cx);
        self.mark_ready(&stream, &name);
        self.arm_consumer(now, &stream, &name);
        Ok(Response::ConsumerUnpinned)
    }
}
