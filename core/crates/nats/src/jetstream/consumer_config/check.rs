//! Checks of consumer configurations. Their order and texts are those of the original server, and must stay so: clients
//! see the first error.

use super::super::api::{
    AckPolicy, ApiError, ConsumerConfig, DeliverPolicy, PriorityPolicy, Retention, StreamConfig,
};
use super::super::error::error;
use super::super::stream_config::{DESCRIPTION_BYTES_MAX, METADATA_BYTES_MAX};
use super::super::{Limits, duration, timestamp};
use super::filters;
use crate::jetstream::Account;
use cloudlysis_machine::wire::subject::Filter;

const MS_NS: u64 = 1_000_000;
const HEARTBEAT_MIN_NS: u64 = 100 * MS_NS;
const EXPIRES_MIN_NS: u64 = MS_NS;
const GROUP_NAME_MAX: usize = 16;

/// Whether a configuration, with its defaults filled in, is allowed for a consumer of this stream.
pub(super) fn check(
    config: &ConsumerConfig,
    metadata_bytes: usize,
    stream: &StreamConfig,
    server: &Limits,
    account: &Account,
) -> Result<(), ApiError> {
    check_replicas(config, stream)?;
    if config.ack_policy == AckPolicy::FlowControl {
        check_flow_control_acks(config)?;
    }

    let max_deliver = u64::try_from(config.max_deliver);
    if !config.backoff_ns.is_empty() && max_deliver.is_ok_and(|max| (config.backoff_ns.len() as u64) > max) {
        return Err(error(400, 10_116, "max deliver is required to be > length of backoff values"));
    }

    if config.description.as_ref().is_some_and(|text| text.len() > DESCRIPTION_BYTES_MAX) {
        let why = format!("consumer description is too long, maximum allowed is {DESCRIPTION_BYTES_MAX}");
        return Err(error(400, 10_107, why));
    }

    match &config.deliver_subject {
        Some(subject) => check_push(config, subject, stream)?,
        None => check_pull(config, stream, server)?,
    }

    check_ack_pending(config, account.limits.max_ack_pending)?;
    check_stream_limits(config, stream)?;
    check_filters(config)?;
    check_start(config)?;
    if let Some(frequency) = &config.sample_freq {
        check_sampling(frequency)?;
    }

    if config.flow_control && config.idle_heartbeat_ns == 0 {
        return Err(error(400, 10_108, "consumer with flow control also needs heartbeats"));
    }

    if let (Some(durable), Some(name)) = (&config.durable_name, &config.name)
        && durable != name
    {
        let why = "Consumer Durable and Name have to be equal if both are provided";
        return Err(error(400, 10_132, why));
    }
    if metadata_bytes > METADATA_BYTES_MAX {
        return Err(error(400, 10_135, "consumer metadata exceeds maximum size of 128KB"));
    }
    check_groups(config)
}

fn check_replicas(config: &ConsumerConfig, stream: &StreamConfig) -> Result<(), ApiError> {
    if config.num_replicas > stream.num_replicas {
        return Err(error(400, 10_126, "consumer config replica count exceeds parent stream"));
    }
    let must_match = stream.retention != Retention::Limits && config.num_replicas != 0;
    if must_match && config.num_replicas != stream.num_replicas {
        let why = "consumer config replicas must match interest retention stream's replicas";
        return Err(error(400, 10_134, why));
    }
    Ok(())
}

fn check_flow_control_acks(config: &ConsumerConfig) -> Result<(), ApiError> {
    let has_ack_wait = config.ack_wait_ns != 0 || !config.backoff_ns.is_empty();
    for (is_wrong, code, number, why) in [
        (config.deliver_subject.is_none(), 400, 10_218, "requires a push based consumer"),
        (!config.flow_control, 400, 10_219, "requires flow control"),
        (config.idle_heartbeat_ns != 1000 * MS_NS, 500, 10_052, "heartbeat needs to be 1s"),
        (config.max_ack_pending <= 0, 400, 10_220, "requires max ack pending"),
        (has_ack_wait, 400, 10_221, "requires unset ack wait"),
        (config.max_deliver > 0, 400, 10_222, "requires unset max deliver"),
    ] {
        if is_wrong {
            return Err(error(code, number, format!("flow control ack policy {why}")));
        }
    }
    Ok(())
}

/// A `max` that is not positive is no limit.
fn check_ack_pending(config: &ConsumerConfig, max: i64) -> Result<(), ApiError> {
    if max > 0 && config.max_ack_pending > max {
        return Err(error(400, 10_121, format!("consumer max ack pending exceeds system limit of {max}")));
    }
    Ok(())
}

/// Checks the limits that a stream sets for its consumers.
fn check_stream_limits(config: &ConsumerConfig, stream: &StreamConfig) -> Result<(), ApiError> {
    let limits = &stream.consumer_limits;
    check_ack_pending(config, limits.max_ack_pending)?;
    if limits.inactive_threshold_ns > 0 && config.inactive_threshold_ns > limits.inactive_threshold_ns {
        let limit = duration::format_ns(limits.inactive_threshold_ns);
        let why = format!("consumer inactive threshold exceeds system limit of {limit}");
        return Err(error(400, 10_153, why));
    }
    Ok(())
}

/// Checks the settings of a push consumer. `subject` is its deliver subject.
fn check_push(config: &ConsumerConfig, subject: &str, stream: &StreamConfig) -> Result<(), ApiError> {
    let parsed = Filter::parse(subject).ok();
    if subject.split('.').any(|token| token == "*" || token == ">") {
        return Err(error(400, 10_079, "consumer deliver subject has wildcards"));
    }
    let Some(parsed) = parsed.filter(|filter| !filter.has_wildcards()) else {
        return Err(error(400, 10_112, "invalid push consumer deliver subject"));
    };

    let captures =
        |subject: &String| Filter::parse(subject).is_ok_and(|subject| subject.matches(parsed.as_str()));
    if stream.subjects.iter().any(captures) {
        return Err(error(400, 10_081, "consumer deliver subject forms a cycle"));
    }

    if config.max_waiting != 0 {
        return Err(error(400, 10_080, "consumer in push mode can not set max waiting"));
    }
    if config.max_ack_pending > 0 && config.ack_policy == AckPolicy::None {
        return Err(error(400, 10_082, "consumer requires ack policy for max ack pending"));
    }
    if config.idle_heartbeat_ns > 0 && config.idle_heartbeat_ns < HEARTBEAT_MIN_NS {
        return Err(error(400, 10_083, "consumer idle heartbeat needs to be >= 100ms"));
    }
    Ok(())
}

fn check_pull(config: &ConsumerConfig, stream: &StreamConfig, server: &Limits) -> Result<(), ApiError> {
    if config.ack_policy == AckPolicy::None && stream.retention == Retention::Workqueue {
        let why = "consumer in pull mode requires explicit ack policy on workqueue stream";
        return Err(error(400, 10_084, why));
    }
    if config.rate_limit_bits_per_s > 0 {
        return Err(error(400, 10_086, "consumer in pull mode can not have rate limit set"));
    }
    if config.idle_heartbeat_ns > 0 {
        return Err(error(400, 10_088, "consumer idle heartbeat requires a push based consumer"));
    }
    if config.flow_control {
        return Err(error(400, 10_089, "consumer flow control requires a push based consumer"));
    }

    if config.max_expires_ns != 0 && config.max_expires_ns < EXPIRES_MIN_NS {
        return Err(error(400, 10_115, "consumer max request expires needs to be >= 1ms"));
    }
    if let Some(max) = server.request_batch_max
        && u64::try_from(config.max_batch).is_ok_and(|batch| batch > max)
    {
        return Err(error(400, 10_125, format!("consumer max request batch exceeds server limit of {max}")));
    }
    Ok(())
}

fn check_filters(config: &ConsumerConfig) -> Result<(), ApiError> {
    if config.filter_subject.is_some() && !config.filter_subjects.is_empty() {
        let why = "consumer cannot have both FilterSubject and FilterSubjects specified";
        return Err(error(400, 10_136, why));
    }
    if config.filter_subjects.iter().any(String::is_empty) {
        return Err(error(400, 10_139, "consumer filter in FilterSubjects cannot be empty"));
    }
    let filters = filters(config)?;
    let overlap = filters.iter().enumerate().any(|(index, filter)| {
        filters[..index].iter().any(|other| other.covers(filter) || filter.covers(other))
    });
    if overlap {
        return Err(error(400, 10_138, "consumer subject filters cannot overlap"));
    }
    Ok(())
}

fn check_start(config: &ConsumerConfig) -> Result<(), ApiError> {
    for text in [&config.opt_start_time, &config.pause_until].into_iter().flatten() {
        check_timestamp(text)?;
    }

    let policy = match config.deliver_policy {
        DeliverPolicy::All => "all",
        DeliverPolicy::Last => "last",
        DeliverPolicy::New => "new",
        DeliverPolicy::LastPerSubject => "last per subject",
        DeliverPolicy::ByStartSequence => "by start sequence",
        DeliverPolicy::ByStartTime => "by start time",
    };
    let wrong = |what: &str, state: &str| {
        let why = format!("consumer delivery policy is deliver {policy}, but optional {what} is {state} set");
        Err(error(400, 10_094, why))
    };

    let has_seq = config.opt_start_seq.is_some_and(|seq| seq != 0);
    let has_time = config.opt_start_time.is_some();
    if config.deliver_policy == DeliverPolicy::ByStartTime {
        if !has_time {
            return wrong("start time", "not");
        }
        if has_seq {
            // The doubled word is in the text of the original server.
            return wrong("start start sequence", "also");
        }
        return Ok(());
    }

    let needs_seq = config.deliver_policy == DeliverPolicy::ByStartSequence;
    if needs_seq && !has_seq {
        return wrong("start sequence", "not");
    }
    if !needs_seq && has_seq {
        return wrong("start sequence", "also");
    }
    if has_time {
        return wrong("start time", "also");
    }

    let is_filtered = config.filter_subject.is_some() || !config.filter_subjects.is_empty();
    if config.deliver_policy == DeliverPolicy::LastPerSubject && !is_filtered {
        return wrong("filter subject", "not");
    }
    Ok(())
}

/// Checks a timestamp in a request. The error text is that of the original server's JSON parser.
pub(crate) fn check_timestamp(text: &str) -> Result<(), ApiError> {
    const LAYOUT: &str = "2006-01-02T15:04:05Z07:00";
    if timestamp::parse(text).is_some() {
        return Ok(());
    }
    let why = format!("invalid JSON: parsing time {text:?} as {LAYOUT:?}: cannot parse {text:?} as \"2006\"");
    Err(error(400, 10_025, why))
}

/// The percentage of acks that are sampled.
pub(in crate::jetstream) fn sampled_percent(frequency: &str) -> Option<u64> {
    let number = frequency.strip_suffix('%').unwrap_or(frequency);
    number.strip_prefix('+').unwrap_or(number).parse().ok()
}

fn check_sampling(frequency: &str) -> Result<(), ApiError> {
    if sampled_percent(frequency).is_some() {
        return Ok(());
    }
    let number = frequency.strip_suffix('%').unwrap_or(frequency);
    let is_negative = number.starts_with('-') && number.parse::<i64>().is_ok();
    let why = if is_negative {
        // The text that the original server prints for a negative number.
        "<nil>".to_owned()
    } else {
        format!("strconv.Atoi: parsing {number:?}: invalid syntax")
    };
    Err(error(400, 10_095, format!("failed to parse consumer sampling configuration: {why}")))
}

fn check_groups(config: &ConsumerConfig) -> Result<(), ApiError> {
    if config.priority_policy == PriorityPolicy::None {
        if !config.priority_groups.is_empty() {
            let why = "consumer can not have priority groups when policy is none";
            return Err(error(400, 10_196, why));
        }
        if config.priority_timeout_ns > 0 {
            return Err(error(400, 10_197, "PinnedTTL cannot be set when PriorityPolicy is none"));
        }
        return Ok(());
    }

    if config.deliver_subject.is_some() {
        return Err(error(400, 10_178, "priority groups can not be used with push consumers"));
    }
    if config.priority_groups.is_empty() {
        let why = "Setting PriorityPolicy requires at least one PriorityGroup to be set";
        return Err(error(400, 10_159, why));
    }

    for group in &config.priority_groups {
        if group.is_empty() {
            return Err(error(400, 10_161, "Group name cannot be an empty string"));
        }
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "/_=-".contains(c);
        if group.len() > GROUP_NAME_MAX || !group.chars().all(is_valid) {
            let why =
                "Valid priority group name must match A-Z, a-z, 0-9, -_/=)+ and may not exceed 16 characters";
            return Err(error(400, 10_162, why));
        }
    }
    Ok(())
}
