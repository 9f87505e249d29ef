//! API requests about consumers.

use super::advisory::{Action, Event};
use super::alarm::Owner;
use super::api::{ApiError, ConsumerConfig, ZERO_TIME, err_code};
use super::consumer::Consumer;
use super::error::{consumer_not_found, error};
use super::pull::{PullStatus, status_sender};
use super::requests::ApiResult;
use super::{
    ConsumerAction, ConsumerKey, Input, JetStream, Output, Response, consumer_config, retention, timestamp,
};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Now;
use std::sync::Arc;

impl JetStream {
    /// A consumer, with the shared copies of its stream's name and of its own name.
    pub(super) fn consumer_mut(
        &mut self,
        stream_name: &str,
        name: &str,
    ) -> Option<(Arc<str>, Arc<str>, &mut Consumer)> {
        let (stream_name, stream) = self.streams.get_key_value(stream_name)?;
        let (name, _) = stream.consumers.get_key_value(name)?;
        let stream_name = stream_name.clone();
        let name = name.clone();
        let consumer = self.streams.get_mut(&stream_name)?.consumers.get_mut(&name)?;
        Some((stream_name, name, consumer))
    }

    pub(super) fn create_consumer(
        &mut self,
        now: Now,
        stream_name: &str,
        mut config: ConsumerConfig,
        action: ConsumerAction,
        pedantic: bool,
        cx: &mut Cx<'_, Input, Output>,
    ) -> ApiResult {
        self.check_replicas(config.num_replicas)?;
        config.opt_start_seq = config.opt_start_seq.filter(|seq| *seq > 0);
        let (stream_name, _) = self.stream_of(stream_name)?;
        let name = self.consumer_name(&stream_name, &config)?;
        let stream = &self.streams[&stream_name];
        let existing = stream.consumers.get(&name);

        // An existing durable consumer stays durable. But an update without the durable name removes that name from its
        // description.
        let durable_name = config.durable_name.take().filter(|name| !name.is_empty());
        let existing_durable_name = existing.and_then(|existing| existing.config.durable_name.clone());
        let has_same_durable_name = existing.is_none() || existing_durable_name == durable_name;
        config.durable_name = durable_name.clone().or(existing_durable_name);

        let configured_threshold_ns =
            config.inactive_threshold_ns.max(stream.config.consumer_limits.inactive_threshold_ns);
        let mut config =
            consumer_config::normalise(config, &stream.config, &self.limits, &self.account, pedantic)?;
        // An ephemeral consumer without a configured threshold gets a default one. A repeated request without a
        // threshold then differs from the existing consumer.
        let can_be_equal =
            has_same_durable_name && (config.durable_name.is_some() || configured_threshold_ns > 0);
        let is_ephemeral = existing.is_some_and(|existing| existing.config.durable_name.is_none());
        if configured_threshold_ns == 0 && is_ephemeral {
            config.inactive_threshold_ns = consumer_config::EPHEMERAL_INACTIVE_NS;
        }
        config.durable_name = durable_name;

        // Only a pause request changes `pause_until`.
        if let Some(existing) = existing {
            config.pause_until.clone_from(&existing.config.pause_until);
        }

        match (existing, action) {
            (None, ConsumerAction::Update) => return Err(error(400, 10_149, "consumer does not exist")),
            (None, ConsumerAction::Create | ConsumerAction::CreateOrUpdate) => {
                self.check_consumer_count(&stream_name)?;
                retention::check_new(stream, &name, &config)?;
                self.insert_consumer(now, &stream_name, &name, config, cx.txn());
                self.advise_consumer_action(&stream_name, &name, Action::Create, cx);
                self.publish_advisories(&stream_name, &name, cx);
            }
            (Some(existing), ConsumerAction::Create) if existing.config == config && can_be_equal => {}
            (Some(_), ConsumerAction::Create) => {
                return Err(error(400, err_code::CONSUMER_ALREADY_EXISTS, "consumer already exists"));
            }
            (Some(existing), ConsumerAction::Update | ConsumerAction::CreateOrUpdate)
                if existing.config == config => {}
            (Some(existing), ConsumerAction::Update | ConsumerAction::CreateOrUpdate) => {
                retention::check_unique(stream, &name, &config)?;
                let is_bound = existing.push.as_ref().is_some_and(|push| push.is_bound);
                consumer_config::check_update(&existing.config, &config, is_bound)?;
                self.update_consumer(now, &stream_name, &name, config, cx);
            }
        }

        if let Some(stream) = self.streams.get(&stream_name) {
            stream.store_consumer(&name, cx);
        }
        self.mark_ready(&stream_name, &name);
        self.arm_consumer(now, &stream_name, &name);
        self.describe_consumer(&stream_name, &name)
    }

    /// Gives an existing consumer a new configuration, which was checked.
    fn update_consumer(
        &mut self,
        now: Now,
        stream_name: &Arc<str>,
        name: &Arc<str>,
        config: ConsumerConfig,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some(stream) = self.streams.get_mut(stream_name) else { return };
        let Some(consumer) = stream.consumers.get_mut(name) else { return };
        let floor = consumer.floor.stream_seq;
        let has_moved = consumer.config.deliver_subject != config.deliver_subject;
        let old_deliver_subject = consumer.config.deliver_subject.clone();

        consumer.reconfigure(now, config, &stream.log, cx.txn(), &self.limits);
        self.publish_advisories(stream_name, name, cx);

        if has_moved && let Some(subject) = old_deliver_subject {
            let key = ConsumerKey { stream: stream_name.clone(), consumer: name.clone() };
            self.remove_deliver_subject(&subject, &key);
            self.add_deliver_subject(now, &key);
        }
        self.remove_unneeded_messages(now, stream_name, floor, cx);
    }

    pub(super) fn check_replicas(&self, num_replicas: u8) -> Result<(), ApiError> {
        if self.limits.replicas_max == 1 && num_replicas > 1 {
            return Err(error(500, 10_074, "replicas > 1 not supported in non-clustered mode"));
        }
        Ok(())
    }

    /// The name in the configuration, or a generated one.
    fn consumer_name(&mut self, stream: &Arc<str>, config: &ConsumerConfig) -> Result<Arc<str>, ApiError> {
        if let Some(name) = consumer_config::name(config)? {
            return Ok(name.into());
        }
        loop {
            let name: Arc<str> = self.nuid.consumer_name().into();
            if self.streams.get(stream).is_none_or(|stream| !stream.consumers.contains_key(&name)) {
                return Ok(name);
            }
        }
    }

    fn check_consumer_count(&self, stream: &str) -> Result<(), ApiError> {
        let (_, stream) = self.stream_of(stream)?;
        let max = self.account.consumers_max(&stream.config);
        if stream.consumers.len() >= max.min(self.limits.consumers_per_stream_max) {
            return Err(error(400, 10_026, "maximum consumers limit reached"));
        }
        Ok(())
    }

    fn insert_consumer(
        &mut self,
        now: Now,
        stream_name: &Arc<str>,
        name: &Arc<str>,
        config: ConsumerConfig,
        txn: &dyn ReadTxn,
    ) {
        let created_ns = self.created_ns(now);
        let limits = self.limits;
        if let Some(stream) = self.streams.get_mut(stream_name) {
            let consumer = Consumer::create(name, config, created_ns, now, stream, txn, &limits);
            stream.consumers.insert(name.clone(), consumer);
        }
        let key = ConsumerKey { stream: stream_name.clone(), consumer: name.clone() };
        self.add_deliver_subject(now, &key);
    }

    pub(super) fn pause_consumer(
        &mut self,
        now: Now,
        stream_name: &str,
        name: &str,
        pause_until: Option<String>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> ApiResult {
        let limits = self.limits;

        // An unknown stream has another error than an unknown consumer.
        self.stream_of(stream_name)?;
        let (stream_name, name, consumer) =
            self.consumer_mut(stream_name, name).ok_or_else(consumer_not_found)?;

        if let Some(at) = &pause_until {
            consumer_config::check_timestamp(at)?;
        }
        let pause_until = pause_until.map(|at| timestamp::normalise_utc(&at)).filter(|at| at != ZERO_TIME);

        let config = ConsumerConfig { pause_until: pause_until.clone(), ..consumer.config.clone() };
        if let Some(stream) = self.streams.get_mut(&stream_name)
            && let Some(consumer) = stream.consumers.get_mut(&name)
        {
            consumer.reconfigure(now, config, &stream.log, cx.txn(), &limits);
        }
        self.publish_advisories(&stream_name, &name, cx);

        if let Some(stream) = self.streams.get(&stream_name) {
            stream.store_consumer(&name, cx);
        }
        self.mark_ready(&stream_name, &name);
        self.arm_consumer(now, &stream_name, &name);

        let info = self.consumer(&stream_name, &name).ok_or_else(consumer_not_found)?;
        Ok(Response::ConsumerPaused {
            is_paused: info.paused,
            pause_until: pause_until.unwrap_or_else(|| ZERO_TIME.to_owned()),
            pause_remaining_ns: info.pause_remaining_ns,
        })
    }

    /// Makes a consumer deliver from `seq` on. Without `seq`, or with 0, it starts again after its ack floor.
    pub(super) fn reset_consumer(
        &mut self,
        now: Now,
        stream_name: &str,
        name: &str,
        seq: Option<u64>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> ApiResult {
        let (stream_name, stream) = self.stream_of(stream_name)?;
        let name: Arc<str> = name.into();
        let consumer = stream.consumers.get(&name).ok_or_else(consumer_not_found)?;
        let reset_seq = consumer.checked_reset_seq(seq.filter(|seq| *seq > 0), &stream.log)?;

        if let Some(stream) = self.streams.get_mut(&stream_name)
            && let Some(consumer) = stream.consumers.get_mut(&name)
        {
            consumer.reset(reset_seq, &stream.log, cx.txn());
        }

        // The consumer may have skipped messages that only it needed. The whole stream is searched for them.
        let from_seq = 0;
        self.remove_unneeded_messages(now, &stream_name, from_seq, cx);
        self.mark_ready(&stream_name, &name);
        self.arm_consumer(now, &stream_name, &name);

        let info = self.consumer(&stream_name, &name).ok_or_else(consumer_not_found)?;
        Ok(Response::ConsumerReset { info: Box::new(info), reset_seq })
    }

    pub(super) fn describe_consumer(&self, stream: &str, name: &str) -> ApiResult {
        let (_, stream) = self.stream_of(stream)?;
        let consumer = stream.consumers.get(name).ok_or_else(consumer_not_found)?;
        let now = self.clock.unwrap_or_default();
        Ok(Response::Consumer(Box::new(consumer.info(stream, name, now))))
    }

    pub(super) fn remove_consumer(
        &mut self,
        now: Now,
        stream: &str,
        consumer: &str,
        cx: &mut Cx<'_, Input, Output>,
    ) -> ApiResult {
        // An unknown stream has another error than an unknown consumer.
        self.stream_of(stream)?;
        let (stream, consumer, _) = self.consumer_mut(stream, consumer).ok_or_else(consumer_not_found)?;
        self.delete_consumer(now, &stream, &consumer, cx);
        Ok(Response::ConsumerDeleted)
    }

    /// Deletes a consumer, and the messages that only this consumer needed.
    pub(super) fn delete_consumer(
        &mut self,
        now: Now,
        stream: &Arc<str>,
        consumer: &Arc<str>,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        if let Some(floor) = self.drop_consumer(stream, consumer, cx) {
            self.remove_unneeded_messages(now, stream, floor, cx);
        }
    }

    /// Deletes a consumer without removing messages. Returns its ack floor.
    pub(super) fn drop_consumer(
        &mut self,
        stream_name: &Arc<str>,
        name: &Arc<str>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Option<u64> {
        let stream = self.streams.get_mut(stream_name)?;
        let consumer = stream.consumers.remove(name)?;
        stream.remove_consumer_row(name, cx);

        let floor = consumer.floor.stream_seq;
        let mut pulls = consumer.pulls;
        pulls.end(|_| Some(PullStatus::ConsumerDeleted), status_sender(cx));

        let key = ConsumerKey { stream: stream_name.clone(), consumer: name.clone() };
        if let Some(push) = &consumer.push {
            self.remove_deliver_subject(&push.subject, &key);
        }
        self.alarms.set(Owner::Consumer(key), None);
        self.advise_consumer_action(stream_name, name, Action::Delete, cx);
        Some(floor)
    }

    fn advise_consumer_action(
        &mut self,
        stream: &str,
        consumer: &str,
        action: Action,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let stream = stream.to_owned();
        let consumer = consumer.to_owned();
        self.advise(Event::Consumer { stream, consumer, action }, cx);
    }
}
