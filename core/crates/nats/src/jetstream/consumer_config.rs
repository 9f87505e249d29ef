//! Consumer configurations: defaults, and what an update may change. All rules are those of the original server.

use super::api::{AckPolicy, ApiError, ConsumerConfig, PriorityPolicy, StreamConfig};
use super::error::{consumer_update, error, not_pedantic};
use super::record::NAME_BYTES_MAX;
use super::stream_config::{self, client_metadata_bytes, is_token};
use super::{Account, Limits, timestamp};
use cloudlysis_machine::wire::subject::Filter;
use cloudlysis_machine::wire::token;

mod check;

pub(crate) use check::check_timestamp;
pub(super) use check::sampled_percent;

const SECOND_NS: u64 = 1_000_000_000;
const ACK_WAIT_DEFAULT_NS: u64 = 30 * SECOND_NS;
const ACK_PENDING_DEFAULT: i64 = 1000;
const WAITING_DEFAULT: i64 = 512;
pub(super) const EPHEMERAL_INACTIVE_NS: u64 = 5 * SECOND_NS;
const PRIORITY_TIMEOUT_DEFAULT_NS: u64 = 120 * SECOND_NS;

/// The configured name of a consumer, if there is one.
pub(super) fn name(config: &ConsumerConfig) -> Result<Option<&str>, ApiError> {
    let names = [&config.durable_name, &config.name].into_iter().flatten();
    let Some(name) = names.map(String::as_str).find(|name| !name.is_empty()) else { return Ok(None) };
    if name.contains(['/', '\\']) {
        return Err(error(400, 10_127, "Consumer name can not contain path separators"));
    }
    if !is_token(name) {
        return Err(error(500, 10_052, r"consumer name can not contain '.', '*', '>', '\', '/'"));
    }
    if token::escaped_len(name) > NAME_BYTES_MAX {
        let why = format!("consumer name is too long, maximum allowed is {NAME_BYTES_MAX}");
        return Err(error(400, 10_102, why));
    }
    Ok(Some(name))
}

/// Checks a configuration and fills in the defaults. The result is the configuration of the consumer.
pub(super) fn normalise(
    mut config: ConsumerConfig,
    stream: &StreamConfig,
    limits: &Limits,
    account: &Account,
    pedantic: bool,
) -> Result<ConsumerConfig, ApiError> {
    for text in [
        &mut config.durable_name,
        &mut config.name,
        &mut config.description,
        &mut config.sample_freq,
        &mut config.filter_subject,
        &mut config.deliver_subject,
        &mut config.deliver_group,
    ] {
        text.take_if(|text| text.is_empty());
    }
    let metadata_bytes = client_metadata_bytes(&mut config.metadata);
    if let Some(durable) = &config.durable_name
        && config.name.is_none()
    {
        config.name = Some(durable.clone());
    }

    set_defaults(&mut config, stream, limits, account, pedantic)?;
    check::check(&config, metadata_bytes, stream, limits, account)?;

    if config.durable_name.is_none() && config.inactive_threshold_ns == 0 {
        config.inactive_threshold_ns = EPHEMERAL_INACTIVE_NS;
    }
    config.opt_start_time = config.opt_start_time.map(|at| timestamp::normalise(&at));
    config.pause_until = config.pause_until.map(|at| timestamp::normalise(&at));
    Ok(config)
}

/// With `pedantic`, values that the server would correct are refused.
fn set_defaults(
    config: &mut ConsumerConfig,
    stream: &StreamConfig,
    server: &Limits,
    account: &Account,
    pedantic: bool,
) -> Result<(), ApiError> {
    let refuse =
        |is_wrong: bool, why: &str| if pedantic && is_wrong { Err(not_pedantic(why)) } else { Ok(()) };

    refuse(config.max_deliver < -1, "max_deliver must be set to -1")?;
    if config.max_deliver == 0 || config.max_deliver < -1 {
        config.max_deliver = -1;
    }
    refuse(config.max_waiting < 0, "max_waiting must not be negative")?;
    config.max_waiting = config.max_waiting.max(0);
    refuse(config.max_ack_pending < -1, "max_ack_pending must be set to -1")?;
    config.max_ack_pending = config.max_ack_pending.max(-1);
    refuse(config.max_batch < 0, "max_batch must not be negative")?;
    config.max_batch = config.max_batch.max(0);
    refuse(config.max_bytes < 0, "max_bytes must not be negative")?;
    config.max_bytes = config.max_bytes.max(0);

    if let Some(max) = server.request_batch_max
        && config.deliver_subject.is_none()
        && config.max_batch == 0
    {
        refuse(true, "max_request_batch must be set if it's JetStream limits are set")?;
        config.max_batch = i64::try_from(max).unwrap_or(i64::MAX);
    }
    if config.deliver_subject.is_none() && config.max_waiting == 0 {
        config.max_waiting = WAITING_DEFAULT;
    }

    if config.ack_wait_ns == 0 && matches!(config.ack_policy, AckPolicy::Explicit | AckPolicy::All) {
        config.ack_wait_ns = ACK_WAIT_DEFAULT_NS;
    }
    if let Some(first_ns) = config.backoff_ns.first().copied() {
        refuse(config.ack_wait_ns != first_ns, "first backoff value has to equal batch AckWait")?;
        config.ack_wait_ns = first_ns;
    }

    let limits = &stream.consumer_limits;
    if config.max_ack_pending == 0 {
        let why = "max_ack_pending must be set if it's configured in stream limits";
        refuse(limits.max_ack_pending > 0, why)?;
        config.max_ack_pending = limits.max_ack_pending;
    }
    if config.inactive_threshold_ns == 0 {
        let why = "inactive_threshold must be set if it's configured in stream limits";
        refuse(limits.inactive_threshold_ns > 0, why)?;
        config.inactive_threshold_ns = limits.inactive_threshold_ns;
    }

    if config.max_ack_pending == 0 && config.ack_policy != AckPolicy::None {
        let of_account = Some(account.limits.max_ack_pending).filter(|max| *max > 0);
        config.max_ack_pending = of_account.map_or(ACK_PENDING_DEFAULT, |max| max.min(ACK_PENDING_DEFAULT));
    }
    if config.priority_policy == PriorityPolicy::PinnedClient && config.priority_timeout_ns == 0 {
        config.priority_timeout_ns = PRIORITY_TIMEOUT_DEFAULT_NS;
    }
    if config.ack_policy == AckPolicy::FlowControl && !pedantic {
        config.flow_control = true;
        config.idle_heartbeat_ns = SECOND_NS;
    }
    Ok(())
}

/// The filters of a consumer; empty if it gets all messages.
pub(super) fn filters(config: &ConsumerConfig) -> Result<Vec<Filter>, ApiError> {
    match &config.filter_subject {
        Some(filter) => stream_config::parse(std::slice::from_ref(filter)),
        None => stream_config::parse(&config.filter_subjects),
    }
}

/// Whether an update may change one normalised configuration to the other. `is_bound` says whether the deliver subject
/// has a subscriber.
pub(super) fn check_update(
    current: &ConsumerConfig,
    config: &ConsumerConfig,
    is_bound: bool,
) -> Result<(), ApiError> {
    let fixed = [
        (current.deliver_policy == config.deliver_policy, "deliver policy"),
        (current.mem_storage == config.mem_storage, "storage type"),
        (current.opt_start_seq == config.opt_start_seq, "start sequence"),
        (start_time(current) == start_time(config), "start time"),
        (current.ack_policy == config.ack_policy, "ack policy"),
        (current.replay_policy == config.replay_policy, "replay policy"),
        (current.idle_heartbeat_ns == config.idle_heartbeat_ns, "heart beats"),
        (current.flow_control == config.flow_control, "flow control"),
    ];
    if let Some((_, field)) = fixed.into_iter().find(|(same, _)| !same) {
        return Err(consumer_update(&format!("{field} can not be updated")));
    }

    match (&current.deliver_subject, &config.deliver_subject) {
        (None, Some(_)) => return Err(consumer_update("can not update pull consumer to push based")),
        (Some(_), None) => return Err(consumer_update("can not update push consumer to pull based")),
        (Some(from), Some(to)) if from != to && is_bound => {
            return Err(error(400, 10_013, "consumer name already in use"));
        }
        (Some(_), Some(_)) | (None, None) => {}
    }

    if current.max_waiting != config.max_waiting {
        return Err(consumer_update("max waiting can not be updated"));
    }
    Ok(())
}

fn start_time(config: &ConsumerConfig) -> Option<cloudlysis_machine::time::Wall> {
    config.opt_start_time.as_deref().and_then(timestamp::parse)
}
