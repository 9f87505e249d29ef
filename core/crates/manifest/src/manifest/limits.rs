//! `limits` of an effect: how many calls may be in flight, and how many may start per second or minute, for each key.
//!
//! ```yaml
//! limits:
//!   key: = command.tenant_id               # default: one key for all commands of the effect
//!   in_flight_max: 4                       # calls in flight
//!   per_second: 10                         # calls that start per second; or `per_minute`
//!   burst: 5                               # calls that may start at the same time; default: 1
//!   scope: installation                    # all partitions share the limits; default: partition
//! ```
//!
//! `in_flight_max` or a rate is required. A limit protects the service, so tenants with the same key share it; to give each
//! tenant its own limit, include the tenant id in the key. In any second, at most `per_second + burst - 1` calls start for one
//! key. The same holds for a minute and `per_minute`. Jobs can have only a rate, without a key.

use super::request::INPUTS;
use crate::program::dag::Expression;
use crate::program::reader::{Fields, Reader};
use crate::program::{Expected, Gas, Inputs, Message, ProgramError};
use crate::source::exact;
use crate::source::yaml::Node;
use serde_json::Value;

/// The largest allowed value of `in_flight_max`.
pub(super) const IN_FLIGHT_MAX: u64 = 10_000;

/// The largest allowed value of `per_second` and of `burst`.
pub(super) const PER_SECOND_MAX: u64 = 10_000;

/// The largest allowed value of `per_minute`.
pub(super) const PER_MINUTE_MAX: u64 = 600_000;

pub(super) const KEY_BYTES_MAX: usize = 256;

/// The limits of an effect, and the expression for the key.
#[derive(Clone, PartialEq, Debug)]
pub struct EffectLimits {
    pub(super) key: Option<Expression>,
    /// The limits for each key.
    pub each: CallLimits,
    pub scope: LimitScope,
}

/// Whose calls count towards the limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LimitScope {
    Partition,
    /// Each partition has an equal part.
    Installation,
}

/// The limits for one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CallLimits {
    /// The maximum number of calls in flight; `None` for no limit.
    pub in_flight_max: Option<u64>,
    /// The maximum rate at which calls start; `None` for no limit.
    pub rate: Option<Rate>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rate {
    /// The average number in one period.
    pub count: u64,
    pub period_ms: u64,
    /// The maximum number at the same time, after a pause.
    pub burst: u64,
}

impl Rate {
    #[must_use]
    pub const fn per_second(count: u64, burst: u64) -> Self {
        Self { count, period_ms: 1_000, burst }
    }

    #[must_use]
    pub const fn per_minute(count: u64) -> Self {
        Self { count, period_ms: 60_000, burst: 1 }
    }
}

impl EffectLimits {
    pub(super) fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "limits", reader);
        let key = fields.optional("key");
        let in_flight_max = fields.optional("in_flight_max");
        let per_second = fields.optional("per_second");
        let per_minute = fields.optional("per_minute");
        let burst = fields.optional("burst");
        let scope = fields.optional("scope");
        fields.finish(reader);

        let rate = per_second.or(per_minute);
        if in_flight_max.is_none() && rate.is_none() {
            let help = Some("set `in_flight_max`, `per_second` or `per_minute`".to_owned());
            reader.error(node.span, "`limits` sets no limit".into(), help);
        }
        if let (Some(burst), None) = (burst, per_second) {
            let help = per_minute
                .map(|_| "with a burst, a minute could have more calls than `per_minute`".to_owned());
            reader.error(burst.span, "`burst` requires `per_second`".into(), help);
        }
        if let (Some(_), Some(per_minute)) = (per_second, per_minute) {
            let help = Some("calls are spread evenly, so keep the lower rate".to_owned());
            reader.error(
                per_minute.span,
                "only one of `per_second` and `per_minute` is allowed".into(),
                help,
            );
        }

        let key = key.map(|node| Expression::compile(node, &INPUTS, Expected::Key, reader));
        let in_flight_max = in_flight_max.map(|node| reader.integer(node, 1, IN_FLIGHT_MAX));
        let per_second = per_second.map(|node| reader.integer(node, 1, PER_SECOND_MAX));
        let per_minute = per_minute.map(|node| reader.integer(node, 1, PER_MINUTE_MAX));
        let burst = burst.map_or(Some(1), |node| reader.integer(node, 1, PER_SECOND_MAX));
        let scope = scope.map_or(Some(LimitScope::Partition), |node| read_scope(node, reader));

        // Only now return for an invalid value, so that all errors are reported.
        let rate = match (per_second, per_minute) {
            (Some(count), _) => Some(Rate::per_second(count?, burst?)),
            (None, Some(count)) => Some(Rate::per_minute(count?)),
            (None, None) => None,
        };
        let in_flight_max = match in_flight_max {
            Some(max) => Some(max?),
            None => None,
        };
        let key = match key {
            Some(key) => Some(key?),
            None => None,
        };
        Some(Self { key, each: CallLimits { in_flight_max, rate }, scope: scope? })
    }

    /// Reduces the limits to the part of one of so many partitions. None falls below 1.
    pub fn divide(&mut self, partitions: u64) {
        let part = |limit: u64| (limit / partitions.max(1)).max(1);
        let CallLimits { in_flight_max, rate } = self.each;
        let rate = rate.map(|rate| Rate { count: part(rate.count), burst: part(rate.burst), ..rate });
        self.each = CallLimits { in_flight_max: in_flight_max.map(part), rate };
    }

    /// The key for a command. It is empty if the manifest has no `key`.
    ///
    /// # Errors
    /// [`ProgramError`] when the expression fails, or when its result is not a text or a number of at most 256 bytes.
    pub fn key(&self, command: &Value, gas: &mut Gas) -> Result<String, ProgramError> {
        let Some(key) = &self.key else { return Ok(String::new()) };
        computed_key(key, command, gas)
    }
}

fn read_scope(node: &Node, reader: &mut Reader<'_>) -> Option<LimitScope> {
    match reader.text(node)?.as_str() {
        "partition" => Some(LimitScope::Partition),
        "installation" => Some(LimitScope::Installation),
        _ => {
            reader.error(node.span, "expected `partition` or `installation`".into(), None);
            None
        }
    }
}

/// Evaluates an expression that must give a text or a number of at most [`KEY_BYTES_MAX`] bytes.
pub(super) fn computed_key(key: &Expression, command: &Value, gas: &mut Gas) -> Result<String, ProgramError> {
    let inputs: &Inputs<'_> = &[("command", command)];
    key_of(key.run(inputs, gas)?)
}

/// The key that the result of an expression stands for.
pub(super) fn key_of(result: Value) -> Result<String, ProgramError> {
    let key = match result {
        Value::String(text) => text,
        Value::Number(number) => {
            exact::whole(&number).map_or_else(|| number.to_string(), |whole| whole.to_string())
        }
        other @ (Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_)) => {
            let detail = Message::quoting(|quoting| {
                format!("the result is {}, but must be a string or a number", quoting.json(&other))
            });
            return Err(ProgramError::output(detail));
        }
    };

    if key.len() > KEY_BYTES_MAX {
        let detail = format!("the result has {} bytes; at most {KEY_BYTES_MAX} are allowed", key.len());
        return Err(ProgramError::output(Message::plain(detail)));
    }
    Ok(key)
}
