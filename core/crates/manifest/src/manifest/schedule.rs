//! `schedules/*.yaml`: sagas, commands and effects that are started regularly, by a calendar or an interval.
//!
//! ```yaml
//! schedule: nightly_report
//! cron: "30 2 * * *"                       # minute, hour, day, month, day of the week; optionally seconds before them
//! time_zone: Europe/Amsterdam              # default: UTC; instead of both lines: `every: 10m`, at least one second
//! tenants: [acme, globex]                  # one occurrence for each tenant; default: the default tenant
//! saga:                                    # or `command: { aggregate, id, name, payload }`, or `effect: { name, payload }`
//!   name: report                           # its `on_event` has `schedule.nightly_report`
//!   correlation: = "report-" + occurrence.date   # the instance; default: the id of the occurrence
//!   payload: { day: = occurrence.date }
//! overlap: skip                            # if the previous occurrence is still running: skip, allow or queue_one
//! catch_up: { policy: last, window: 1h }   # missed occurrences: none, last, or all (occurrences_max: 100)
//! jitter: 30s                              # the longest delay of an occurrence; the same occurrence has the same delay
//! ```
//!
//! Templates read `occurrence`, with the fields `id`, `schedule`, `tenant_id`, `due_at` (UTC), `local` (the same time in
//! the time zone), `date` (in the time zone) and `by` (`calendar`, or `trigger` or `backfill` if an operator requested it).
//! The templates are tested with an example when the manifest is loaded.

use super::for_rows;
use super::occurrence::FiredBy;
use crate::program::Expected;
use crate::program::contract::after_ms;
use crate::program::dag::ValueTemplate;
use crate::program::reader::{Fields, Reader};
use crate::program::{GAS_MAX_DEFAULT, Gas, shared_definitions};
use crate::source::suggest::closest;
use crate::source::yaml::{Node, Yaml, first_of};
use cloudlysis_machine::calendar::cron::{Cron, CronError};
use cloudlysis_machine::calendar::{Cadence, PERIOD_MS_MIN};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::{Name, TenantId, derive_hex};
use jiff::tz::TimeZone;

/// The maximum number of tenants of one schedule.
pub(super) const TENANTS_MAX: usize = 1_000;
/// The maximum number of rows for all schedules of an application: each schedule has one row for each of its tenants.
pub const ROWS_MAX: usize = 10_000;
/// The longest catch-up window: 31 days, in milliseconds.
const WINDOW_MS_MAX: u64 = 31 * 86_400_000;
/// The default catch-up window: one hour.
const WINDOW_MS: u64 = 3_600_000;
/// The default of `occurrences_max`.
const OCCURRENCES_MAX: u64 = 100;
/// The largest allowed value of `occurrences_max`.
pub(super) const OCCURRENCES_MAX_MAX: u64 = 1_000;
const JITTER_MS_MAX: u64 = 3_600_000;
/// With the policy `none`: how late an occurrence may still fire, in milliseconds. It covers a short restart.
const LATE_MS: u64 = 10_000;
/// The time for the test of a pattern, which must be due at some time after it. It is a year before a leap year, so that the
/// 29th of February is found.
const SAMPLE_MS: u64 = 1_798_761_600_000;

#[derive(Clone, PartialEq, Debug)]
pub struct ScheduleDef {
    pub name: Name,
    pub cadence: Cadence,
    /// The cron pattern with its time zone, or the interval, as text.
    pub cadence_text: String,
    pub tenants: Vec<TenantId>,
    /// `tenants: all`: it is for each tenant that has events. Then `tenants` is empty.
    pub is_for_all_tenants: bool,
    /// The saga, command or effect that the schedule starts.
    pub target: ScheduleTarget,
    /// It has `for_rows`, so its target is a saga of its own.
    pub is_for_rows: bool,
    /// What happens if the previous occurrence is still running.
    pub overlap: Overlap,
    /// Which missed occurrences still fire.
    pub catch_up: CatchUp,
    /// The longest delay that is added to an occurrence on purpose, in milliseconds.
    pub jitter_ms: u64,
    /// A hash of the due times. If it changes, the progress of the schedule is reset.
    pub hash: String,
    /// A hash of its payload. A call that waits follows a changed effect only while that stays the same.
    pub pin: String,
}

#[derive(Clone, PartialEq, Debug)]
pub enum ScheduleTarget {
    /// Sends an event to a saga instance, or starts one.
    Saga {
        saga: Name,
        /// The correlation id of the instance; if `None`, the id of the occurrence.
        correlation: Option<ValueTemplate>,
        payload: ValueTemplate,
    },
    Command {
        aggregate: Name,
        /// The id of the aggregate.
        id: ValueTemplate,
        command: Name,
        payload: ValueTemplate,
    },
    /// Requests an effect.
    Effect { effect: Name, payload: ValueTemplate },
}

/// What happens to an occurrence if the previous one is still running.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Overlap {
    /// The occurrence does not fire.
    Skip,
    /// The occurrence fires anyway.
    Allow,
    /// One occurrence waits until the previous one is finished. Further occurrences do not fire.
    QueueOne,
}

impl Overlap {
    /// The value in manifests.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Skip => "skip",
            Self::Allow => "allow",
            Self::QueueOne => "queue_one",
        }
    }
}

/// Which missed occurrences still fire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CatchUp {
    /// The maximum age of an occurrence, in milliseconds.
    pub window_ms: u64,
    /// The maximum number of occurrences; the latest ones fire.
    pub occurrences_max: u64,
}

impl ScheduleDef {
    pub(super) fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "schedule", reader);
        let name = fields.required("schedule", reader).and_then(|name| reader.name(name));
        let cron = fields.optional("cron");
        let every = fields.optional("every");
        let zone = fields.optional("time_zone");
        let tenants = fields.optional("tenants");
        let target = Target {
            saga: fields.optional("saga"),
            command: fields.optional("command"),
            effect: fields.optional("effect"),
        };
        let rows = fields.optional(for_rows::FIELD);
        let at_once = fields.optional("at_once");
        let overlap = fields.optional("overlap");
        let catch_up = fields.optional("catch_up");
        let jitter = fields.optional("jitter");
        shared_definitions::accept(&mut fields);
        fields.finish(reader);

        let cadence = read_cadence(node, cron, every, zone, reader);
        let is_for_all_tenants =
            tenants.is_some_and(|node| matches!(&node.value, Yaml::Text(text) if text == "all"));
        let tenants = match tenants {
            Some(_) if is_for_all_tenants => Some(Vec::new()),
            Some(node) => read_tenants(node, reader),
            None => Some(vec![TenantId::default_tenant()]),
        };
        let target = match rows {
            Some(rows) => name.clone().map(|name| (own_saga(name, reader), rows)),
            None => target.read(node, reader),
        };
        let overlap = overlap.map_or(Some(Overlap::Skip), |node| read_overlap(node, reader));
        check_rows(rows, at_once, overlap, reader);
        let catch_up = read_catch_up(catch_up, reader);
        let jitter_ms = match jitter {
            Some(node) => read_duration(node, 0, JITTER_MS_MAX, reader),
            None => Some(0),
        };

        // Only now return for an invalid value, so that all errors are reported.
        let (cadence, written) = cadence?;
        let jitter_ms = jitter_ms?;
        let hash = derive_hex(&["schedule", &written, &jitter_ms.to_string()]);
        let (target, target_node) = target?;
        let tenants = tenants?;
        let overlap = overlap?;
        let catch_up = catch_up?;
        let def = Self {
            name: name?,
            cadence,
            cadence_text: written,
            tenants,
            is_for_all_tenants,
            target,
            is_for_rows: rows.is_some(),
            overlap,
            catch_up,
            jitter_ms,
            hash,
            pin: String::new(),
        };

        // Try the templates on an example, so that a mistake is found now and not when the schedule is due.
        let tenant = def.tenants.first().cloned().unwrap_or_else(TenantId::default_tenant);
        let sample = def.occurrence(&tenant, Wall::from_ms(SAMPLE_MS), FiredBy::Calendar);
        if let Err(error) = def.fill(&sample, &mut Gas::new(GAS_MAX_DEFAULT)) {
            let message = format!("the values of an occurrence cannot be computed: {error}");
            reader.error(target_node.span, message, None);
        }
        Some(def)
    }

    /// Whether the schedule is for this tenant, if the tenant has events.
    #[must_use]
    pub fn is_for(&self, tenant: &TenantId) -> bool {
        self.is_for_all_tenants || self.tenants.contains(tenant)
    }
}

/// The target of a schedule with `for_rows`.
fn own_saga(saga: Name, reader: &mut Reader<'_>) -> ScheduleTarget {
    let payload =
        ValueTemplate::compile(&Node::of_json(&serde_json::Value::Null), &[], Expected::Value, reader);
    ScheduleTarget::Saga { saga, correlation: None, payload }
}

fn check_rows(
    rows: Option<&Node>,
    at_once: Option<&Node>,
    overlap: Option<Overlap>,
    reader: &mut Reader<'_>,
) {
    if let (None, Some(at_once)) = (rows, at_once) {
        reader.error(at_once.span, "`at_once` needs `for_rows`".into(), None);
    }
    if let (Some(rows), Some(Overlap::Skip)) = (rows, overlap) {
        let message = "with `overlap: skip`, one dead letter would cancel the later occurrences for all rows";
        reader.warning(rows.span, message.into(), Some("write `overlap: allow`".into()));
    }
}

/// Reads a duration such as `10m`. The limits and the result are in milliseconds.
pub(super) fn read_duration(node: &Node, min: u64, max: u64, reader: &mut Reader<'_>) -> Option<u64> {
    if let Yaml::Int(_) | Yaml::Float(_) = node.value {
        let number = node.to_json();
        let help = format!("write `{number}s` for seconds; the units are `ms`, `s`, `m` and `h`");
        reader.error(node.span, format!("the duration `{number}` has no unit"), Some(help));
        return None;
    }

    let text = reader.text(node)?;
    let help = Some("for example `30s`, `10m` or `2h 30m`".to_owned());
    match after_ms(&text) {
        Ok(ms) if (min..=max).contains(&ms) => Some(ms),
        Ok(_) => {
            let seconds = max / 1_000;
            let message = format!("{text:?} is not between {min} ms and {seconds} s");
            reader.error(node.span, message, help);
            None
        }
        Err(error) => {
            reader.error(node.span, error, help);
            None
        }
    }
}

/// Reads `cron` or `every`. Returns the cadence, and its text.
fn read_cadence(
    node: &Node,
    cron: Option<&Node>,
    every: Option<&Node>,
    zone: Option<&Node>,
    reader: &mut Reader<'_>,
) -> Option<(Cadence, String)> {
    match (cron, every) {
        (Some(pattern), None) => read_cron(pattern, zone, reader),
        (None, Some(every)) => {
            if let Some(zone) = zone {
                let help = "only `cron` uses a time zone; remove it".to_owned();
                reader.error(zone.span, "`every` has no time zone".into(), Some(help));
            }
            // The longest interval is the same as the longest catch-up window: 31 days.
            let ms = read_duration(every, PERIOD_MS_MIN, WINDOW_MS_MAX, reader)?;
            Some((Cadence::EveryMs(ms), format!("every {}", reader.text(every)?)))
        }
        (None, None) | (Some(_), Some(_)) => {
            reader.error(first_of(node), "a schedule must have either `cron` or `every`".into(), None);
            None
        }
    }
}

/// Returns the cadence, and its pattern and time zone as they are written.
fn read_cron(pattern: &Node, zone: Option<&Node>, reader: &mut Reader<'_>) -> Option<(Cadence, String)> {
    let (zone, zone_name) = match zone {
        Some(node) => read_zone(node, reader)?,
        None => (TimeZone::UTC, "UTC".to_owned()),
    };

    let text = reader.text(pattern)?;
    let field_count = text.split_whitespace().count();
    // A pattern with five fields has no seconds.
    let with_seconds = if field_count == 5 { format!("0 {text}") } else { text.clone() };
    let cron = match Cron::crontab(&with_seconds) {
        Ok(cron) => Box::new(cron),
        Err(CronError::Fields { .. }) => {
            let expected = "five (minute, hour, day, month, day of the week) or six (a second before them)";
            let message = format!("the pattern has {field_count} fields; expected {expected}");
            reader.error(pattern.span, message, None);
            return None;
        }
        Err(error @ CronError::Field { .. }) => {
            let help = "for example `30 2 * * mon-fri`".to_owned();
            reader.error(pattern.span, error.to_string(), Some(help));
            return None;
        }
    };

    let cadence = Cadence::Cron { cron, zone };
    if cadence.after(Wall::from_ms(SAMPLE_MS)).is_none() {
        reader.error(pattern.span, format!("`{text}` never fires"), None);
        return None;
    }
    Some((cadence, format!("{text} {zone_name}")))
}

fn read_zone(node: &Node, reader: &mut Reader<'_>) -> Option<(TimeZone, String)> {
    let name = reader.text(node)?;
    if let Some(zone) = reader.zones().get(&name) {
        return Some((zone, name));
    }

    let known = reader.zones().names();
    let help = match closest(&name, known.iter().map(String::as_str)) {
        Some(close) => format!("did you mean `{close}`?"),
        None => "use a name of the IANA time zone database, such as `Europe/Amsterdam` or `UTC`".to_owned(),
    };
    reader.error(node.span, format!("unknown time zone `{name}`"), Some(help));
    None
}

fn read_tenants(node: &Node, reader: &mut Reader<'_>) -> Option<Vec<TenantId>> {
    let items = reader.items(node);
    if items.is_empty() || items.len() > TENANTS_MAX {
        reader.error(node.span, format!("expected 1 to {TENANTS_MAX} tenants"), None);
        return None;
    }

    let mut tenants: Vec<TenantId> = Vec::with_capacity(items.len());
    for item in items {
        match TenantId::of_name(&reader.text(item)?) {
            Ok(tenant) if tenants.contains(&tenant) => {
                reader.error(item.span, format!("tenant `{tenant}` is listed twice"), None);
            }
            Ok(tenant) => {
                if tenant.as_str() == "all" {
                    let help = "for all tenants, write `tenants: all` without brackets".to_owned();
                    reader.warning(item.span, "this is one tenant with the name `all`".into(), Some(help));
                }
                tenants.push(tenant);
            }
            Err(error) => {
                reader.error(item.span, error.to_string(), None);
                return None;
            }
        }
    }
    Some(tenants)
}

fn read_overlap(node: &Node, reader: &mut Reader<'_>) -> Option<Overlap> {
    let all = [Overlap::Skip, Overlap::Allow, Overlap::QueueOne];
    let text = reader.text(node)?;
    let found = all.into_iter().find(|overlap| overlap.as_str() == text);
    if found.is_none() {
        reader.error(node.span, "expected `skip`, `allow` or `queue_one`".into(), None);
    }
    found
}

/// Reads `catch_up`. Without it, the policy is `last` with the default window. Returns `None` after an error.
fn read_catch_up(node: Option<&Node>, reader: &mut Reader<'_>) -> Option<CatchUp> {
    let Some(node) = node else { return Some(CatchUp { window_ms: WINDOW_MS, occurrences_max: 1 }) };
    let mut fields = Fields::of(node, "catch-up policy", reader);
    let policy = fields.required("policy", reader);
    let window = fields.optional("window");
    let occurrences = fields.optional("occurrences_max");
    fields.finish(reader);

    let policy_node = policy?;
    let policy = reader.text(policy_node)?;
    let window_ms = match window {
        Some(node) => read_duration(node, PERIOD_MS_MIN, WINDOW_MS_MAX, reader)?,
        None => WINDOW_MS,
    };
    if let Some(node) = occurrences
        && policy != "all"
    {
        reader.error(node.span, "`occurrences_max` is allowed only with the policy `all`".into(), None);
        return None;
    }

    match policy.as_str() {
        "none" => {
            if let Some(node) = window {
                let message = "`window` is allowed only with the policies `last` and `all`";
                reader.error(node.span, message.into(), None);
                return None;
            }
            Some(CatchUp { window_ms: LATE_MS, occurrences_max: 1 })
        }
        "last" => Some(CatchUp { window_ms, occurrences_max: 1 }),
        "all" => {
            let max = occurrences
                .map_or(Some(OCCURRENCES_MAX), |node| reader.integer(node, 1, OCCURRENCES_MAX_MAX))?;
            Some(CatchUp { window_ms, occurrences_max: max })
        }
        _ => {
            reader.error(policy_node.span, "expected `none`, `last` or `all`".into(), None);
            None
        }
    }
}

/// The fields of a schedule of which exactly one must exist.
struct Target<'n> {
    saga: Option<&'n Node>,
    command: Option<&'n Node>,
    effect: Option<&'n Node>,
}

impl<'n> Target<'n> {
    /// Returns the target, and its node for the position of later errors.
    fn read(&self, schedule_node: &Node, reader: &mut Reader<'_>) -> Option<(ScheduleTarget, &'n Node)> {
        const KNOWN: &[&str] = &["occurrence"];
        let compile = |node: Option<&Node>, expected: Expected, reader: &mut Reader<'_>| {
            let null = Node { span: schedule_node.span, text_offset: 0, value: Yaml::Null };
            ValueTemplate::compile(node.unwrap_or(&null), KNOWN, expected, reader)
        };

        match (self.saga, self.command, self.effect) {
            (Some(node), None, None) => {
                let mut fields = Fields::of(node, "saga of a schedule", reader);
                let saga = fields.required("name", reader).and_then(|node| reader.name(node));
                let correlation = fields.optional("correlation");
                let payload = fields.optional("payload");
                fields.finish(reader);

                let correlation = correlation.map(|node| compile(Some(node), Expected::Name, reader));
                let payload = compile(payload, Expected::Value, reader);
                Some((ScheduleTarget::Saga { saga: saga?, correlation, payload }, node))
            }
            (None, Some(node), None) => {
                let mut fields = Fields::of(node, "command of a schedule", reader);
                let aggregate = fields.required("aggregate", reader).and_then(|node| reader.name(node));
                let command = fields.required("name", reader).and_then(|node| reader.name(node));
                let id = fields.required("id", reader);
                let payload = fields.optional("payload");
                fields.finish(reader);

                let id = compile(Some(id?), Expected::Name, reader);
                let payload = compile(payload, Expected::Value, reader);
                Some((
                    ScheduleTarget::Command { aggregate: aggregate?, id, command: command?, payload },
                    node,
                ))
            }
            (None, None, Some(node)) => {
                let mut fields = Fields::of(node, "effect of a schedule", reader);
                let effect = fields.required("name", reader).and_then(|node| reader.name(node));
                let payload = fields.optional("payload");
                fields.finish(reader);

                let payload = compile(payload, Expected::Value, reader);
                Some((ScheduleTarget::Effect { effect: effect?, payload }, node))
            }
            (saga, command, effect) => {
                let message = "a schedule must have exactly one of `saga`, `command` and `effect`";
                let span =
                    saga.or(command).or(effect).map_or_else(|| first_of(schedule_node), |node| node.span);
                reader.error(span, message.into(), None);
                None
            }
        }
    }
}
