//! The path of a message into other accounts, through [imports](super::accounts).
//!
//! | hop | reply subject | then |
//! |---|---|---|
//! | stream | unchanged | the message goes no further |
//! | request | replaced, see [`replies`] | it can enter another service, but no exported stream |
//! | response | replaced | like a request |
//!
//! - Only a request can reach the JetStream API of another account. Other messages can only be stored by a stream.
//! - A request gets the header `Nats-Request-Info`. It replaces the one of a client, so a service can trust it.
//! - Limits: a message takes at most [`HOPS_MAX`] hops in a row.
//! - Difference from the original server: queue groups with the same name in different accounts are different groups.

use super::accounts::Responses;
use super::host::{Host, HostMessage, HostResponses};
use super::replies::{self, OpenRequest};
use super::server::Server;
use super::{ConnectionId, Publish};
use bytes::Bytes;
use cloudlysis_machine::backoff::mix;
use cloudlysis_machine::wire::header_block::HeaderBlock;
use serde_json::json;
use std::sync::Arc;

const HOPS_MAX: usize = 8;
const REQUEST_INFO: &str = "Nats-Request-Info";
/// The reply subjects of JetStream deliveries. They are never replaced, because clients read them.
const ACK_PREFIX: &[u8] = b"$JS.ACK.";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HopKind {
    Stream,
    Request { responses: Responses, shares_client: bool },
    Response,
}

/// Where a message arrives in another account.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Hop {
    pub(crate) account: Arc<str>,
    pub(crate) subject: Bytes,
    pub(crate) kind: HopKind,
}

/// A message on its way through the accounts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Passage<'p> {
    /// The account in which the message is now, and the subject by which it is routed there.
    account: &'p str,
    inbox: &'p [u8],
    message: HostMessage<'p>,
    /// The client that published it, and the account in which it was published.
    publisher: Option<ConnectionId>,
    origin: &'p str,
    /// Whether all imports so far allow a service to know the publisher.
    shares_client: bool,
    hops: usize,
}

impl<'p> Passage<'p> {
    /// A message in the account in which it was published.
    pub(crate) const fn new(
        account: &'p str,
        inbox: &'p [u8],
        message: HostMessage<'p>,
        publisher: Option<ConnectionId>,
    ) -> Self {
        Self { account, inbox, message, publisher, origin: account, shares_client: true, hops: 0 }
    }
}

/// Whether only the server may use this reply subject.
pub(super) fn is_reserved_reply(reply: &[u8]) -> bool {
    reply.starts_with(replies::PREFIX) || reply.starts_with(ACK_PREFIX)
}

/// Removes every line that a client could read as that header, also from a malformed block.
fn without_request_info(headers: &[u8]) -> Bytes {
    let is_request_info = |line: &[u8]| {
        let name = line.split(|byte| *byte == b':').next().unwrap_or_default();
        name.trim_ascii().eq_ignore_ascii_case(REQUEST_INFO.as_bytes())
    };
    let lines = headers.split_inclusive(|byte| *byte == b'\n');
    lines.filter(|line| !is_request_info(line)).flatten().copied().collect()
}

/// The end of a reply subject that describes a message of a fast batch, with its leading dot. Otherwise nothing.
fn fast_batch_suffix(reply: &[u8]) -> &[u8] {
    let mut dots = (0..reply.len()).rev().filter(|at| reply[*at] == b'.');
    let start = reply.ends_with(b".$FI").then(|| dots.nth(5)).flatten();
    start.map_or(&[], |start| &reply[start..])
}

impl Server {
    /// Whether any account imports something.
    pub(crate) fn has_imports(&self) -> bool {
        !self.accounts.imports.is_empty()
    }

    /// The next hops of a message that has already taken `taken` hops.
    fn next_hops(&self, account: &str, subject: &[u8], taken: usize) -> Vec<Hop> {
        let mut hops = Vec::new();
        if taken >= HOPS_MAX {
            return hops;
        }

        for link in self.accounts.imports.leaving(account) {
            let kind = match link.service {
                Some(responses) => HopKind::Request { responses, shares_client: link.shares_client },
                None if taken == 0 => HopKind::Stream,
                None => continue,
            };
            if let Some(subject) = link.mapping.apply(subject) {
                hops.push(Hop { account: link.to.clone(), subject, kind });
            }
        }

        if let Some(request) = self.open_request(account, subject) {
            let subject = request.reply.clone();
            hops.push(Hop { account: request.account.clone(), subject, kind: HopKind::Response });
        }
        hops
    }

    /// Everywhere a message on this subject would arrive in other accounts.
    pub(crate) fn destinations(&self, account: &str, subject: &[u8]) -> Vec<Hop> {
        let mut found = Vec::new();
        if self.has_imports() {
            self.find_destinations(account, subject, 0, &mut found);
        }
        found
    }

    fn find_destinations(&self, account: &str, subject: &[u8], taken: usize, found: &mut Vec<Hop>) {
        for hop in self.next_hops(account, subject, taken) {
            if hop.kind != HopKind::Stream {
                self.find_destinations(&hop.account, &hop.subject, taken + 1, found);
            }
            found.push(hop);
        }
    }

    pub(super) fn open_request(&self, account: &str, reply: &[u8]) -> Option<&OpenRequest> {
        self.replies.get(account)?.get(reply, self.now.mono)
    }

    /// The subject and reply subject that a request had when it was published in the account `origin`.
    pub(super) fn original_request(
        &self,
        origin: &str,
        account: &str,
        reply: &[u8],
    ) -> Option<(Bytes, Bytes)> {
        let mut request = self.open_request(account, reply)?;
        while let Some(earlier) = self.open_request(&request.account, &request.reply) {
            request = earlier;
        }
        (*request.account == *origin).then(|| (request.subject.clone(), request.reply.clone()))
    }

    /// Passes a message on to other accounts. Returns whether it has a receiver there.
    pub(crate) fn share(
        &mut self,
        passage: Passage<'_>,
        host: &mut dyn Host,
        responses: &mut HostResponses,
    ) -> bool {
        let mut is_received = false;
        for hop in self.next_hops(passage.account, passage.inbox, passage.hops) {
            let has_receiver = self.take_hop(passage, &hop, host, responses);
            is_received |= has_receiver;

            if hop.kind == HopKind::Response
                && let Some(replies) = self.replies.get_mut(passage.account)
            {
                let is_empty = passage.message.headers.is_empty() && passage.message.payload.is_empty();
                replies.on_response(passage.inbox, is_empty || !has_receiver, self.now.mono);
            }
        }
        is_received
    }

    /// Delivers a message in the next account, and beyond. Returns whether it has a receiver.
    fn take_hop(
        &mut self,
        passage: Passage<'_>,
        hop: &Hop,
        host: &mut dyn Host,
        responses: &mut HostResponses,
    ) -> bool {
        let Passage { inbox, message, publisher, .. } = passage;
        let replaced_reply = self.replace_reply(passage, hop);
        let reply = replaced_reply.as_deref().or(message.reply);

        // The delivery of a consumer keeps the subject of the stored message.
        let subject = if message.subject == inbox { &hop.subject[..] } else { message.subject };
        let message = HostMessage { subject, reply, ..message };

        let (is_request, shares_client) = match hop.kind {
            HopKind::Request { shares_client, .. } => (true, shares_client && passage.shares_client),
            HopKind::Stream | HopKind::Response => (false, false),
        };
        let described = is_request.then(|| self.with_request_info(passage, shares_client));
        let for_clients = HostMessage { headers: described.as_ref().unwrap_or(message.headers), ..message };
        let mut is_received = self.send_from(publisher, &hop.account, &hop.subject, for_clients, responses);

        let publish = Publish {
            subject: hop.subject.clone(),
            reply: reply.map(Bytes::copy_from_slice),
            headers: message.headers.clone(),
            payload: message.payload.clone(),
        };
        is_received |= if is_request {
            self.offer_to_system(&hop.account, &publish, responses)
                | host.offer(&hop.account, publisher, &publish)
        } else {
            host.offer_to_stream(&hop.account, &publish)
        };

        if hop.kind != HopKind::Stream {
            let hops = passage.hops + 1;
            let next = Passage {
                account: &hop.account,
                inbox: &hop.subject,
                message,
                shares_client,
                hops,
                ..passage
            };
            is_received |= self.share(next, host, responses);
        }

        if !is_received
            && let Some(reply) = &replaced_reply
            && let Some(replies) = self.replies.get_mut(&hop.account)
        {
            replies.remove(reply);
        }
        is_received
    }

    /// Creates a reply subject in the next account. Returns `None` if the message keeps its own.
    fn replace_reply(&mut self, passage: Passage<'_>, hop: &Hop) -> Option<Bytes> {
        let reply = passage.message.reply.filter(|reply| !reply.starts_with(ACK_PREFIX))?;
        let responses = match hop.kind {
            HopKind::Stream => return None,
            HopKind::Request { responses, .. } => responses,
            HopKind::Response => Responses::DEFAULT,
        };

        // The counter makes the subject unique, and the seed makes it differ from those before a restart.
        self.published += 1;
        let random = mix(self.config.seed ^ mix(self.published));
        let tokens = format!("{:x}.{random:x}", self.published);
        let replacement =
            Bytes::from([replies::PREFIX, tokens.as_bytes(), fast_batch_suffix(reply)].concat());

        let request = OpenRequest {
            account: passage.account.into(),
            subject: Bytes::copy_from_slice(passage.inbox),
            reply: Bytes::copy_from_slice(reply),
            responses,
            expires: self.now.mono.plus_ms(responses.wait_ms),
        };
        self.replies.entry(hop.account.clone()).or_default().insert(
            replacement.clone(),
            request,
            self.now.mono,
        );
        Some(replacement)
    }

    /// The headers of a request, with one that says where it comes from.
    fn with_request_info(&self, passage: Passage<'_>, shares_client: bool) -> Bytes {
        let client = passage.publisher.and_then(|id| Some((id, self.connections.get(&id)?)));
        let mut info = json!({ "acc": passage.origin });
        if let Some((id, connection)) = client {
            if shares_client {
                info = connection.describe(id);
                info["server"] = json!(self.config.info.server_name);
            }
            if let Some(round_trip_ns) = connection.round_trip_ns {
                info["rtt"] = json!(round_trip_ns);
            }
        }
        if passage.hops > 0 {
            info["svc"] = json!(passage.account);
        }

        let mut headers = HeaderBlock::from_wire(without_request_info(passage.message.headers));
        headers.append(REQUEST_INFO, &info.to_string());
        headers.as_bytes().clone()
    }
}
