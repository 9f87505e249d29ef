//! `worker` of an effect: each call is a job that a program of the user takes from the gateway.
//!
//! ```yaml
//! effect: render_pdf
//! worker:
//!   heartbeat: 30s
//!   timeout: 2h
//!   at_once: 3                             # jobs at once for each key of a tenant; default: no limit
//!   key: = command.payload.account         # default: one key for the tenant
//!   head_start: 10m                        # or an expression; the job passes those that have waited less long
//! ```
//!
//! Not here: queues, slots and leases (`cloudlysis_delivery::effect::job`).

use super::limits::key_of;
use super::request::INPUTS;
use super::schedule::read_duration;
use crate::program::contract::duration_ms;
use crate::program::dag::ValueTemplate;
use crate::program::reader::{Fields, Reader};
use crate::program::{Expected, Gas, Message, ProgramError};
use crate::source::yaml::Node;
use serde_json::Value;

const SECOND_MS: u64 = 1_000;
const HOUR_MS: u64 = 3_600_000;

/// The largest allowed value of `at_once`.
pub(super) const AT_ONCE_MAX: u64 = 1_000;

/// The longest `head_start`: thirty days.
const HEAD_START_MS_MAX: u64 = 30 * 24 * HOUR_MS;

/// The fields of an effect that only calls have, and what a job has instead.
const FOR_CALLS: [(&str, &str); 6] = [
    ("timeout_ms", "write `timeout` in `worker`"),
    ("succeeded", "the worker completes or fails the job"),
    ("failed", "the worker completes or fails the job"),
    ("upstream", "a job waits until a worker takes it"),
    ("limits.in_flight_max", "write `at_once` in `worker`"),
    (
        "limits.key",
        "a rate counts all jobs of the effect; for jobs at once, write `key` and `at_once` in `worker`",
    ),
];

/// The times of a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WorkerOptions {
    /// A lease ends after this time without a heartbeat.
    pub heartbeat_ms: u64,
    /// A lease ends this long after its start, even with heartbeats.
    pub timeout_ms: u64,
}

/// The section `worker`.
#[derive(Clone, PartialEq, Debug)]
pub struct Worker {
    pub options: WorkerOptions,
    /// The number of slots of each key; `None` for no limit.
    pub at_once: Option<u64>,
    key: Option<ValueTemplate>,
    head_start: Option<ValueTemplate>,
}

impl Worker {
    pub(super) fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "worker", reader);
        let heartbeat = fields.optional("heartbeat");
        let timeout = fields.optional("timeout");
        let at_once = fields.optional("at_once");
        let key = fields.optional("key");
        let head_start = fields.optional("head_start");
        fields.finish(reader);

        if let (Some(key), None) = (key, at_once) {
            let help = "for example `at_once: 1`, to run the jobs of a key one after the other".to_owned();
            reader.error(key.span, "`key` requires `at_once`".into(), Some(help));
        }

        let heartbeat_ms =
            heartbeat.map_or(Some(30 * SECOND_MS), |node| read_duration(node, SECOND_MS, HOUR_MS, reader));
        let timeout_ms =
            timeout.map_or(Some(HOUR_MS), |node| read_duration(node, SECOND_MS, 7 * 24 * HOUR_MS, reader));
        let at_once = at_once.and_then(|node| reader.integer(node, 1, AT_ONCE_MAX));
        let key = key.and_then(|node| read_key(node, reader));
        let head_start = head_start.and_then(|node| read_head_start(node, reader));

        let options = WorkerOptions { heartbeat_ms: heartbeat_ms?, timeout_ms: timeout_ms? };
        Some(Self { options, at_once, key, head_start })
    }

    /// Adds an error for each field of the effect that has no meaning for jobs.
    pub(super) fn refuse_fields_of_calls(effect: &Node, reader: &mut Reader<'_>) {
        for (path, help) in FOR_CALLS {
            if let Some(node) = path.split('.').try_fold(effect, |node, name| node.field(name)) {
                let message = format!("an effect with `worker` cannot have `{path}`");
                reader.error(node.span, message, Some(help.to_owned()));
            }
        }
    }

    pub(super) fn templates(&self) -> Vec<&ValueTemplate> {
        self.key.iter().chain(&self.head_start).collect()
    }

    pub(super) fn templates_mut(&mut self) -> Vec<&mut ValueTemplate> {
        self.key.iter_mut().chain(&mut self.head_start).collect()
    }

    /// Whether the key or the head start can depend on the command.
    #[must_use]
    pub const fn reads_command(&self) -> bool {
        self.key.is_some() || self.head_start.is_some()
    }

    /// The key of a job. It is empty if the manifest has no `key`.
    ///
    /// # Errors
    /// [`ProgramError`] when the expression fails, or does not give a short string or a number.
    pub fn key(&self, command: &Value, gas: &mut Gas) -> Result<String, ProgramError> {
        let Some(key) = &self.key else { return Ok(String::new()) };
        key_of(key.run(&[("command", command)], gas)?).map_err(|error| error.at(key.location()))
    }

    /// The head start of a job, in milliseconds.
    ///
    /// # Errors
    /// [`ProgramError`] when the expression fails, or does not give a duration of at most thirty days.
    pub fn head_start_ms(&self, command: &Value, gas: &mut Gas) -> Result<u64, ProgramError> {
        let Some(head_start) = &self.head_start else { return Ok(0) };
        let duration = head_start.run(&[("command", command)], gas)?;

        let ms = duration.as_str().and_then(|text| duration_ms(text).ok());
        ms.filter(|ms| *ms <= HEAD_START_MS_MAX).ok_or_else(|| {
            let detail = Message::plain("`head_start` must be a duration of at most 30 days");
            ProgramError::output(detail).at(head_start.location())
        })
    }
}

fn is_expression(node: &Node) -> bool {
    node.to_json().as_str().is_some_and(|text| text.starts_with('='))
}

fn read_key(node: &Node, reader: &mut Reader<'_>) -> Option<ValueTemplate> {
    if !is_expression(node) {
        let help =
            "for example `= command.payload.account`; without `key`, the limit is for the whole tenant";
        reader.error(node.span, "`key` must be an expression".into(), Some(help.to_owned()));
        return None;
    }
    Some(ValueTemplate::compile(node, &INPUTS, Expected::Key, reader))
}

fn read_head_start(node: &Node, reader: &mut Reader<'_>) -> Option<ValueTemplate> {
    if !is_expression(node) {
        read_duration(node, 0, HEAD_START_MS_MAX, reader)?;
    }
    Some(ValueTemplate::compile(node, &INPUTS, Expected::Duration, reader))
}
