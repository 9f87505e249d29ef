//! The stream of a partition's journal: creates and checks it, performs the requests of its owner and its followers, and
//! carries their presence.

mod probes;

pub use probes::Probes;

use crate::client::{ApiResponse, JetStreamClient, MessageSelector};
use async_nats::{StatusCode, Subscriber};
use bytes::Bytes;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::journal::members::Member;
use cloudlysis_core::journal::presence::Presence;
use cloudlysis_core::journal::request::{
    READ_BYTES_MAX, READ_MESSAGES_MAX, Request, Response, Stored, TIMEOUT_MS,
};
use cloudlysis_core::journal::stream::{JournalName, Part, SUBJECTS};
use cloudlysis_core::partitions::{self, Layout, Origin, Partition};
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::wire::headers::{Headers, NATS_EXPECTED_LAST_SEQUENCE};
use cloudlysis_core::wire::jetstream::{ApiError, StreamInfo, err_code};
use cloudlysis_core::wire::response::{PublishRefused, publish_outcome};
use cloudlysis_core::wire::stream::{INCARNATION_METADATA, Mismatch, TENANTS_METADATA, validate};
use cloudlysis_core::{InjectedFaults, Outcome};
use futures_util::{Stream, StreamExt};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use thiserror::Error;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS);
/// The status of the message that ends the response to a direct get.
const END_OF_BATCH: u16 = 204;

#[derive(Debug, Error)]
pub enum JournalError {
    #[error(
        "the broker gives no response for the journals of the runners: they may have no leader at the moment; if that lasts \
         although `doctor` finds the streams, check that this user may use the streams PARTITION_…"
    )]
    NoResponse,
    #[error("journal {0} does not exist")]
    Missing(JournalName),
    #[error(
        "the broker refused a request for a journal: {} ({}); a stream reserves its maximum size, so the broker may need more \
         disk space, or the runner a smaller `journal_gib`",
        .0.description, .0.err_code
    )]
    Refused(ApiError),
    #[error("{0}")]
    Mismatch(Box<Mismatch>),
}

#[derive(Clone, Debug)]
pub struct Journal {
    broker: JetStreamClient,
    name: JournalName,
}

/// The id of a journal. A stream that is created again has another one.
#[must_use]
pub fn id_of(info: &StreamInfo) -> &str {
    info.config.metadata.get(INCARNATION_METADATA).unwrap_or(&info.created)
}

#[must_use]
pub fn partition_of(info: &StreamInfo) -> Partition {
    Partition {
        journal: id_of(info).to_owned(),
        origin: Origin::of(&info.config.metadata),
        is_purged: info.state.first_seq > 1,
    }
}

/// The partitions of each kind of runner that has journals.
///
/// # Errors
/// If the broker does not list or describe them.
pub async fn layouts(broker: &JetStreamClient) -> Result<BTreeMap<Part, Layout>, JournalError> {
    let mut layouts = BTreeMap::<Part, Layout>::new();
    for name in names(broker).await? {
        if let Some(info) = Journal::new(broker.clone(), name).describe().await? {
            layouts.entry(name.part).or_default().0.insert(name.partition, partition_of(&info));
        }
    }
    Ok(layouts)
}

/// Removes the ids of erased tenants from the metadata of the journals. Returns a journal that must keep one, because its split
/// is unfinished.
///
/// # Errors
/// If the broker refuses or does not respond.
pub async fn forget_tenants(
    broker: &JetStreamClient,
    erased: &Erased,
) -> Result<Option<JournalName>, JournalError> {
    let mut naming = Vec::new();
    for (part, layout) in layouts(broker).await? {
        for (partition, described) in layout.0 {
            let name = JournalName { partition, part };
            let tenants = described.origin.tenants.without(erased);
            if tenants == described.origin.tenants {
                continue;
            }
            if described.splits_from().is_some() {
                return Ok(Some(name));
            }
            naming.push((name, tenants));
        }
    }

    // Ranges come first, so that each tenant is in a partition at any moment.
    naming.sort_by_key(|(_, tenants)| tenants.hashes() == 0);
    for (name, tenants) in naming {
        Journal::new(broker.clone(), name).set_tenants(&tenants).await?;
    }
    Ok(None)
}

/// The names of all journals, in order.
///
/// # Errors
/// If the broker does not list them.
pub async fn names(broker: &JetStreamClient) -> Result<Vec<JournalName>, JournalError> {
    #[derive(Deserialize)]
    struct Page {
        total: usize,
        streams: Option<Vec<String>>,
    }

    let mut names = Vec::new();
    loop {
        let request = json!({ "subject": SUBJECTS, "offset": names.len() });
        let page: Page = responded(broker.api("STREAM.NAMES", &request).await)?;
        let streams = page.streams.unwrap_or_default();
        let is_last = streams.is_empty() || names.len() + streams.len() >= page.total;
        names.extend(streams);

        if is_last {
            let mut names = Vec::from_iter(names.iter().filter_map(|name| JournalName::parse(name)));
            names.sort();
            return Ok(names);
        }
    }
}

fn responded<T>(response: ApiResponse<T>) -> Result<T, JournalError> {
    match response {
        ApiResponse::Ok(response) => Ok(response),
        ApiResponse::Error(error) => Err(JournalError::Refused(error)),
        ApiResponse::NoResponse => Err(JournalError::NoResponse),
    }
}

impl Journal {
    #[must_use]
    pub const fn new(broker: JetStreamClient, name: JournalName) -> Self {
        Self { broker, name }
    }

    #[must_use]
    pub const fn name(&self) -> JournalName {
        self.name
    }

    #[must_use]
    pub const fn broker(&self) -> &JetStreamClient {
        &self.broker
    }

    /// The journal that the same runners have for another partition.
    #[must_use]
    pub fn of_partition(&self, partition: u32) -> Self {
        Self::new(self.broker.clone(), JournalName { partition, ..self.name })
    }

    /// Sends a request for this stream to the API, such as `INFO`.
    ///
    /// # Errors
    /// If the stream is missing, or the broker refuses or does not respond.
    pub async fn call<T: DeserializeOwned>(&self, verb: &str, body: &Value) -> Result<T, JournalError> {
        match self.broker.api(&format!("STREAM.{verb}.{}", self.name), body).await {
            ApiResponse::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => {
                Err(JournalError::Missing(self.name))
            }
            response @ (ApiResponse::Ok(_) | ApiResponse::Error(_) | ApiResponse::NoResponse) => {
                responded(response)
            }
        }
    }

    /// `None` if it does not exist.
    ///
    /// # Errors
    /// If the broker refuses or does not respond.
    pub async fn describe(&self) -> Result<Option<StreamInfo>, JournalError> {
        match self.call("INFO", &Value::Null).await {
            Err(JournalError::Missing(_)) => Ok(None),
            result => result.map(Some),
        }
    }

    /// # Errors
    /// For the first setting with which the stream could lose messages, or followers could not read it.
    pub fn check(&self, info: &StreamInfo) -> Result<(), JournalError> {
        let mut mismatches = validate(&self.name.policy(0, 1), &info.config).err().unwrap_or_default();
        if !info.config.allow_direct {
            mismatches.push(Mismatch {
                stream: self.name.to_string(),
                field: "allow_direct",
                actual: "false".to_owned(),
                required: "true".to_owned(),
                why: "standbys could not read it",
            });
        }
        mismatches
            .into_iter()
            .next()
            .map_or(Ok(()), |mismatch| Err(JournalError::Mismatch(Box::new(mismatch))))
    }

    /// Creates it. Returns `false` if it exists.
    ///
    /// # Errors
    /// If the broker refuses or does not respond.
    pub async fn create(&self, bytes_max: u64, replicas: u8, origin: &Origin) -> Result<bool, JournalError> {
        let mut config = self.name.policy(bytes_max, replicas);
        config.metadata.insert(INCARNATION_METADATA.into(), uuid::Uuid::now_v7().to_string());
        config.metadata.extend(origin.metadata());

        match self.call::<Value>("CREATE", &json!(config)).await {
            Ok(_) => tracing::info!(stream = %self.name, "stream created"),
            Err(JournalError::Refused(error)) if error.err_code == err_code::STREAM_NAME_EXISTS => {
                return Ok(false);
            }
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Creates the journal of a child, by default as large as this one. Returns `false` if its number is taken.
    ///
    /// # Errors
    /// If the broker refuses or does not respond.
    pub async fn request_split(
        &self,
        request: &partitions::Request,
        bytes_max: Option<u64>,
    ) -> Result<bool, JournalError> {
        let config = self.describe().await?.ok_or(JournalError::Missing(self.name))?.config;
        let bytes_max = bytes_max.unwrap_or(u64::try_from(config.max_bytes).unwrap_or(u64::MAX));
        self.of_partition(request.child).create(bytes_max, config.num_replicas, &request.origin()).await
    }

    /// The configuration stays JSON, so that it keeps the settings that only the server knows.
    async fn set_tenants(&self, tenants: &Tenants) -> Result<(), JournalError> {
        let mut info: Value = self.call("INFO", &Value::Null).await?;
        info["config"]["metadata"][TENANTS_METADATA] = tenants.encode().into();
        self.call::<Value>("UPDATE", &info["config"]).await.map(drop)
    }

    /// Deletes it, if it exists.
    ///
    /// # Errors
    /// If the broker refuses or does not respond.
    pub async fn delete(&self) -> Result<(), JournalError> {
        match self.call::<Value>("DELETE", &Value::Null).await {
            Ok(_) | Err(JournalError::Missing(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Performs a request of an owner or a follower.
    pub async fn send(&self, request: Request) -> Response {
        let response = match request {
            Request::Append { after, message } => timeout(TIMEOUT, self.append(after, message)).await,
            Request::Get { from } => timeout(TIMEOUT, self.get(from)).await,
            Request::Read { from } => Ok(self.read(from).await),
            Request::Purge { before } => timeout(TIMEOUT, self.purge(before)).await,
        };
        response.unwrap_or(Response::Unknown)
    }

    async fn append(&self, after: u64, message: Bytes) -> Response {
        // With a message id, a cluster would tell the loser of a race that its message is a duplicate.
        let mut headers = Headers::default();
        headers.append(NATS_EXPECTED_LAST_SEQUENCE, &after.to_string());

        match publish_outcome(
            self.broker.publish(self.name.subject(), &headers, message).await,
            InjectedFaults::NONE,
        ) {
            Outcome::Done(published) if published.seq == after + 1 => Response::Done,
            Outcome::Refused(PublishRefused::Conflict) => Response::Conflict,
            Outcome::Refused(PublishRefused::Full) => Response::Full,
            Outcome::Done(_)
            | Outcome::Refused(PublishRefused::TooLarge | PublishRefused::Misconfigured { .. })
            | Outcome::Unknown => Response::Unknown,
        }
    }

    async fn get(&self, from: u64) -> Response {
        let subject = self.name.subject();
        match self.broker.message(&self.name.to_string(), MessageSelector::NextOn(&subject, from)).await {
            ApiResponse::Ok(found) => Response::Messages(Vec::from_iter(
                found.map(|found| Stored { seq: found.seq, bytes: found.payload }),
            )),
            ApiResponse::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => Response::NoStream,
            ApiResponse::Error(_) | ApiResponse::NoResponse => Response::Unknown,
        }
    }

    /// A direct get of many messages. If its response breaks off, the messages so far are returned.
    async fn read(&self, from: u64) -> Response {
        let connection = self.broker.connection();
        if !connection.is_connected() {
            return Response::Unknown;
        }

        let inbox = connection.client().new_inbox();
        let request = json!({
            "seq": from,
            "next_by_subj": self.name.subject(),
            "batch": READ_MESSAGES_MAX,
            "max_bytes": READ_BYTES_MAX,
        });
        let send = async {
            let replies = connection.client().subscribe(inbox.clone()).await;
            let subject = self.broker.names().api(&format!("DIRECT.GET.{}", self.name));
            self.broker.send_with_reply(subject, inbox, request.to_string().into()).await;
            replies
        };
        let Ok(Ok(replies)) = timeout(TIMEOUT, send).await else { return Response::Unknown };
        read_batch(replies).await
    }

    async fn purge(&self, before: u64) -> Response {
        let result = self.call::<Value>("PURGE", &json!({ "seq": before })).await;
        result.map_or(Response::Unknown, |_| Response::Done)
    }

    /// Tells the other replicas that this one is present. Without a connection the message is lost.
    pub async fn announce(&self, presence: &Presence) {
        self.broker.send(self.name.presence_subject(), json!(presence).to_string().into()).await;
    }

    /// What all replicas say about themselves from now on. `None` if the connection is closed.
    pub async fn listen(&self) -> Option<impl Stream<Item = Presence> + Send + use<>> {
        self.broker.listen(self.name.presence_subject()).await
    }

    /// Like [`announce`](Self::announce), for the runners of all partitions.
    pub async fn announce_member(&self, member: &Member) {
        self.broker.send(self.name.part.members_subject(), json!(member).to_string().into()).await;
    }

    pub async fn listen_to_members(&self) -> Option<impl Stream<Item = Member> + Send + use<>> {
        self.broker.listen(self.name.part.members_subject()).await
    }
}

async fn read_batch(mut replies: Subscriber) -> Response {
    let mut messages = Vec::new();
    while let Ok(Some(reply)) = timeout(TIMEOUT, replies.next()).await {
        if reply
            .status
            .is_some_and(|status| status == StatusCode::NOT_FOUND || status.as_u16() == END_OF_BATCH)
        {
            return Response::Messages(messages);
        }

        let seq = reply.headers.as_ref().and_then(|headers| headers.get_last("Nats-Sequence"));
        let Some(seq @ 1..) = seq.and_then(|seq| seq.as_str().parse().ok()) else { break };
        messages.push(Stored { seq, bytes: reply.payload });
    }

    if messages.is_empty() { Response::Unknown } else { Response::Messages(messages) }
}
