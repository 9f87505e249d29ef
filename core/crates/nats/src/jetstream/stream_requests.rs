//! API requests about streams.

use super::advisory::{Action, Event};
use super::api::{ApiError, Paging, Retention, StreamConfig, err_code};
use super::consumer::{Consumer, Purge};
use super::dedupe::MessageIds;
use super::error::{bad_request, error, sealed, stream_config as invalid};
use super::expiry::Expiries;
use super::keep::Bodies;
use super::listing::page;
use super::log::{Filters, Log};
use super::requests::ApiResult;
use super::rules::Rules;
use super::schedules::Schedules;
use super::stream::Stream;
use super::{Input, JetStream, Output, Response, stream_config, upstream};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::store::{ERASED_AT, Table};
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::subject::Filter;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of subjects that are counted in one response.
const SUBJECTS_PER_PAGE: u64 = 100_000;

impl JetStream {
    pub(super) fn create_stream(
        &mut self,
        now: Now,
        config: StreamConfig,
        pedantic: bool,
        cx: &mut Cx<'_, Input, Output>,
    ) -> ApiResult {
        stream_config::check_create(&config)?;
        self.check_new_stream(&config)?;
        let config = self.normalise(config, pedantic)?;
        stream_config::check_replicas(&config, self.limits.replicas_max)?;

        if let Some(stream) = self.streams.get(config.name.as_str()) {
            return if stream.config == config {
                Ok(Response::Stream(Box::new(self.info(stream))))
            } else {
                let why = "stream name already in use with a different configuration";
                Err(error(400, err_code::STREAM_NAME_EXISTS, why))
            };
        }

        let name = self.insert_stream(now, config, cx)?;
        let (_, stream) = self.stream_of(&name)?;
        Ok(Response::Stream(Box::new(self.info(stream))))
    }

    /// Creates a stream from a configuration that was checked. Returns its name.
    pub(super) fn insert_stream(
        &mut self,
        now: Now,
        config: StreamConfig,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Arc<str>, ApiError> {
        if self.streams.len() >= self.limits.streams_max {
            return Err(error(400, 10_027, "maximum number of streams reached"));
        }
        self.check_new_stream(&config)?;
        let rules = self.rules_without_conflicts(&config)?;
        let upstreams = upstream::upstreams(config.mirror.as_ref(), &config.sources).map_err(invalid)?;

        let created_ns = self.created_ns(now);
        let mut log = Log::new(&config, created_ns);
        if let Some(last_seq) = config.first_seq.checked_sub(1) {
            log.move_last(last_seq, None);
        }
        let stream = Stream {
            rules,
            is_closed: false,
            created_ns,
            log,
            bodies: Bodies::new(),
            batches: BTreeMap::new(),
            fast_batches: BTreeMap::new(),
            upstreams,
            copy_retry_at: None,
            expiries: Expiries::default(),
            schedules: Schedules::default(),
            ids: MessageIds::default(),
            last_msg_id: None,
            consumers: BTreeMap::new(),
            config,
        };
        stream.store_row(cx);

        let stream_name = stream.config.name.clone();
        let name: Arc<str> = stream_name.as_str().into();
        self.captures.insert(&stream.rules.subjects, &name);
        self.streams.insert(name.clone(), stream);
        self.rebuild_downstreams();
        self.advise(Event::Stream { stream: stream_name, action: Action::Create }, cx);
        Ok(name)
    }

    pub(super) fn normalise(&self, config: StreamConfig, pedantic: bool) -> Result<StreamConfig, ApiError> {
        let known = |name: &str| self.streams.get(name).map(|stream| &stream.config);
        let config = stream_config::normalise(config, pedantic, &known, &self.account)?;
        stream_config::origins::check_own_consumers(
            &config,
            self.streams.values().map(|stream| &stream.config),
        )?;
        Ok(config)
    }

    /// The parsed rules of a configuration. It is refused if another stream captures one of its subjects, or if
    /// republished messages would come back to it.
    fn rules_without_conflicts(&self, config: &StreamConfig) -> Result<Rules, ApiError> {
        let rules = Rules::of(config).map_err(invalid)?;
        let mut others = self.streams.values().filter(|stream| stream.config.name != config.name);
        if others.any(|stream| stream.overlaps(&rules.subjects)) {
            let why = "subjects overlap with an existing stream";
            return Err(error(400, err_code::STREAM_SUBJECT_OVERLAP, why));
        }
        if self.republishes_in_cycle(config, &rules) {
            return Err(invalid("stream configuration for republish destination forms a cycle"));
        }
        Ok(rules)
    }

    /// Whether messages that a stream republishes come back to it through other streams. Then one message would
    /// circulate forever.
    fn republishes_in_cycle(&self, config: &StreamConfig, rules: &Rules) -> bool {
        let mut others: Vec<&Stream> =
            self.streams.values().filter(|stream| stream.config.name != config.name).collect();
        let mut destinations: Vec<Filter> = rules.republishes_to().into_iter().collect();
        while let Some(destination) = destinations.pop() {
            if rules.subjects.iter().any(|subject| subject.overlaps(&destination)) {
                return true;
            }

            // Each stream is followed only once, so the search ends.
            others.retain(|stream| {
                let is_reached = stream.overlaps(std::slice::from_ref(&destination));
                if is_reached {
                    destinations.extend(stream.rules.republishes_to());
                }
                !is_reached
            });
        }
        false
    }

    pub(super) fn update_stream(
        &mut self,
        now: Now,
        config: StreamConfig,
        pedantic: bool,
        cx: &mut Cx<'_, Input, Output>,
    ) -> ApiResult {
        let config = self.normalise(config, pedantic)?;
        let (name, stream) = self.stream_of(&config.name)?;
        stream_config::check_replicas(&config, self.limits.replicas_max)?;
        let config = stream_config::update(&stream.config, config)?;
        self.check_changed_stream(&config)?;
        check_consumer_limits(stream, &config)?;
        let rules = self.rules_without_conflicts(&config)?;
        let upstreams = upstream::upstreams(config.mirror.as_ref(), &config.sources).map_err(invalid)?;

        let begins_interest =
            stream.config.retention != Retention::Interest && config.retention == Retention::Interest;
        if let Some(stream) = self.streams.get_mut(&name) {
            self.captures.remove(&stream.rules.subjects);
            self.captures.insert(&rules.subjects, &name);
            stream.rules = rules;

            // Sources that stay in the configuration keep their positions.
            let positions = stream.positions();
            stream.upstreams = upstreams;
            stream.advance_positions(&positions);

            stream.config = config;
            if !stream.config.allow_atomic {
                stream.batches.clear();
            }
            if !stream.config.allow_batched {
                stream.fast_batches.clear();
            }
            stream.ids.trim(now.wall, stream.config.duplicate_window_ns);
            stream.store_row(cx);
        }

        self.rebuild_downstreams();
        if begins_interest {
            self.remove_settled_for_interest(now, &name, cx);
        }
        self.enforce_limits(now, &name, None, cx);
        self.arm_stream(now, &name);
        self.advise(Event::Stream { stream: name.to_string(), action: Action::Modify }, cx);

        let (_, stream) = self.stream_of(&name)?;
        Ok(Response::Stream(Box::new(self.info(stream))))
    }

    /// Describes a stream. With the filter `subjects`, it adds one page of message counts per subject, from `offset`.
    /// With `deleted`, it lists the missing sequences between the first and the last one.
    pub(super) fn describe_stream(
        &self,
        txn: &dyn ReadTxn,
        stream: &str,
        subjects: Option<&str>,
        offset: u64,
        deleted: bool,
    ) -> ApiResult {
        let (_, stream) = self.stream_of(stream)?;
        let subjects = subjects.map(Filter::parse).transpose().map_err(|_| bad_request())?;

        let mut info = self.info(stream);
        let mut paging = Paging::default();
        if let Some(filter) = subjects {
            let counts = stream.log.by_subject(txn, &Filters::new(vec![filter]), |count, _| *count += 1);
            let page = page(counts.into_iter(), offset, SUBJECTS_PER_PAGE);
            if page.paging.total > 0 {
                paging = Paging { offset, ..page.paging };
            }
            info.state.subjects = page.items.into_iter().collect_tree();
        }

        if deleted && info.state.num_deleted > 0 {
            let seqs = info.state.first_seq..=info.state.last_seq;
            info.state.deleted = seqs.filter(|seq| !stream.log.contains(*seq)).collect();
        }
        Ok(Response::StreamDescribed { info: Box::new(info), subjects: paging })
    }

    pub(super) fn delete_stream(&mut self, stream_name: &str, cx: &mut Cx<'_, Input, Output>) -> ApiResult {
        let (name, stream) = self.stream_of(stream_name)?;
        for consumer in stream.consumers.keys().cloned().collect::<Vec<_>>() {
            self.drop_consumer(&name, &consumer, cx);
        }
        if let Some(stream) = self.streams.remove(&name) {
            self.captures.remove(&stream.rules.subjects);
            stream.remove_rows(cx);
        }
        self.advise(Event::Stream { stream: name.to_string(), action: Action::Delete }, cx);
        self.alarms.set(super::Owner::Stream(name), None);
        self.copies_due.remove(stream_name);
        self.indexing.with_runs.remove(stream_name);
        self.rebuild_downstreams();
        Ok(Response::StreamDeleted)
    }

    /// Removes the messages that match `filter`: those below `seq`, or all but the last `keep`, or else all of them.
    pub(super) fn purge_stream(
        &mut self,
        now: Now,
        stream_name: &str,
        filter: Option<&str>,
        seq: Option<u64>,
        keep: Option<u64>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> ApiResult {
        let (name, stream) = self.stream_of(stream_name)?;
        if stream.config.sealed {
            return Err(sealed());
        }
        if stream.config.deny_purge {
            return Err(error(500, 10_110, "stream purge not permitted"));
        }

        let seq = seq.filter(|seq| *seq > 0);
        let keep = keep.filter(|keep| *keep > 0);
        if seq.is_some() && keep.is_some() {
            return Err(bad_request());
        }
        let filter = filter.filter(|filter| !matches!(*filter, "" | ">")).map(Filter::parse).transpose();
        let filter = filter.map_err(|_| bad_request())?;

        let mut purged = stream.log.matching(cx.txn(), &filter.iter().cloned().collect());
        match (seq, keep) {
            (Some(seq), _) => purged.truncate(purged.partition_point(|purged_seq| *purged_seq < seq)),
            (None, Some(keep)) => {
                purged.truncate(purged.len().saturating_sub(usize::try_from(keep).unwrap_or(usize::MAX)));
            }
            (None, None) => {}
        }
        // A runner purges its journal some time after an erasure, and that has copies of the erased data.
        let follows_erasure = cx.txn().get(Table::Meta, ERASED_AT).is_ok_and(|stamp| stamp.is_some());
        if follows_erasure && stream.is_durable() && !purged.is_empty() {
            cx.remove_copies(now);
        }
        let messages = self.purge_messages(now, &name, &purged, cx);

        // The erasure of a tenant ends with such a purge, and subjects can be personal data.
        let has_wildcards = filter.as_ref().is_some_and(Filter::has_wildcards);
        if has_wildcards && let Some(stream) = self.streams.get_mut(&name) {
            stream.log.request_compaction();
        }

        // As on the original server, the sequences below the purge sequence are never assigned, even if they are in the
        // future.
        if let (Some(seq), None) = (seq, &filter)
            && let Some(stream) = self.streams.get_mut(&name)
            && seq > stream.log.last_seq() + 1
        {
            stream.log.move_last(seq - 1, stream.log.last_at());
            stream.store_row(cx);
        }

        let needs_advisory = filter.is_some() || keep.is_some();
        let purge = Purge { seqs: &purged, filter: filter.as_ref(), needs_advisory };
        self.skip_purged(now, &name, &purge, cx);
        Ok(Response::Purged { messages })
    }
}

/// Whether the existing consumers are within the new consumer limits.
fn check_consumer_limits(stream: &Stream, config: &StreamConfig) -> Result<(), ApiError> {
    let before = stream.config.consumer_limits;
    let limits = config.consumer_limits;
    let new_ack_limit = limits.max_ack_pending > 0 && limits.max_ack_pending != before.max_ack_pending;
    let new_inactive_limit =
        limits.inactive_threshold_ns > 0 && limits.inactive_threshold_ns != before.inactive_threshold_ns;
    let is_over = |consumer: &Consumer| {
        (new_ack_limit && consumer.config.max_ack_pending > limits.max_ack_pending)
            || (new_inactive_limit && consumer.config.inactive_threshold_ns > limits.inactive_threshold_ns)
    };

    let over: Vec<&str> = stream
        .consumers
        .iter()
        .filter(|(_, consumer)| is_over(consumer))
        .map(|(name, _)| name.as_ref())
        .collect();

    if over.is_empty() {
        return Ok(());
    }
    Err(error(500, 10_069, format!("change to limits violates consumers: {}", over.join(", "))))
}
