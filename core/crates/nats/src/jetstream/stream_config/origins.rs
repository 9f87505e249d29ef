//! Checks the mirror and the sources in a stream configuration.

use super::super::api::{ApiError, External, Retention, StreamConfig, StreamSource};
use super::super::error::{error, not_pedantic, stream_config as refused};
use super::super::transform::Transform;
use super::{KnownStreams, is_token};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::subject::{Filter, Subject};
use std::collections::{BTreeSet, VecDeque};

/// The error numbers and texts for an invalid origin. They differ between mirrors and sources.
struct Errors {
    name: (u32, &'static str),
    filters: (u32, &'static str),
    transform_source: (u32, &'static str),
    transform: (u32, &'static str),
    overlap: (u32, &'static str),
    size: (u32, &'static str),
    consumer: (u32, &'static str),
    filter: &'static str,
}

const MIRROR: Errors = Errors {
    name: (10_142, "mirrored stream name is invalid"),
    filters: (10_150, "mirror with multiple subject transforms cannot also have a single subject filter"),
    transform_source: (10_151, "mirror transform source"),
    transform: (10_154, "mirror transform"),
    overlap: (10_152, "mirror subject filters can not overlap"),
    size: (10_030, "stream mirror must have max message size >= source"),
    consumer: (10_213, "stream mirror consumer config is invalid"),
    filter: "mirror",
};

const SOURCE: Errors = Errors {
    name: (10_141, "sourced stream name is invalid"),
    filters: (10_144, "source with multiple subject transforms cannot also have a single subject filter"),
    transform_source: (10_145, "source transform source"),
    transform: (10_146, "source transform"),
    overlap: (10_147, "source filters can not overlap"),
    size: (10_046, "stream source must have max message size >= target"),
    consumer: (10_215, "stream source consumer config is invalid"),
    filter: "source:",
};

fn invalid_origin((number, why): (u32, &str)) -> ApiError {
    error(400, number, why)
}

pub(super) fn check(
    config: &mut StreamConfig,
    pedantic: bool,
    known: &KnownStreams<'_>,
) -> Result<(), ApiError> {
    check_mirror(config, pedantic, known)?;
    if !config.sources.is_empty() && config.allow_msg_schedules {
        return Err(error(400, 10_187, "stream source can not also schedule messages"));
    }

    let mut seen = BTreeSet::new();
    let mut consumers = BTreeSet::new();
    for source in &config.sources {
        if !is_token(&source.name) || source.name.contains(['/', '\\']) {
            return Err(invalid_origin(SOURCE.name));
        }
        if !seen.insert(identity(source)) {
            return Err(error(400, 10_140, "duplicate source configuration detected"));
        }
        check_origin(config, source, &SOURCE, known)?;

        let (origin, _) = identity(source);
        if source.consumer.is_some() && !consumers.insert(origin) {
            return Err(error(400, 10_216, "duplicate stream source consumer detected"));
        }
    }

    check_prefixes(config)?;
    check_cycles(config, known)
}

/// Checks the prefixes of the origins in other accounts.
fn check_prefixes(config: &StreamConfig) -> Result<(), ApiError> {
    let is_valid = |prefix: &str| prefix.is_empty() || Subject::parse(prefix).is_ok();
    let externals =
        || config.mirror.iter().chain(&config.sources).filter_map(|origin| origin.external.as_ref());

    if let Some(External { deliver, .. }) = externals().find(|external| !is_valid(&external.deliver)) {
        let why = format!("stream external delivery prefix {deliver} must not contain wildcards");
        return Err(error(400, 10_024, why));
    }

    for External { api, .. } in externals() {
        if !is_valid(api) {
            let why = format!("stream external api prefix {api:?} must be a valid subject without wildcards");
            return Err(refused(why));
        }
        if api == "$JS.API" {
            return Err(error(
                400,
                10_021,
                format!("stream external api prefix {api} must not overlap with {api}"),
            ));
        }
    }
    Ok(())
}

/// The name of an origin, the prefix of its API, and the consumer through which it is read.
type OriginName<'a> = (&'a str, Option<&'a str>, Option<&'a str>);

/// What distinguishes two sources of one stream.
fn identity(source: &StreamSource) -> (OriginName<'_>, Vec<(&str, &str)>) {
    let mut filters: Vec<(&str, &str)> = Vec::new();
    if source.subject_transforms.is_empty() {
        filters.push((source.filter_subject.as_str(), ""));
    }
    for transform in &source.subject_transforms {
        filters.push((transform.src.as_str(), transform.dest.as_str()));
    }
    let api = source.external.as_ref().map(|external| external.api.as_str());
    let consumer = source.consumer.as_ref().map(|consumer| consumer.name.as_str());
    ((&source.name, api, consumer), filters)
}

fn check_mirror(config: &mut StreamConfig, pedantic: bool, known: &KnownStreams<'_>) -> Result<(), ApiError> {
    let Some(mirror) = &config.mirror else { return Ok(()) };
    for (is_wrong, number, why) in [
        (config.first_seq > 0, 10_143, "stream mirrors can not have first sequence configured"),
        (!config.subjects.is_empty(), 10_034, "stream mirrors can not contain subjects"),
        (!config.sources.is_empty(), 10_031, "stream mirrors can not also contain other sources"),
        (config.allow_msg_counter, 10_173, "stream mirrors can not also calculate counters"),
        (config.allow_atomic, 10_198, "stream mirrors can not also use atomic publishing"),
        (config.allow_batched, 10_209, "stream mirrors can not also use batch publishing"),
        (config.allow_msg_schedules, 10_186, "stream mirrors can not also schedule messages"),
    ] {
        if is_wrong {
            return Err(error(400, number, why));
        }
    }
    if config.subject_delete_marker_ttl_ns > 0 {
        return Err(refused("subject delete markers forbidden on mirrors"));
    }

    check_origin(config, mirror, &MIRROR, known)?;
    // A mirror of a local stream takes over whether its origin allows direct gets.
    if mirror.external.is_none()
        && let Some(origin) = known(&mirror.name)
    {
        if pedantic && config.mirror_direct != origin.allow_direct {
            return Err(not_pedantic("origin stream has direct get set, mirror has it disabled"));
        }
        config.mirror_direct = origin.allow_direct;
    }
    Ok(())
}

/// Checks a mirror or one source. `errors` has the error numbers and texts, which differ between the two.
fn check_origin(
    config: &StreamConfig,
    source: &StreamSource,
    errors: &Errors,
    known: &KnownStreams<'_>,
) -> Result<(), ApiError> {
    if !has_valid_consumer(source) {
        return Err(invalid_origin(errors.consumer));
    }
    if !source.filter_subject.is_empty() && !source.subject_transforms.is_empty() {
        return Err(invalid_origin(errors.filters));
    }
    for transform in &source.subject_transforms {
        if !transform.src.is_empty() && Filter::parse(&transform.src).is_err() {
            let (number, what) = errors.transform_source;
            return Err(error(400, number, format!("{what}: invalid subject {}", transform.src)));
        }
        if let Err(why) = Transform::parse(&transform.src, &transform.dest) {
            let (number, what) = errors.transform;
            return Err(error(400, number, format!("{what}: {why}")));
        }
    }

    for (index, transform) in source.subject_transforms.iter().enumerate() {
        let overlaps = |other: &str| match (filter(&transform.src), filter(other)) {
            (Some(filter), Some(other)) => filter.overlaps(&other),
            (None, _) | (_, None) => false,
        };
        if source.subject_transforms[index + 1..].iter().any(|other| overlaps(&other.src)) {
            return Err(invalid_origin(errors.overlap));
        }
    }

    if !is_token(&source.name) || source.name.contains(['/', '\\']) {
        return Err(invalid_origin(errors.name));
    }
    if filter(&source.filter_subject).is_none() {
        let why =
            format!("subject filter '{}' for the {} invalid subject", source.filter_subject, errors.filter);
        return Err(error(500, 10_049, why));
    }

    let Some(origin) = known(&source.name).filter(|_| source.external.is_none()) else { return Ok(()) };
    check_retention(source, origin)?;
    if config.max_msg_size > 0 && origin.max_msg_size > config.max_msg_size {
        return Err(invalid_origin(errors.size));
    }
    Ok(())
}

/// Refuses a consumer that another stream reads through, because each of the two would get only some messages.
pub(in crate::jetstream) fn check_own_consumers<'a>(
    config: &StreamConfig,
    streams: impl Iterator<Item = &'a StreamConfig>,
) -> Result<(), ApiError> {
    fn consumers(config: &StreamConfig) -> impl Iterator<Item = OriginName<'_>> {
        let origins = config.mirror.iter().chain(&config.sources);
        origins.filter(|origin| origin.consumer.is_some()).map(|origin| identity(origin).0)
    }

    let own: BTreeSet<_> = consumers(config).collect_tree();
    if own.is_empty() {
        return Ok(());
    }

    let mut others = streams.filter(|other| other.name != config.name);
    match others.find(|other| consumers(other).any(|consumer| own.contains(&consumer))) {
        Some(other) => Err(refused(format!("stream {} already reads through this consumer", other.name))),
        None => Ok(()),
    }
}

/// A consumer selects the messages itself, so the origin must have no start and no filter besides it.
fn has_valid_consumer(source: &StreamSource) -> bool {
    let Some(consumer) = &source.consumer else { return true };
    let is_named = is_token(&consumer.name) && !consumer.name.contains(['/', '\\']);
    let has_subject = Filter::parse(&consumer.deliver_subject).is_ok_and(|subject| !subject.has_wildcards());
    let selects =
        source.opt_start_seq != 0 || source.opt_start_time.is_some() || !source.filter_subject.is_empty();
    is_named && has_subject && !selects
}

/// Whether this server can copy from a stream with such a retention policy.
pub(in crate::jetstream) fn check_retention(
    source: &StreamSource,
    origin: &StreamConfig,
) -> Result<(), ApiError> {
    if origin.retention == Retention::Interest && source.consumer.is_none() {
        let why =
            "copying from a stream of interest retention without a consumer is not supported by this broker";
        return Err(refused(why));
    }
    Ok(())
}

/// The filter of an origin; an empty subject matches everything.
fn filter(subject: &str) -> Option<Filter> {
    Filter::parse(if subject.is_empty() { ">" } else { subject }).ok()
}

/// Refuses configurations in which a message can come back to a stream that it came from.
fn check_cycles(config: &StreamConfig, known: &KnownStreams<'_>) -> Result<(), ApiError> {
    let cycle = || Err(refused("detected cycle"));
    let mut to_visit = VecDeque::from([config]);
    let mut visited = BTreeSet::new();
    while let Some(stream) = to_visit.pop_front() {
        visited.insert(stream.name.as_str());
        for source in stream.sources.iter().filter(|source| source.external.is_none()) {
            if visited.contains(source.name.as_str()) {
                if source.filter_subject.is_empty() || overlaps_any(&source.filter_subject, &stream.subjects)
                {
                    return cycle();
                }
            } else if let Some(origin) = known(&source.name) {
                to_visit.push_back(origin);
            }
        }

        if let Some(mirror) = stream.mirror.as_ref().filter(|mirror| mirror.external.is_none()) {
            if visited.contains(mirror.name.as_str()) {
                return cycle();
            }
            to_visit.extend(known(&mirror.name));
        }
    }
    Ok(())
}

/// Whether a filter overlaps one of the subjects. An invalid filter or subject overlaps nothing.
fn overlaps_any(source_filter: &str, subjects: &[String]) -> bool {
    let Some(source_filter) = filter(source_filter) else { return false };
    subjects.iter().filter_map(|subject| filter(subject)).any(|subject| source_filter.overlaps(&subject))
}
