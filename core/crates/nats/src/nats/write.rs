//! The output of a server: the same bytes as the original server sends, collected in pieces.
//!
//! Small parts are copied into one buffer. A large payload is a separate piece. It is never copied, and all receivers
//! of the message share it.
//!
//! Unlike the original server, this server writes sizes without leading zeros, even if the publisher used them.

use super::violation::Violation;
use bytes::{Bytes, BytesMut};
use serde::Serialize;

/// From this size on, sharing a payload is cheaper than copying it.
const SHARED_BYTES_MIN: usize = 2048;

/// The content of `INFO`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Info {
    pub server_id: String,
    pub server_name: String,
    /// The version of `nats-server` with the same features: clients decide by it which features to use.
    pub version: String,
    /// The version of the protocol.
    pub proto: u8,
    /// The commit from which the server was built.
    pub git_commit: String,
    /// The compiler. The field has this name in the original server.
    pub go: String,
    pub host: String,
    pub port: u16,
    /// Whether the server supports headers.
    pub headers: bool,
    /// Whether clients must authenticate.
    #[serde(skip_serializing_if = "is_false")]
    pub auth_required: bool,
    /// Whether clients must use TLS.
    #[serde(skip_serializing_if = "is_false")]
    pub tls_required: bool,
    /// Whether clients must present a certificate.
    #[serde(skip_serializing_if = "is_false")]
    pub tls_verify: bool,
    /// Whether clients may use TLS.
    #[serde(skip_serializing_if = "is_false")]
    pub tls_available: bool,
    /// The maximum size of a message, including headers.
    pub max_payload: usize,
    /// Whether JetStream is enabled.
    #[serde(skip_serializing_if = "is_false")]
    pub jetstream: bool,
    /// The ID of this connection.
    pub client_id: u64,
    /// The IP address of this client, as the server sees it.
    pub client_ip: String,
    /// The client may sign this value to authenticate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nonce: Option<String>,
    /// The JetStream domain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// Other addresses of the server.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub connect_urls: Vec<String>,
    /// Whether the server is in lame duck mode.
    #[serde(skip_serializing_if = "is_false")]
    pub ldm: bool,
    /// Whether this `INFO` contains the account of the client.
    #[serde(skip_serializing_if = "is_false")]
    pub connect_info: bool,
    /// The account of the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote_account: Option<String>,
    /// The level of the JetStream API.
    pub api_lvl: u32,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands out references")]
const fn is_false(flag: &bool) -> bool {
    !*flag
}

/// A message for one subscription.
#[derive(Clone, Copy, Debug)]
pub struct Message<'m> {
    pub subject: &'m [u8],
    /// The subscription ID, chosen by the client.
    pub sid: &'m [u8],
    /// The reply subject.
    pub reply: Option<&'m [u8]>,
    /// The header block; empty if there are no headers.
    pub headers: &'m Bytes,
    pub payload: &'m Bytes,
}

/// The output for one connection, in order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Outgoing {
    pieces: Vec<Bytes>,
    current: BytesMut,
}

impl Outgoing {
    pub fn info(&mut self, info: &Info) {
        let json = serde_json::to_vec(info).expect("strings and numbers are JSON");
        self.write(&[b"INFO ", &json, b" \r\n"]);
    }

    pub fn ok(&mut self) {
        self.write(&[b"+OK\r\n"]);
    }

    pub fn ping(&mut self) {
        self.write(&[b"PING\r\n"]);
    }

    pub fn pong(&mut self) {
        self.write(&[b"PONG\r\n"]);
    }

    /// `-ERR`, or nothing if the original server sends no error for this violation.
    pub fn violation(&mut self, violation: Violation) {
        if let Some(text) = violation.text() {
            self.write(&[b"-ERR '", text.as_bytes(), b"'\r\n"]);
        }
    }

    /// `-ERR`: the client may not publish to this subject.
    pub fn publish_denied(&mut self, subject: &[u8]) {
        self.write(&[b"-ERR 'Permissions Violation for Publish to \"", subject, b"\"'\r\n"]);
    }

    /// `-ERR`: only the server may use this reply subject.
    pub fn reply_denied(&mut self, reply: &[u8]) {
        self.write(&[b"-ERR 'Permissions Violation for Publish with Reply of \"", reply, b"\"'\r\n"]);
    }

    /// `-ERR`: the client may not create this subscription.
    pub fn subscription_denied(&mut self, subject: &[u8], queue: Option<&[u8]>) {
        self.write(&[b"-ERR 'Permissions Violation for Subscription to \"", subject, b"\""]);
        if let Some(queue) = queue {
            self.write(&[b" using queue \"", queue, b"\""]);
        }
        self.write(&[b"'\r\n"]);
    }

    /// `-ERR`: the client may no longer use this subscription, and it ended.
    pub fn subscription_ended(&mut self, subject: &[u8], sid: &[u8]) {
        self.write(&[
            b"-ERR 'Permissions Violation for Subscription to \"",
            subject,
            b"\" (sid \"",
            sid,
            b"\")'\r\n",
        ]);
    }

    /// `HMSG` if there are headers and the client supports them, otherwise `MSG` with the payload alone.
    pub fn message(&mut self, message: Message<'_>, supports_headers: bool) {
        let Message { subject, sid, reply, headers, payload } = message;
        let with_headers = !headers.is_empty() && supports_headers;

        self.write(&[if with_headers { b"HMSG " } else { b"MSG " }, subject, b" ", sid, b" "]);
        if let Some(reply) = reply {
            self.write(&[reply, b" "]);
        }
        if with_headers {
            self.number(headers.len());
            self.write(&[b" "]);
            self.number(headers.len() + payload.len());
        } else {
            self.number(payload.len());
        }
        self.write(&[b"\r\n"]);

        if with_headers {
            self.body(headers);
        }
        self.body(payload);
        self.write(&[b"\r\n"]);
    }

    fn body(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            self.write(&[bytes]);
        } else {
            self.close_piece();
            self.pieces.push(bytes.clone());
        }
    }

    /// Writes decimal digits without an allocation, because each message contains one or two numbers.
    fn number(&mut self, mut number: usize) {
        let mut digits = [0; 20];
        let mut start = digits.len();
        loop {
            start -= 1;
            digits[start] = b'0' + u8::try_from(number % 10).expect("a digit");
            number /= 10;
            if number == 0 {
                break;
            }
        }
        self.write(&[&digits[start..]]);
    }

    /// The 503 status that tells a client that its request to `subject` has no responders.
    pub fn no_responders(&mut self, reply: &[u8], sid: &[u8], subject: &[u8]) {
        let status = Bytes::from([b"NATS/1.0 503\r\nNats-Subject: ", subject, b"\r\n\r\n"].concat());
        let headers = &status;
        let payload = &Bytes::new();
        self.message(Message { subject: reply, sid, reply: None, headers, payload }, true);
    }

    #[must_use]
    pub fn into_pieces(mut self) -> Vec<Bytes> {
        self.close_piece();
        self.pieces
    }

    fn write(&mut self, parts: &[&[u8]]) {
        for part in parts {
            self.current.extend_from_slice(part);
        }
    }

    fn close_piece(&mut self) {
        if !self.current.is_empty() {
            self.pieces.push(self.current.split().freeze());
        }
    }
}
