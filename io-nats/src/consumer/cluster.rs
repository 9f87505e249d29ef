//! The requests of a consumer on a cluster, where a server can be away.
//!
//! A cluster picks the first leader of a consumer at random, also a server that has just failed. Then it responds only after an
//! election of 4 to 9 seconds, and a new attempt is faster. But each attempt begins with a deletion, and adds to the queue of a
//! cluster that is only busy. So an attempt is given up early only while a server is away.
//!
//! With [colocation](crate::leaders), a consumer goes to the leader of its stream:
//!
//! | consumer | replicas | how it gets there |
//! |---|---|---|
//! | of a runner: its position shows what a lost store had read | those of the stream | its leader steps down |
//! | of an automatic replica of a view: it is only a cursor | one, in memory | it is created until it is there |
//!
//! A consumer with one replica costs no replicated write for a delivery. But it is away with its server, and then counts
//! as missing. Only its own process replaces it, so that erasures still wait for a process that was lost with that server.

use super::CREATE_WITHIN;
use crate::client::{JetStreamClient, REQUEST_TIMEOUT};
use crate::leaders::{healthy_leader, replicas_of, step_down};
use cloudlysis_core::consumer::StreamFacts;
use cloudlysis_core::consumer::requests::{Reply, Request};
use cloudlysis_core::consumer::reuse::is_reusable;
use cloudlysis_core::wire::jetstream::{ApiError, ConsumerConfig, ConsumerInfo, err_code};
use cloudlysis_core::wire::stream::{ConsumerName, PlatformStream};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde_json::Value;
use std::time::Duration;
use tokio::time::{interval, sleep, timeout};

/// While a server is away, the first attempts to create a consumer wait only so many milliseconds.
const QUICK_TIMEOUTS_MS: [u64; 7] = [200, 200, 200, 400, 700, 1_400, 2_800];
/// Of three servers, fewer than one in a hundred consumers then miss the wanted one.
const MISPLACED_MAX: usize = 12;
const REPEAT_AFTER: Duration = Duration::from_millis(300);
/// A request without a response makes us look this often for a server that is away. That shows within two heartbeats.
const LOOKS: usize = 16;
const LOOK_EVERY: Duration = Duration::from_millis(125);
/// A leader needs about this long to hand over.
const HANDOVER: Duration = Duration::from_millis(20);
/// On a busy cluster, another server than the preferred one can take over.
const HANDOVERS_MAX: usize = 3;
/// The error for a consumer whose servers have all been away for some minutes.
const CONSUMER_OFFLINE: u32 = 10_119;

/// Where a colocated consumer is.
#[derive(Clone, Debug, Default)]
pub(super) struct Location {
    server: String,
    /// `None` if a server was away at its creation.
    wanted: Option<String>,
}

impl Location {
    /// Whether the consumer must be created again. A server that it has failed to reach is not tried again.
    pub(super) fn is_outdated(&self, facts: &StreamFacts) -> bool {
        let is_new = |leader: &str| leader != self.server && Some(leader) != self.wanted.as_deref();
        facts.consumer.is_none() || facts.replicas.as_deref().and_then(healthy_leader).is_some_and(is_new)
    }
}

/// The attempts to create one consumer.
pub(super) struct Attempts<'c> {
    client: &'c JetStreamClient,
    stream: PlatformStream,
    config: &'c ConsumerConfig,
    /// `None` without colocation.
    location: Option<Location>,
    timed_out: usize,
    misplaced: usize,
}

impl<'c> Attempts<'c> {
    pub(super) async fn new(
        client: &'c JetStreamClient,
        stream: PlatformStream,
        config: &'c ConsumerConfig,
    ) -> Self {
        let replicas =
            if client.colocates_leaders() { replicas_of(client, client.stream(stream)).await } else { None };
        let location = replicas.map(|replicas| Location {
            wanted: healthy_leader(&replicas).map(str::to_owned),
            ..Location::default()
        });
        Self { client, stream, config, location, timed_out: 0, misplaced: 0 }
    }

    pub(super) fn into_location(self) -> Option<Location> {
        self.location
    }

    /// Sends a request of the creation. `None` if that must begin again.
    pub(super) async fn send(&mut self, request: Request) -> Option<Reply> {
        if let Request::CreateConsumer(stream, mut config) = request {
            if self.is_cursor() {
                config.num_replicas = 1;
                config.mem_storage = true;
            }
            let reply = self.create(stream, config).await?;
            return self.colocate(reply).await;
        }

        // The consumers of other partitions are read too.
        let reply = send(self.client, request).await;
        let is_reused = matches!(&reply, Reply::ConsumerInfo(info)
            if self.config.durable_name.as_ref() == Some(&info.name) && is_reusable(info, self.config));
        if is_reused { self.colocate(reply).await } else { Some(reply) }
    }

    fn is_cursor(&self) -> bool {
        self.location.is_some() && self.config.durable_name.as_deref().is_some_and(is_only_cursor)
    }

    /// Moves the consumer that a reply describes to the leader of its stream. `None` if it must be created again for that.
    async fn colocate(&mut self, reply: Reply) -> Option<Reply> {
        let is_cursor = self.is_cursor();
        let (Reply::ConsumerInfo(info), Some(location)) = (&reply, &mut self.location) else {
            return Some(reply);
        };
        location.server = leader_of(info).to_owned();
        let Some(wanted) = location.wanted.as_ref().filter(|wanted| **wanted != location.server) else {
            return Some(reply);
        };

        if is_cursor {
            self.misplaced += 1;
            return (self.misplaced >= MISPLACED_MAX).then_some(reply);
        }
        if let Some(server) = hand_over(self.client, self.stream, &info.name, wanted).await {
            location.server = server;
        }
        Some(reply)
    }

    /// Repeats the request in case it is lost. `None` if it is given up, because a server is away.
    async fn create(&mut self, stream: PlatformStream, config: Box<ConsumerConfig>) -> Option<Reply> {
        let send = || super::send(self.client, Request::CreateConsumer(stream, config.clone()));
        let reply = first_reply_of_leader(REQUEST_TIMEOUT, CREATE_WITHIN, send);
        let Some(quick_timeout_ms) = QUICK_TIMEOUTS_MS.get(self.timed_out) else { return Some(reply.await) };

        let reply = unless_server_is_away(self.client, Duration::from_millis(*quick_timeout_ms), reply).await;
        if reply.is_none() {
            self.timed_out += 1;
            self.location.iter_mut().for_each(|location| location.wanted = None);
        }
        reply
    }
}

fn is_only_cursor(consumer: &str) -> bool {
    ConsumerName::node_of(consumer).is_some_and(|(_, replica)| replica.starts_with("auto_"))
}

fn leader_of(consumer: &ConsumerInfo) -> &str {
    consumer.cluster.as_ref().map_or("", |cluster| &cluster.leader)
}

/// Moves the leader of a consumer to a server, and returns the leader that it has then. An earlier pull would be refused.
async fn hand_over(
    client: &JetStreamClient,
    stream: PlatformStream,
    consumer: &str,
    server: &str,
) -> Option<String> {
    let mut leader = None;
    for _ in 0..HANDOVERS_MAX {
        let Some(next) = next_leader(client, stream, consumer, server).await else { break };
        if next == server {
            return Some(next);
        }
        leader = Some(next);
    }
    leader
}

/// Asks the leader of a consumer to step down in favour of a server, and waits for the next one.
async fn next_leader(
    client: &JetStreamClient,
    stream: PlatformStream,
    consumer: &str,
    server: &str,
) -> Option<String> {
    let endpoint = |verb| client.names().consumer_endpoint(verb, stream, consumer);
    if !step_down(client, &endpoint("LEADER.STEPDOWN"), server).await {
        return None;
    }

    let mut pause = HANDOVER;
    while pause < REQUEST_TIMEOUT {
        sleep(pause).await;
        let info = client.api_within::<ConsumerInfo>(&endpoint("INFO"), &Value::Null, pause).await.ok();
        if let Some(leader) = info.as_ref().map(leader_of).filter(|leader| !leader.is_empty()) {
            return Some(leader.to_owned());
        }
        pause *= 2;
    }
    None
}

/// Waits for a reply. `None` if it takes longer than `patience`, and a server seems to be away.
async fn unless_server_is_away(
    client: &JetStreamClient,
    patience: Duration,
    reply: impl Future<Output = Reply>,
) -> Option<Reply> {
    let is_away = async {
        sleep(patience).await;
        for _ in 0..LOOKS {
            let replicas = replicas_of(client, client.stream(PlatformStream::AggregateEvents)).await;
            if replicas.is_some_and(|replicas| healthy_leader(&replicas).is_none()) {
                return true;
            }
            sleep(LOOK_EVERY).await;
        }
        false
    };

    tokio::select! {
        reply = reply => Some(reply),
        true = is_away => None,
    }
}

pub(super) async fn send(client: &JetStreamClient, request: Request) -> Reply {
    if let Request::DeleteConsumer(stream, consumer) = &request {
        delete(client, *stream, consumer).await
    } else if matches!(&request, Request::ConsumerInfo(_, consumer) if is_only_cursor(consumer)) {
        describe_cursor(client, request).await
    } else {
        super::send(client, request).await
    }
}

/// A cluster deletes a consumer without a leader, but does not respond. A second request finds that it is gone. On a cluster that is
/// only busy, that request could delete the next consumer.
async fn delete(client: &JetStreamClient, stream: PlatformStream, consumer: &str) -> Reply {
    let send = || super::send(client, Request::DeleteConsumer(stream, consumer.to_owned()));
    match unless_server_is_away(client, LOOK_EVERY / 2, send()).await {
        Some(reply) => reply,
        None => send().await,
    }
}

/// It is not found while its server is away.
async fn describe_cursor(client: &JetStreamClient, request: Request) -> Reply {
    let reply = unless_server_is_away(client, REPEAT_AFTER, super::send(client, request)).await;
    let is_offline =
        |reply: &Reply| matches!(reply, Reply::Error(error) if error.err_code == CONSUMER_OFFLINE);

    reply.filter(|reply| !is_offline(reply)).unwrap_or_else(|| {
        let description = "its server is away".to_owned();
        Reply::Error(ApiError { code: 404, err_code: err_code::CONSUMER_NOT_FOUND, description })
    })
}

/// Sends a request that only reads, and repeats it while a cluster has no leader for it.
pub(super) async fn send_repeatedly(client: &JetStreamClient, request: Request) -> Reply {
    // This one consists of many requests, so it can be slow although there is a leader.
    if matches!(request, Request::ErasedMessages(..)) {
        return send(client, request).await;
    }
    first_reply_of_leader(REPEAT_AFTER, REQUEST_TIMEOUT, || send(client, request.clone())).await
}

/// Calls `send` at an interval, for at most `within`. Earlier requests stay open, so a slow reply counts too.
async fn first_reply_of_leader<F: Future<Output = Reply>>(
    every: Duration,
    within: Duration,
    send: impl Fn() -> F,
) -> Reply {
    let mut ticks = interval(every);
    let mut open = FuturesUnordered::new();

    let first = async {
        loop {
            let reply = tokio::select! {
                _ = ticks.tick() => {
                    open.push(send());
                    continue;
                }
                Some(reply) = open.next() => reply,
            };

            if reply != Reply::NoReply {
                return reply;
            }
        }
    };
    timeout(within, first).await.unwrap_or(Reply::NoReply)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_request_is_repeated_until_a_leader_replies() {
        // Returns the reply and its time. Requests from before the election get the refusal.
        let after_election = async |election_ms: u64, refusal: Reply, latency_ms: u64| {
            let began = Instant::now();
            let reply = first_reply_of_leader(REPEAT_AFTER, REQUEST_TIMEOUT, || async {
                let has_leader = began.elapsed() >= Duration::from_millis(election_ms);
                sleep(Duration::from_millis(latency_ms)).await;
                if has_leader { Reply::Deleted } else { refusal.clone() }
            });
            (reply.await, began.elapsed().as_millis())
        };
        let error = |err_code| Reply::Error(ApiError { code: 503, err_code, description: String::new() });

        assert_eq!(after_election(1_000, Reply::NoReply, 1).await, (Reply::Deleted, 1_201));
        assert_eq!(after_election(1_000, Reply::NoReply, 2_000).await, (Reply::Deleted, 3_200));
        assert_eq!(after_election(9_000, Reply::NoReply, 1).await, (Reply::NoReply, 5_000));

        let missing = error(err_code::STREAM_NOT_FOUND);
        assert_eq!(after_election(1_000, missing.clone(), 1).await, (missing, 1));
    }
}
