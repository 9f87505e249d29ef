//! A minimal NATS client for tests: it returns everything that the server sends, without changes.
//!
//! - One connection. Received messages are stored until [`Client::take`].
//! - It does not reconnect, does not retry, and does not wait for responses by itself.

use cloudlysis_testkit::PATIENCE;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

/// A message, as a subscriber receives it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Message {
    pub(crate) subject: String,
    pub(crate) reply: Option<String>,
    /// The header block. Empty if the message has no headers.
    pub(crate) headers: String,
    pub(crate) payload: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct Client {
    stream: TcpStream,
    received: Vec<u8>,
    messages: Vec<Message>,
    pongs: usize,
    /// `-ERR` messages of the server, and connection errors.
    errors: Vec<String>,
    last_sid: u32,
}

impl Client {
    /// Connects with support for headers and for "no responders" statuses.
    pub(crate) async fn connect(port: u16) -> Self {
        Self::connect_with(port, "").await
    }

    /// Connects as a user whose password is its name.
    pub(crate) async fn log_in(port: u16, user: &str) -> Self {
        Self::connect_with(port, &format!(r#","user":"{user}","pass":"{user}""#)).await
    }

    /// `more_options` are further fields of `CONNECT`, each with a comma before it.
    async fn connect_with(port: u16, more_options: &str) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).await.expect("the server listens");
        stream.set_nodelay(true).expect("a socket");
        let mut client = Self {
            stream,
            received: Vec::new(),
            messages: Vec::new(),
            pongs: 0,
            errors: Vec::new(),
            last_sid: 0,
        };
        let options = r#""verbose":false,"pedantic":false,"headers":true,"no_responders":true,"protocol":1,"lang":"test","version":"0""#;
        client.send(format!("CONNECT {{{options}{more_options}}}\r\n").as_bytes()).await;
        client.flush().await;
        client
    }

    pub(crate) async fn subscribe(&mut self, subject: &str) {
        self.last_sid += 1;
        self.send(format!("SUB {subject} {}\r\n", self.last_sid).as_bytes()).await;
    }

    /// Publishes a message. `headers` are lines without line breaks.
    pub(crate) async fn publish(
        &mut self,
        subject: &str,
        reply: Option<&str>,
        headers: &[String],
        payload: &[u8],
    ) {
        let reply = reply.map(|reply| format!("{reply} ")).unwrap_or_default();
        let mut command = if headers.is_empty() {
            format!("PUB {subject} {reply}{}\r\n", payload.len()).into_bytes()
        } else {
            let lines: String = headers.iter().map(|line| format!("{line}\r\n")).collect();
            let block = format!("NATS/1.0\r\n{lines}\r\n");
            let head = block.len();
            let all = head + payload.len();
            format!("HPUB {subject} {reply}{head} {all}\r\n{block}").into_bytes()
        };
        command.extend_from_slice(payload);
        command.extend_from_slice(b"\r\n");
        self.send(&command).await;
    }

    async fn send(&mut self, bytes: &[u8]) {
        if let Err(error) = self.stream.write_all(bytes).await {
            self.errors.push(format!("cannot write to the connection: {error}"));
        }
    }

    /// Waits until the server has processed everything that was sent.
    pub(crate) async fn flush(&mut self) {
        let expected = self.pongs + 1;
        self.send(b"PING\r\n").await;
        self.read_until(PATIENCE, |client| client.pongs >= expected).await;
    }

    /// Reads until `is_done` returns true. Returns false if the connection ends or the timeout expires first.
    pub(crate) async fn read_until(&mut self, timeout: Duration, is_done: impl Fn(&Self) -> bool) -> bool {
        let deadline = Instant::now() + timeout;
        while !is_done(self) {
            let mut bytes = [0; 16 * 1024];
            match timeout_at(deadline, self.stream.read(&mut bytes)).await {
                Ok(Ok(count)) if count > 0 => {
                    self.received.extend_from_slice(&bytes[..count]);
                    while self.parse().await {}
                }
                Ok(Ok(_) | Err(_)) => {
                    self.errors.push("the server closed the connection".into());
                    return false;
                }
                Err(_) => return false,
            }
        }
        true
    }

    /// The messages that were received since the last [`take`](Self::take).
    pub(crate) fn messages(&self) -> &[Message] {
        &self.messages
    }

    /// Removes and returns the received messages and errors.
    pub(crate) fn take(&mut self) -> (Vec<Message>, Vec<String>) {
        (std::mem::take(&mut self.messages), std::mem::take(&mut self.errors))
    }

    /// Parses one protocol message from the received bytes. Returns false if it is not complete.
    async fn parse(&mut self) -> bool {
        let Some(end) = self.received.windows(2).position(|pair| pair == b"\r\n") else { return false };
        let line = String::from_utf8_lossy(&self.received[..end]).into_owned();
        let mut words = line.split(' ');
        let command = words.next().unwrap_or_default();
        let mut used = end + 2;
        match command {
            "MSG" | "HMSG" => {
                let words: Vec<&str> = words.collect();
                let lengths = if command == "MSG" { 1 } else { 2 };
                let (names, lengths) = words.split_at(words.len() - lengths);
                let lengths: Vec<usize> =
                    lengths.iter().map(|text| text.parse().expect("a length")).collect();
                let all = lengths[lengths.len() - 1];
                let head = if lengths.len() == 2 { lengths[0] } else { 0 };
                if self.received.len() < used + all + 2 {
                    return false;
                }
                let block = &self.received[used..used + head];
                self.messages.push(Message {
                    subject: names[0].into(),
                    reply: names.get(2).map(|reply| (*reply).into()),
                    headers: String::from_utf8_lossy(block).into_owned(),
                    payload: self.received[used + head..used + all].to_vec(),
                });
                used += all + 2;
            }
            "PING" => self.send(b"PONG\r\n").await,
            "PONG" => self.pongs += 1,
            "-ERR" => self.errors.push(line),
            _ => {}
        }
        self.received.drain(..used);
        true
    }
}
