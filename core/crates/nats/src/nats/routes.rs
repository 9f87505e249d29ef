//! The routing table: it finds the subscriptions that receive a message, with wildcards and queue groups.
//!
//! Filters are indexed by their literal prefix: the tokens before the first wildcard. A subject has one possible prefix
//! for each of its tokens. Routing therefore needs one lookup per token, and a comparison with each filter that is
//! found. The lookups are not recursive, so a subject with two thousand tokens needs time, but no stack.
//!
//! - Each plain subscription receives a copy of the message, and so does one member of each queue group. A queue group
//!   is identified by its name alone: members with different filters belong to one group.
//! - The `draw` of the caller, a random number, selects the member.
//! - Order: filters with shorter prefixes first, subscriptions to one filter in the order of their creation, queue
//!   groups last.
//! - Limits: the number of subscriptions, in total and per connection. The size of each is limited by the length of a
//!   control line.

use super::queries::SubscriptionInfo;
use super::subject::{literal_prefix, matches, prefixes};
use super::{ConnectionId, Limits};
use bytes::Bytes;
use cloudlysis_machine::backoff::mix;
use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use thiserror::Error;

/// The maximum number of subscriptions is reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("too many subscriptions")]
pub struct Full;

/// A subscription that receives a message.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Receiver {
    pub connection: ConnectionId,
    /// The subscription ID.
    pub sid: Bytes,
}

/// A subscription in the trace of a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Egress {
    pub(super) connection: ConnectionId,
    pub(super) filter: Bytes,
    pub(super) queue: Option<Bytes>,
}

/// A filter got its first subscription, or lost its last one. Each queue group counts separately, and so do the
/// subscriptions without a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct InterestChange {
    pub(crate) filter: Bytes,
    pub(crate) queue: Option<Bytes>,
    pub(crate) gained: bool,
}

/// The sequential number of a subscription.
type Number = u64;

#[derive(Clone, PartialEq, Eq, Debug)]
struct Subscription {
    receiver: Receiver,
    filter: Bytes,
    queue: Option<Bytes>,
    delivered: u64,
    /// The subscription ends after this number of messages.
    max: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Subscribers {
    plain: BTreeSet<Number>,
    queues: BTreeMap<Bytes, BTreeSet<Number>>,
}

/// The subscriptions of all connections. See the module documentation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Routes {
    subscriptions_max: usize,
    per_connection_max: usize,
    subscriptions: BTreeMap<Number, Subscription>,
    by_sid: BTreeMap<ConnectionId, BTreeMap<Bytes, Number>>,
    by_prefix: BTreeMap<Bytes, BTreeMap<Bytes, Subscribers>>,
    /// Changes since the last call of [`take_changes`](Self::take_changes); `None` before the first call.
    changes: Option<Vec<InterestChange>>,
    /// The previous state of subscriptions with a maximum whose last messages may not be sent. Used only together with
    /// `changes`.
    unconfirmed: Vec<(Number, Subscription)>,
}

impl Routes {
    #[must_use]
    pub const fn new(limits: &Limits) -> Self {
        Self {
            subscriptions_max: limits.subscriptions_max,
            per_connection_max: limits.subscriptions_per_connection_max,
            subscriptions: BTreeMap::new(),
            by_sid: BTreeMap::new(),
            by_prefix: BTreeMap::new(),
            changes: None,
            unconfirmed: Vec::new(),
        }
    }

    /// All messages so far were sent.
    pub(super) fn confirm_sent(&mut self) {
        self.unconfirmed.clear();
    }

    /// The messages since the last [`confirm_sent`](Self::confirm_sent) were not sent: they do not count.
    pub(super) fn undo_unsent(&mut self) {
        for (number, previous) in std::mem::take(&mut self.unconfirmed).into_iter().rev() {
            self.remove_subscription(number);
            self.insert_subscription(number, previous);
        }
    }

    /// The changes since the last call. They are recorded from the first call on.
    pub(crate) fn take_changes(&mut self) -> Vec<InterestChange> {
        self.changes.replace(Vec::new()).unwrap_or_default()
    }

    /// Returns whether a subject has a subscription.
    pub(crate) fn has_listener(&self, subject: &[u8]) -> bool {
        self.matching(subject).next().is_some()
    }

    /// Returns whether a subject has a subscription in the given queue group, or one without a group if `queue` is
    /// `None`.
    pub(crate) fn has_member(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        self.matching(subject).any(|subscribers| match queue {
            Some(queue) => subscribers.queues.contains_key(queue),
            None => !subscribers.plain.is_empty(),
        })
    }

    /// Returns whether a connection has a subscription with this ID.
    pub(super) fn has_sid(&self, connection: ConnectionId, sid: &[u8]) -> bool {
        self.by_sid.get(&connection).is_some_and(|sids| sids.contains_key(sid))
    }

    /// The subscriptions of a connection, for monitoring.
    pub(super) fn describe_subscriptions(&self, connection: ConnectionId) -> Vec<SubscriptionInfo> {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let numbers = self.by_sid.get(&connection).into_iter().flatten();
        let subscriptions = numbers.filter_map(|(sid, number)| Some((sid, self.subscriptions.get(number)?)));
        subscriptions
            .map(|(sid, subscription)| SubscriptionInfo {
                subject: text(&subscription.filter),
                queue: subscription.queue.as_ref().map(text),
                sid: text(sid),
                messages: subscription.delivered,
            })
            .collect()
    }

    /// The number of subscriptions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.subscriptions.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.subscriptions.is_empty()
    }

    /// Adds a subscription with a valid filter. If the connection already uses this subscription ID, nothing changes.
    ///
    /// # Errors
    /// [`Full`] if the maximum number of subscriptions is reached.
    pub fn subscribe(
        &mut self,
        connection: ConnectionId,
        sid: &[u8],
        filter: &[u8],
        queue: Option<&[u8]>,
    ) -> Result<(), Full> {
        let sids = self.by_sid.get(&connection);
        if sids.is_some_and(|sids| sids.contains_key(sid)) {
            return Ok(());
        }
        if self.len() >= self.subscriptions_max || sids.map_or(0, BTreeMap::len) >= self.per_connection_max {
            return Err(Full);
        }

        // Copied, because the received bytes share their memory with the whole read buffer.
        let sid = Bytes::copy_from_slice(sid);
        let filter = Bytes::copy_from_slice(filter);
        let queue = queue.map(Bytes::copy_from_slice);
        let number = self.subscriptions.last_key_value().map_or(0, |(last, _)| last + 1);
        let receiver = Receiver { connection, sid };
        self.insert_subscription(number, Subscription { receiver, filter, queue, delivered: 0, max: None });
        Ok(())
    }

    fn insert_subscription(&mut self, number: Number, subscription: Subscription) {
        let Subscription { receiver, filter, queue, .. } = &subscription;
        let prefix = filter.slice_ref(literal_prefix(filter));
        let subscribers = self.by_prefix.entry(prefix).or_default().entry(filter.clone()).or_default();
        let members = match queue {
            Some(queue) => subscribers.queues.entry(queue.clone()).or_default(),
            None => &mut subscribers.plain,
        };
        members.insert(number);

        // Only the first subscription changes the interest in a filter.
        if members.len() == 1
            && let Some(changes) = &mut self.changes
        {
            changes.push(InterestChange { filter: filter.clone(), queue: queue.clone(), gained: true });
        }

        self.by_sid.entry(receiver.connection).or_default().insert(receiver.sid.clone(), number);
        self.subscriptions.insert(number, subscription);
    }

    /// Ends a subscription: immediately, or after `max` messages, counted from its beginning. Ignores an unknown
    /// subscription.
    pub fn unsubscribe(&mut self, connection: ConnectionId, sid: &[u8], max: Option<u64>) {
        let Some(number) = self.by_sid.get(&connection).and_then(|ids| ids.get(sid)).copied() else { return };
        let Some(subscription) = self.subscriptions.get_mut(&number) else { return };
        if max.is_some_and(|max| max > subscription.delivered) {
            subscription.max = max;
        } else {
            self.remove_subscription(number);
        }
    }

    /// Ends all subscriptions of a connection.
    pub fn remove(&mut self, connection: ConnectionId) {
        for number in self.by_sid.remove(&connection).unwrap_or_default().into_values() {
            self.remove_subscription(number);
        }
    }

    /// The receivers of a message, without those of the connection `except`. The message counts as delivered. The
    /// subject must be routable.
    pub fn route(&mut self, subject: &[u8], except: Option<ConnectionId>, draw: u64) -> Vec<Receiver> {
        let chosen = self.choose(subject, except, draw);
        chosen.into_iter().filter_map(|number| self.count_delivery(number)).collect()
    }

    /// The subscriptions that would receive a message. Does not count it.
    pub(super) fn egress(&self, subject: &[u8], except: Option<ConnectionId>, draw: u64) -> Vec<Egress> {
        let chosen = self.choose(subject, except, draw);
        let subscriptions = chosen.into_iter().filter_map(|number| self.subscriptions.get(&number));
        subscriptions
            .map(|subscription| Egress {
                connection: subscription.receiver.connection,
                filter: subscription.filter.clone(),
                queue: subscription.queue.clone(),
            })
            .collect()
    }

    /// The subscriptions of a connection: subscription ID, filter, queue group.
    pub(super) fn subscriptions_of(&self, connection: ConnectionId) -> Vec<(Bytes, Bytes, Option<Bytes>)> {
        let numbers = self.by_sid.get(&connection).into_iter().flatten();
        let subscriptions = numbers.filter_map(|(sid, number)| Some((sid, self.subscriptions.get(number)?)));
        subscriptions
            .map(|(sid, subscription)| (sid.clone(), subscription.filter.clone(), subscription.queue.clone()))
            .collect()
    }

    /// All plain subscriptions that match, and one member of each queue group. `draw` selects the members.
    fn choose(&self, subject: &[u8], except: Option<ConnectionId>, draw: u64) -> Vec<Number> {
        let mut chosen = Vec::new();
        let mut groups: BTreeMap<&Bytes, Vec<Number>> = BTreeMap::new();
        let is_allowed = |number: &Number| {
            let subscription = self.subscriptions.get(number);
            subscription.is_some_and(|subscription| Some(subscription.receiver.connection) != except)
        };
        for subscribers in self.matching(subject) {
            chosen.extend(subscribers.plain.iter().copied().filter(is_allowed));
            for (queue, members) in &subscribers.queues {
                groups.entry(queue).or_default().extend(members.iter().copied().filter(is_allowed));
            }
        }

        for (nth, members) in groups.values().filter(|members| !members.is_empty()).enumerate() {
            let pick = mix(draw ^ mix(nth as u64)) % members.len() as u64;
            chosen.extend(usize::try_from(pick).ok().and_then(|pick| members.get(pick)));
        }
        chosen
    }

    /// The first subscription of a connection to a subject, without those in queue groups.
    #[must_use]
    pub fn listener(&self, connection: ConnectionId, subject: &[u8]) -> Option<&Receiver> {
        let numbers = self.matching(subject).flat_map(|subscribers| &subscribers.plain);
        let mut receivers = numbers
            .filter_map(|number| self.subscriptions.get(number))
            .map(|subscription| &subscription.receiver);
        receivers.find(|receiver| receiver.connection == connection)
    }

    fn matching<'r>(&'r self, subject: &'r [u8]) -> impl Iterator<Item = &'r Subscribers> {
        let candidates = prefixes(subject).filter_map(|prefix| self.by_prefix.get(prefix));
        // The widest filter first, as in the original server: `>` sorts after `*`.
        let filters = candidates.flat_map(|filters| filters.iter().rev());
        filters.filter(|(filter, _)| matches(filter, subject)).map(|(_, subscribers)| subscribers)
    }

    /// Counts a message for a subscription, and ends the subscription at its maximum.
    fn count_delivery(&mut self, number: Number) -> Option<Receiver> {
        let subscription = self.subscriptions.get_mut(&number)?;

        // If the turn of the host fails, the message is not sent and the count must be undone.
        if subscription.max.is_some() && self.changes.is_some() {
            self.unconfirmed.push((number, subscription.clone()));
        }
        subscription.delivered += 1;
        let receiver = subscription.receiver.clone();
        if subscription.max.is_some_and(|max| subscription.delivered >= max) {
            self.remove_subscription(number);
        }
        Some(receiver)
    }

    /// Removes empty map entries too, so memory usage follows the number of subscriptions.
    fn remove_subscription(&mut self, number: Number) {
        let Some(Subscription { receiver, filter, queue, .. }) = self.subscriptions.remove(&number) else {
            return;
        };
        prune(&mut self.by_sid, &receiver.connection, |sids| {
            sids.remove(&receiver.sid);
            sids.is_empty()
        });

        let mut was_last = false;
        prune(&mut self.by_prefix, literal_prefix(&filter), |filters| {
            prune(filters, &filter[..], |subscribers| {
                was_last = match &queue {
                    Some(queue) => prune(&mut subscribers.queues, &queue[..], |members| {
                        members.remove(&number);
                        members.is_empty()
                    }),
                    None => subscribers.plain.remove(&number) && subscribers.plain.is_empty(),
                };
                subscribers.plain.is_empty() && subscribers.queues.is_empty()
            });
            filters.is_empty()
        });

        if was_last && let Some(changes) = &mut self.changes {
            changes.push(InterestChange { filter, queue, gained: false });
        }
    }
}

/// Changes an entry, and removes it if `then_empty` returns true. Returns whether it was removed.
fn prune<K, Q, V>(map: &mut BTreeMap<K, V>, key: &Q, then_empty: impl FnOnce(&mut V) -> bool) -> bool
where
    K: Borrow<Q> + Ord,
    Q: Ord + ?Sized,
{
    let empty = map.get_mut(key).is_some_and(then_empty);
    if empty {
        map.remove(key);
    }
    empty
}
