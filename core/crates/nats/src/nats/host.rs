//! The interface to the host of a [`Server`](super::Server), such as JetStream, and the collected output of the server.

use super::server::Output;
use super::{ConnectionId, Outgoing, Publish, system};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Output that is not sent yet: bytes, and connections to stall or to close.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct HostResponses {
    outgoing: BTreeMap<ConnectionId, Outgoing>,
    pub(super) stalled: BTreeSet<ConnectionId>,
    pub(super) closed: Vec<ConnectionId>,
    pub(super) requests: Vec<system::Request>,
}

impl HostResponses {
    pub(super) fn to(&mut self, connection: ConnectionId) -> &mut Outgoing {
        self.outgoing.entry(connection).or_default()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.outgoing.is_empty()
            && self.stalled.is_empty()
            && self.closed.is_empty()
            && self.requests.is_empty()
    }

    pub(crate) fn into_outputs(self) -> impl Iterator<Item = Output> {
        let sends = self.outgoing.into_iter().flat_map(|(connection, outgoing)| {
            outgoing.into_pieces().into_iter().map(move |bytes| Output::Send { connection, bytes })
        });
        let closes = self.closed.into_iter().map(|connection| Output::Close { connection });
        let stalls = self.stalled.into_iter().map(|connection| Output::Stall { connection });
        let requests = self.requests.into_iter().map(|request| Output::AskSystem(Box::new(request)));
        sends.chain(stalls).chain(closes).chain(requests)
    }
}

/// A receiver of published messages besides the clients: JetStream.
pub(crate) trait Host {
    /// Offers a message in an account. Returns whether the host accepts it: then the client is not told that there are no
    /// responders.
    fn offer(&mut self, account: &str, from: Option<ConnectionId>, publish: &Publish) -> bool;

    /// Offers a message that a stream may store, but that is no request to the host.
    fn offer_to_stream(&mut self, account: &str, publish: &Publish) -> bool;

    /// The name of the stream that would store a message.
    fn stream_of(&self, account: &str, publish: &Publish) -> Option<String>;
}

/// The host of a server without JetStream.
pub(crate) struct NoHost;

impl Host for NoHost {
    fn offer(&mut self, _: &str, _: Option<ConnectionId>, _: &Publish) -> bool {
        false
    }

    fn offer_to_stream(&mut self, _: &str, _: &Publish) -> bool {
        false
    }

    fn stream_of(&self, _: &str, _: &Publish) -> Option<String> {
        None
    }
}

/// A message that the host sends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostMessage<'m> {
    pub(crate) subject: &'m [u8],
    pub(crate) reply: Option<&'m [u8]>,
    pub(crate) headers: &'m Bytes,
    pub(crate) payload: &'m Bytes,
}
