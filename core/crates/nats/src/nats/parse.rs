//! The parser of the client protocol: incremental, with bounded memory.
//!
//! ```text
//!            verb            arguments              payload            CR LF
//!   Verb ──────────► Gap ──────────────► Line ──────────────► Body ──────────────► End
//!     ▲               │ PING, PONG, …      │ SUB, UNSUB, CONNECT                     │
//!     │               └─► Rest             │                                         │
//!     └────────────────────┴───────────────┴─────────────────────────────────────────┘
//! ```
//!
//! A line or payload that is complete in one buffer is not copied; only one that is split over two buffers is.
//! Therefore a subject or payload keeps its whole read buffer in memory: copy it before you store it for a long time.
//!
//! The operations do not depend on how the bytes are split into buffers. An unknown verb is refused at its first wrong
//! byte. Both are as in the original server. After a violation, the parser refuses all input.
//!
//! - Limits: the parser stores at most one control line or one payload, see [`Parser::buffered_bytes`].
//! - Differences from the original server: a carriage return inside a line is white space, wherever the buffers were
//!   split. A line that ends before its arguments has no arguments; there, they begin on the next line. The argument of
//!   an `INFO` from a client is skipped, not parsed.

use super::Limits;
use super::connect::Connect;
use super::violation::Violation;
use bytes::{Buf, Bytes, BytesMut};
use std::mem;

/// Maximum number of digits of a size.
const SIZE_DIGITS_MAX: usize = 9;
/// The length of the longest verb.
const VERB_LEN_MAX: usize = 7;

/// A parsed operation of a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    Connect(Box<Connect>),
    /// `PUB` and `HPUB`.
    Publish(Publish),
    /// `SUB`.
    Subscribe {
        /// The filter of the subscription.
        subject: Bytes,
        /// The queue group.
        queue: Option<Bytes>,
        /// The subscription ID, chosen by the client.
        sid: Bytes,
    },
    /// `UNSUB`.
    Unsubscribe {
        /// The subscription ID.
        sid: Bytes,
        /// The subscription ends after this number of messages, counted from its beginning. It ends immediately if this
        /// is absent or not a valid number.
        max: Option<u64>,
    },
    /// `PING`.
    Ping,
    /// `PONG`.
    Pong,
}

/// A published message. Subjects are bytes, because the original server accepts any bytes except white space.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Publish {
    pub subject: Bytes,
    /// The reply subject.
    pub reply: Option<Bytes>,
    /// The header block, not parsed; empty if there are no headers.
    pub headers: Bytes,
    pub payload: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verb {
    Connect,
    Pub,
    Hpub,
    Sub,
    Unsub,
    Ping,
    Pong,
    Ok,
    Err,
    Info,
}

const VERBS: [(&[u8], Verb); 10] = [
    (b"CONNECT", Verb::Connect),
    (b"PUB", Verb::Pub),
    (b"HPUB", Verb::Hpub),
    (b"SUB", Verb::Sub),
    (b"UNSUB", Verb::Unsub),
    (b"PING", Verb::Ping),
    (b"PONG", Verb::Pong),
    (b"+OK", Verb::Ok),
    (b"-ERR", Verb::Err),
    (b"INFO", Verb::Info),
];

/// The first letters of a verb, in upper case.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Prefix {
    letters: [u8; VERB_LEN_MAX],
    len: usize,
}

impl Prefix {
    /// Adds a letter, and returns the verb if it is complete.
    fn push(&mut self, letter: u8) -> Result<Option<Verb>, Violation> {
        // No verb is a prefix of another, so an incomplete verb always has space for one more letter.
        self.letters[self.len] = letter.to_ascii_uppercase();
        self.len += 1;
        let prefix = &self.letters[..self.len];
        let found = VERBS.iter().find(|(name, _)| name.starts_with(prefix));
        let (name, verb) = found.ok_or(Violation::UnknownOperation)?;
        Ok((name.len() == self.len).then_some(*verb))
    }
}

/// A parsed `PUB` or `HPUB` line; its payload is not complete.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Head {
    subject: Bytes,
    reply: Option<Bytes>,
    headers_len: usize,
    total: usize,
}

impl Head {
    fn with(self, payload: Bytes) -> Publish {
        let Self { subject, reply, headers_len, total: _ } = self;
        let (headers, payload) = if headers_len == 0 {
            (Bytes::new(), payload)
        } else {
            (payload.slice(..headers_len), payload.slice(headers_len..))
        };
        Publish { subject, reply, headers, payload }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum State {
    Verb(Prefix),
    /// Between a verb and its arguments; `spaced` is set after the first white space.
    Gap {
        verb: Verb,
        spaced: bool,
    },
    /// Inside the arguments.
    Line(Verb),
    /// The remaining bytes of the line are ignored.
    Rest(Verb),
    Body(Head),
    /// After a payload; `returned` is set after the carriage return.
    End {
        publish: Publish,
        returned: bool,
    },
    /// After a violation.
    Failed(Violation),
}

impl Default for State {
    fn default() -> Self {
        Self::Verb(Prefix::default())
    }
}

type Step = (State, Option<Operation>);

/// The parser of one connection. See the module documentation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Parser {
    line_max: usize,
    payload_max: usize,
    connect_first: bool,
    headers: bool,
    state: State,
    /// The part of a line or payload that arrived in earlier buffers.
    partial: BytesMut,
}

impl Parser {
    /// A parser for a new connection. With `connect_first`, it refuses all operations except `CONNECT` until
    /// [`accept`](Self::accept) is called.
    #[must_use]
    pub fn new(limits: &Limits, connect_first: bool) -> Self {
        Self {
            line_max: limits.control_line_bytes_max,
            payload_max: limits.payload_bytes_max,
            connect_first,
            headers: false,
            state: State::default(),
            partial: BytesMut::new(),
        }
    }

    /// The client is authenticated. `headers` says whether it may send headers.
    pub const fn accept(&mut self, headers: bool) {
        self.connect_first = false;
        self.headers = headers;
    }

    /// The number of buffered bytes: at most a control line with its line break, or a payload.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.partial.len()
    }

    /// Removes the next operation from the front of `input`; `None` if the input is used up.
    ///
    /// # Errors
    /// A [`Violation`] that closes the connection. The rest of the input is discarded.
    pub fn next(&mut self, input: &mut Bytes) -> Result<Option<Operation>, Violation> {
        while !input.is_empty() {
            match self.step(input) {
                Ok((state, operation)) => {
                    self.state = state;
                    if operation.is_some() {
                        return Ok(operation);
                    }
                }
                Err(violation) => {
                    self.state = State::Failed(violation);
                    self.partial = BytesMut::new();
                    input.clear();
                    return Err(violation);
                }
            }
        }
        Ok(None)
    }

    /// Goes through as many states as the input allows. States are large, so intermediate ones are not stored.
    fn step(&mut self, input: &mut Bytes) -> Result<Step, Violation> {
        match mem::take(&mut self.state) {
            State::Verb(prefix) => self.verb(prefix, input),
            State::Gap { verb, spaced } => self.gap(verb, spaced, input),
            State::Line(verb) => self.line(verb, input),
            State::Rest(verb) => Ok(rest(verb, input)),
            State::Body(head) => self.body(head, input),
            State::End { publish, returned } => end(publish, returned, input),
            State::Failed(violation) => Err(violation),
        }
    }

    /// Reads the verb of an operation, letter by letter. `prefix` has the letters that were read before.
    fn verb(&mut self, mut prefix: Prefix, input: &mut Bytes) -> Result<Step, Violation> {
        while !input.is_empty() {
            let letter = input.get_u8();

            // Only `CONNECT` begins with this letter.
            if prefix.len == 0 && self.connect_first && !letter.eq_ignore_ascii_case(&b'C') {
                return Err(Violation::Authorization);
            }
            match prefix.push(letter)? {
                None => {}
                Some(Verb::Err) => return Err(Violation::Malformed),
                Some(verb @ (Verb::Ping | Verb::Pong | Verb::Ok | Verb::Info)) => {
                    return Ok(rest(verb, input));
                }

                // `CONNECT` needs no white space before its JSON.
                Some(verb @ Verb::Connect) => return self.gap(verb, true, input),
                Some(verb @ (Verb::Pub | Verb::Hpub | Verb::Sub | Verb::Unsub)) => {
                    return self.gap(verb, false, input);
                }
            }
        }
        Ok((State::Verb(prefix), None))
    }

    /// Skips the white space after a verb. `spaced` says whether there was some already.
    fn gap(&mut self, verb: Verb, mut spaced: bool, input: &mut Bytes) -> Result<Step, Violation> {
        loop {
            match input.first() {
                None => return Ok((State::Gap { verb, spaced }, None)),
                Some(b' ' | b'\t') => {
                    input.advance(1);
                    spaced = true;
                }
                Some(_) if spaced => return self.line(verb, input),
                Some(_) => return Err(Violation::UnknownOperation),
            }
        }
    }

    /// Collects the arguments up to the end of the line, and then parses them.
    fn line(&mut self, verb: Verb, input: &mut Bytes) -> Result<Step, Violation> {
        let end = input.iter().position(|byte| *byte == b'\n');
        let part = input.split_to(end.unwrap_or(input.len()));
        // One byte more than the maximum length, for the carriage return.
        if self.partial.len() + part.len() > self.line_max + 1 {
            return Err(Violation::ControlLineExceeded);
        }

        if end.is_none() {
            self.partial.extend_from_slice(&part);
            self.check_line_length(&self.partial)?;
            return Ok((State::Line(verb), None));
        }

        input.advance(1);
        let line = if self.partial.is_empty() {
            part
        } else {
            self.partial.extend_from_slice(&part);
            mem::take(&mut self.partial).freeze()
        };
        self.check_line_length(&line)?;
        self.arguments(verb, &line, input)
    }

    fn check_line_length(&self, line: &[u8]) -> Result<(), Violation> {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if line.len() > self.line_max { Err(Violation::ControlLineExceeded) } else { Ok(()) }
    }

    /// Parses the arguments of a complete line. A publish continues with its payload.
    fn arguments(&mut self, verb: Verb, line: &Bytes, input: &mut Bytes) -> Result<Step, Violation> {
        let complete = |operation| Ok((State::default(), Some(operation)));
        if verb == Verb::Connect {
            let connect = Connect::decode(line).ok_or(Violation::Malformed)?;
            return complete(Operation::Connect(Box::new(connect)));
        }
        if verb == Verb::Hpub && !self.headers {
            return Err(Violation::HeadersNotSupported);
        }

        let slice = |word: &[u8]| line.slice_ref(word);
        let head = match (verb, split(line)?) {
            (Verb::Sub, [Some(subject), Some(sid), None, None]) => {
                return complete(Operation::Subscribe {
                    subject: slice(subject),
                    queue: None,
                    sid: slice(sid),
                });
            }
            (Verb::Sub, [Some(subject), Some(queue), Some(sid), None]) => {
                let queue = Some(slice(queue));
                return complete(Operation::Subscribe { subject: slice(subject), queue, sid: slice(sid) });
            }
            (Verb::Unsub, [Some(sid), max, None, None]) => {
                let max = max.and_then(size).filter(|max| *max > 0).map(|max| max as u64);
                return complete(Operation::Unsubscribe { sid: slice(sid), max });
            }
            (Verb::Pub, [Some(subject), Some(total), None, None]) => {
                self.head(slice(subject), None, None, total)
            }
            (Verb::Pub, [Some(subject), Some(reply), Some(total), None]) => {
                self.head(slice(subject), Some(slice(reply)), None, total)
            }
            (Verb::Hpub, [Some(subject), headers @ Some(_), Some(total), None]) => {
                self.head(slice(subject), None, headers, total)
            }
            (Verb::Hpub, [Some(subject), Some(reply), headers @ Some(_), Some(total)]) => {
                self.head(slice(subject), Some(slice(reply)), headers, total)
            }
            (_, _) => Err(Violation::Malformed),
        };
        self.body(head?, input)
    }

    /// Checks the sizes of a `PUB` or `HPUB` line. `headers` and `total` are byte counts as text; `total` includes the
    /// headers.
    fn head(
        &self,
        subject: Bytes,
        reply: Option<Bytes>,
        headers: Option<&[u8]>,
        total: &[u8],
    ) -> Result<Head, Violation> {
        let headers_len = headers.map_or(Some(0), size).ok_or(Violation::Malformed)?;
        let total = size(total).ok_or(Violation::Malformed)?;
        if headers_len > total {
            return Err(Violation::Malformed);
        }
        if total > self.payload_max {
            return Err(Violation::PayloadExceeded);
        }
        Ok(Head { subject, reply, headers_len, total })
    }

    /// Collects the payload. It is not copied if it is complete in the input.
    fn body(&mut self, head: Head, input: &mut Bytes) -> Result<Step, Violation> {
        let missing = head.total - self.partial.len();
        if self.partial.is_empty() && input.len() >= missing {
            return end(head.with(input.split_to(missing)), false, input);
        }
        // The buffer grows with the received bytes, not with the announced size: a client could announce any size for
        // free.
        self.partial.extend_from_slice(&input.split_to(missing.min(input.len())));
        if self.partial.len() < head.total {
            return Ok((State::Body(head), None));
        }
        end(head.with(mem::take(&mut self.partial).freeze()), false, input)
    }
}

const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r')
}

/// Skips the rest of a line whose verb needs no arguments.
fn rest(verb: Verb, input: &mut Bytes) -> Step {
    let Some(end) = input.iter().position(|byte| *byte == b'\n') else {
        input.clear();
        return (State::Rest(verb), None);
    };
    input.advance(end + 1);
    let operation = match verb {
        Verb::Ping => Some(Operation::Ping),
        Verb::Pong => Some(Operation::Pong),
        Verb::Connect | Verb::Pub | Verb::Hpub | Verb::Sub | Verb::Unsub => None,
        Verb::Ok | Verb::Err | Verb::Info => None,
    };
    (State::default(), operation)
}

/// Reads the line break after a payload. `returned` says whether its carriage return was already read.
fn end(publish: Publish, mut returned: bool, input: &mut Bytes) -> Result<Step, Violation> {
    while let Some(byte) = input.first() {
        match (returned, byte) {
            (false, b'\r') => returned = true,
            (true, b'\n') => {
                input.advance(1);
                return Ok((State::default(), Some(Operation::Publish(publish))));
            }
            _ => return Err(Violation::UnknownOperation),
        }
        input.advance(1);
    }
    Ok((State::End { publish, returned }, None))
}

const ARGUMENTS_MAX: usize = 4;

/// The words of a line. More than [`ARGUMENTS_MAX`] are an error.
fn split(line: &[u8]) -> Result<[Option<&[u8]>; ARGUMENTS_MAX], Violation> {
    let mut arguments = [None; ARGUMENTS_MAX];
    let words = line.split(|byte| is_space(*byte)).filter(|word| !word.is_empty());
    for (nth, word) in words.enumerate() {
        *arguments.get_mut(nth).ok_or(Violation::Malformed)? = Some(word);
    }
    Ok(arguments)
}

fn size(digits: &[u8]) -> Option<usize> {
    if digits.is_empty() || digits.len() > SIZE_DIGITS_MAX || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    Some(digits.iter().fold(0, |sum, digit| sum * 10 + usize::from(digit - b'0')))
}
