//! Message traces: a message with the header `Nats-Trace-Dest` makes the server publish a report of its deliveries to
//! that subject.
//!
//! ```json
//! {"server": {…}, "request": {"header": {…}, "msgsize": 56},
//!  "events": [{"type": "in", …}, {"type": "js", "stream": "ORDERS", …}, {"type": "eg", "sub": "orders.>", …}]}
//! ```
//!
//! With `Nats-Trace-Only`, the message itself is neither delivered nor stored.
//!
//! Not supported: traces that an account configures, and hops to other servers.

use super::routes::Egress;
use super::{ConnectionId, Info, Publish};
use bytes::Bytes;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::header_block::HeaderBlock;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const DEST: &str = "Nats-Trace-Dest";
const ONLY: &str = "Nats-Trace-Only";

/// The trace that a message requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Trace {
    /// The subject to which the trace is published.
    pub(super) dest: Bytes,
    /// Whether only the trace is published, and not the message.
    pub(super) only: bool,
}

/// The server and the connection that a traced message came from.
#[derive(Clone, Copy, Debug)]
pub(super) struct TraceContext<'a> {
    pub(super) info: &'a Info,
    pub(super) connection: ConnectionId,
    pub(super) name: Option<&'a str>,
    pub(super) account: &'a str,
    pub(super) at: Wall,
    /// The number of messages before this one.
    pub(super) seq: u64,
}

impl Trace {
    /// Reads the trace headers. Returns `None` for most messages.
    pub(super) fn from_headers(headers: &Bytes) -> Option<Self> {
        if headers.is_empty() {
            return None;
        }
        let block = HeaderBlock::from_wire(headers.clone());
        let dest = block.text(DEST).map(str::trim).filter(|dest| !dest.is_empty())?;
        let only = block.text(ONLY).map(str::trim).unwrap_or_default();
        let only = ["1", "t", "true", "on"].iter().any(|word| only.eq_ignore_ascii_case(word));
        Some(Self { dest: Bytes::copy_from_slice(dest.as_bytes()), only })
    }

    /// The trace event of a message, in the format of the original server.
    pub(super) fn event(
        publish: &Publish,
        context: TraceContext<'_>,
        stream: Option<&str>,
        egress: &[Egress],
    ) -> Bytes {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let TraceContext { info, connection, name, account, at, seq } = context;
        let at = at.rfc3339();

        let mut headers: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let block = HeaderBlock::from_wire(publish.headers.clone());
        for (name, value) in block.iter() {
            headers.entry(text(name)).or_default().push(text(value));
        }

        let mut first = json!({
            "type": "in", "ts": at, "kind": 0, "cid": connection.0, "acc": account, "subj": text(&publish.subject),
        });
        if let Some(name) = name {
            first["name"] = name.into();
        }
        let mut events = vec![first];
        if let Some(stream) = stream {
            events
                .push(json!({ "type": "js", "ts": at, "stream": stream, "subject": text(&publish.subject) }));
        }
        for Egress { connection, filter, queue } in egress {
            let mut event =
                json!({ "type": "eg", "ts": at, "kind": 0, "cid": connection.0, "sub": text(filter) });
            if let Some(queue) = queue {
                event["queue"] = text(queue).into();
            }
            events.push(event);
        }

        let event: Value = json!({
            "server": {
                "name": info.server_name, "host": info.host, "id": info.server_id, "ver": info.version,
                "jetstream": info.jetstream, "seq": seq, "time": at,
            },
            "request": { "header": headers, "msgsize": publish.headers.len() + publish.payload.len() },
            "events": events,
        });
        event.to_string().into()
    }
}
