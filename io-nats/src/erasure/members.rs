//! Stores the list of members. [`cloudlysis_core::members`] has its rules.
//!
//! ```text
//! $KV.TENANT_ERASURE.node.member.<hash>   {"kind": "view", "name": …, "state": "active", …}, or `null` after its end
//! ```
//!
//! The list shares the bucket of the erasures, because the NATS users of all nodes may write there. If a user may not, or the
//! events are a mirror, a node works without a registration.
//!
//! Limit: a key stays for ever. A list reads each revision only once.

use super::streams::{Listed, list_consumers, stream_info};
use super::{Bucket, ErasureError, PREFIX, STREAM, read};
use crate::client::{JetStreamClient, MessageSelector, StoredMessage};
use crate::clock::Clock;
use cloudlysis_core::members::{Admission, Kind, Member, Registration, State, Verdict};
use cloudlysis_core::wire::id::derive_hex;
use cloudlysis_core::wire::jetstream::{ConsumerInfo, StreamInfo, err_code};
use cloudlysis_core::wire::restores::RESTORES_METADATA;
use cloudlysis_core::wire::stream::{ConsumerRole, INCARNATION_METADATA, PlatformStream};
use cloudlysis_core::{InjectedFaults, Wall};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Mutex;

const EVENTS: PlatformStream = PlatformStream::AggregateEvents;
/// How often a registration is read again after somebody else has changed it.
const CONFLICTS_MAX: usize = 5;

/// Who wants to be a member.
#[derive(Clone, Debug)]
pub struct Applicant {
    pub kind: Kind,
    pub name: String,
    pub store: String,
}

/// The result of a registration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admitted {
    Yes,
    /// The version of a view must be built again.
    No,
}

/// The revisions that were read so far.
#[derive(Debug, Default)]
struct Cache {
    /// When the bucket was created. Another one is read from its beginning.
    created: String,
    last_revision: u64,
    by_subject: BTreeMap<String, Member>,
}

/// Clones share what they have read.
#[derive(Clone, Debug)]
pub struct Members {
    bucket: Bucket,
    cache: Arc<Mutex<Cache>>,
}

/// The consumers of the events, and the members that have none.
pub(super) struct Readers {
    pub(super) consumers: Listed<ConsumerInfo>,
    pub(super) without_consumer: Vec<Member>,
}

fn filter() -> String {
    format!("{PREFIX}node.member.*")
}

/// A process keeps its key when its address changes, and a consumer keeps it when another store adopts it.
fn subject_of(kind: Kind, name: &str, store: &str) -> String {
    let id = match kind {
        Kind::Process => ["process", store],
        Kind::Runner | Kind::View | Kind::Replica => ["consumer", name],
    };
    format!("{PREFIX}node.member.{}", derive_hex(&id))
}

/// The time of creation is left out, because servers do not agree on it.
fn identity_of(events: &StreamInfo) -> String {
    let metadata = |key: &str| events.config.metadata.get(key).map_or("", String::as_str);
    format!("{:.16}", derive_hex(&[metadata(INCARNATION_METADATA), metadata(RESTORES_METADATA)]))
}

fn decode(message: &StoredMessage) -> Result<Option<Member>, ErasureError> {
    // A key that an operator has deleted has no value.
    let registration: Option<Registration> = if message.payload.is_empty() { None } else { read(message)? };
    Ok(registration.map(|registration| Member { revision: message.seq, registration }))
}

fn now() -> Wall {
    Clock::default().now().wall
}

impl Members {
    #[must_use]
    pub fn new(broker: JetStreamClient) -> Self {
        Self { bucket: Bucket::new(broker), cache: Arc::default() }
    }

    /// Stores that an applicant has this state, unless it is a view that was retired.
    ///
    /// # Errors
    /// If the broker does not respond, or is full. After a refusal, the applicant is admitted without a registration.
    pub async fn register(&self, applicant: &Applicant, state: State) -> Result<Admitted, ErasureError> {
        match self.unless_denied(self.try_to_register(applicant, state)).await {
            Err(error @ (ErasureError::Refused { .. } | ErasureError::Denied)) => {
                self.bucket.broker.connection().warn_of_missing_registration(&error);
                Ok(Admitted::Yes)
            }
            result => result,
        }
    }

    async fn try_to_register(&self, applicant: &Applicant, state: State) -> Result<Admitted, ErasureError> {
        let events = self.events().await?;
        if events.config.mirror.is_some() {
            return Ok(Admitted::Yes);
        }

        let Applicant { kind, name, store } = applicant.clone();
        let subject = subject_of(kind, &name, &store);
        let own = Registration {
            kind,
            name,
            store,
            stream: identity_of(&events),
            state,
            since: now(),
            reason: None,
        };

        for _ in 0..CONFLICTS_MAX {
            let (revision, stored) = self.read(&subject).await?;
            match own.admission(stored.as_ref(), InjectedFaults::NONE) {
                Admission::Keep => return Ok(Admitted::Yes),
                Admission::Rebuild => return Ok(Admitted::No),
                Admission::Write => {}
            }

            if revision == 0 {
                self.bucket.ensure_exists().await?;
            }
            if self.bucket.write(subject.clone(), &own, Some(revision)).await? {
                return Ok(Admitted::Yes);
            }
        }
        Err(ErasureError::NoResponse)
    }

    /// Stores a registration in place of the one with its revision. Returns `false` if that has changed.
    ///
    /// # Errors
    /// If it may not have been stored.
    pub async fn replace(&self, Member { revision, registration }: &Member) -> Result<bool, ErasureError> {
        let subject = subject_of(registration.kind, &registration.name, &registration.store);
        self.bucket.write(subject, registration, Some(*revision)).await
    }

    /// Retires a member. Returns `false` if its registration has changed.
    ///
    /// # Errors
    /// If that may not have been stored.
    pub async fn retire(&self, member: &Member, reason: &str) -> Result<bool, ErasureError> {
        let registration = member.registration.retired(reason, now());
        self.replace(&Member { revision: member.revision, registration }).await
    }

    /// Ends the registration of a consumer that its store no longer needs.
    ///
    /// # Errors
    /// If it may still be there.
    pub async fn remove(&self, consumer: &str) -> Result<(), ErasureError> {
        let subject = subject_of(Kind::View, consumer, "");
        self.unless_denied(async {
            let (revision, stored) = self.read(&subject).await?;
            if stored.is_some() {
                self.bucket.write(subject.clone(), &Value::Null, Some(revision)).await?;
            }
            Ok(())
        })
        .await
    }

    /// All members of the present stream of events, and the runners from before its restore.
    ///
    /// # Errors
    /// If the broker refuses a request or does not respond.
    pub async fn list(&self) -> Result<Vec<Member>, ErasureError> {
        self.unless_denied(self.try_to_list()).await
    }

    async fn try_to_list(&self) -> Result<Vec<Member>, ErasureError> {
        let bucket = match stream_info(&self.bucket.broker, STREAM, &Value::Null).await {
            Err(ErasureError::Refused { error, .. }) if error.err_code == err_code::STREAM_NOT_FOUND => {
                return Ok(Vec::new());
            }
            info => info?,
        };
        let stream = identity_of(&self.events().await?);

        let mut cache = self.cache.lock().await;
        if cache.created != bucket.created {
            *cache = Cache { created: bucket.created, ..Cache::default() };
        }
        self.read_up_to(bucket.state.last_seq, &mut cache).await?;

        // A restore builds the views again, but the stores of the runners come from the same backup.
        let is_current = |member: &Registration| member.stream == stream || member.kind == Kind::Runner;
        Ok(cache.by_subject.values().filter(|member| is_current(&member.registration)).cloned().collect())
    }

    async fn read_up_to(&self, last_revision: u64, cache: &mut Cache) -> Result<(), ErasureError> {
        let filter = filter();
        while cache.last_revision < last_revision {
            let next = MessageSelector::NextOn(&filter, cache.last_revision + 1);
            let Some(message) = self.bucket.message(next).await? else {
                cache.last_revision = last_revision;
                break;
            };

            match decode(&message)? {
                Some(member) => cache.by_subject.insert(message.subject, member),
                None => cache.by_subject.remove(&message.subject),
            };
            cache.last_revision = message.seq;
        }
        Ok(())
    }

    /// The processes, and the members whose consumers of the events do not exist.
    ///
    /// # Errors
    /// If the broker refuses a request or does not respond.
    pub async fn without_consumer(&self) -> Result<Vec<Member>, ErasureError> {
        Ok(self.readers().await?.without_consumer)
    }

    /// The members that may still read, although their consumers are not among these. List the consumers first.
    ///
    /// # Errors
    /// If the broker refuses a request or does not respond.
    pub async fn missing_from(&self, existing: &[ConsumerInfo]) -> Result<Vec<Registration>, ErasureError> {
        let existing = BTreeSet::from_iter(existing.iter().map(|consumer| &consumer.name));
        let members = match self.list().await {
            // Such a user cannot register either.
            Err(ErasureError::Denied) => Vec::new(),
            members => members?,
        };
        let members = members.into_iter().map(|member| member.registration);

        let is_awaited = |member: &Registration| member.verdict(InjectedFaults::NONE) == Verdict::Wait;
        Ok(members.filter(|member| is_awaited(member) && !existing.contains(&member.name)).collect())
    }

    pub(super) async fn readers(&self) -> Result<Readers, ErasureError> {
        // The members come second: a store that has just deleted its consumer has registered by then.
        let consumers = list_consumers(&self.bucket.broker, EVENTS).await?;
        let mut members = self.try_to_list().await?;

        let listed = consumers.items.iter().map(|consumer| &consumer.name);
        let existing = BTreeSet::from_iter(listed.chain(&consumers.missing));
        members.retain(|member| {
            let name = &member.registration.name;
            !existing.contains(name) && !ConsumerRole::EffectCommands.is_of(name)
        });
        Ok(Readers { without_consumer: members, consumers })
    }

    /// Ends all registrations, because their nodes have read another stream.
    pub(crate) async fn remove_all(&self) -> Result<(), ErasureError> {
        super::purge(&self.bucket.broker, STREAM, &filter(), None).await.map(drop)
    }

    /// The revision of a key, or 0, and its value.
    async fn read(&self, subject: &str) -> Result<(u64, Option<Registration>), ErasureError> {
        let Some(message) = self.bucket.message(MessageSelector::LastOn(subject)).await? else {
            return Ok((0, None));
        };
        Ok((message.seq, decode(&message)?.map(|member| member.registration)))
    }

    async fn events(&self) -> Result<StreamInfo, ErasureError> {
        let broker = &self.bucket.broker;
        stream_info(broker, broker.stream(EVENTS), &Value::Null).await
    }

    /// The server does not respond to a request that it does not permit. It only sends an error to the connection.
    async fn unless_denied<T>(
        &self,
        request: impl Future<Output = Result<T, ErasureError>>,
    ) -> Result<T, ErasureError> {
        let denial = self.bucket.broker.connection().denial_of(super::BUCKET);
        tokio::select! {
            biased;
            result = request => result,
            () = denial => Err(ErasureError::Denied),
        }
    }
}

impl Readers {
    /// The names of the consumers for which the deletion of the events up to this sequence waits.
    pub(super) fn awaited(&self, seq: u64) -> impl Iterator<Item = &String> {
        let missing = self.with_verdict(Verdict::Wait).map(|member| &member.registration.name);
        self.consumers.behind(seq).chain(missing)
    }

    pub(super) fn with_verdict(&self, verdict: Verdict) -> impl Iterator<Item = &Member> {
        let has_verdict =
            move |member: &&Member| member.registration.verdict(InjectedFaults::NONE) == verdict;
        self.without_consumer.iter().filter(has_verdict)
    }
}
