//! The messages of a tenant in streams: counting them, purging them, and finding consumers and copies of these streams.

use super::members::Members;
use super::{ErasureError, Report, extent, refused, result_of};
use crate::client::{ApiResponse, JetStreamClient, MessageSelector};
use cloudlysis_core::erasure::losses::Extent;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::jetstream::{ConsumerInfo, StreamInfo, err_code};
use cloudlysis_core::wire::stream::{
    ConsumerName, ConsumerRole, OWNER_METADATA, PlatformStream, TENANTS_METADATA,
};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// A node can replace its consumer at a binding: it deletes it, and has usually created it again after this time.
pub(super) const REPLACED_WITHIN: Duration = Duration::from_millis(500);

/// The filter for all subjects of a tenant. It matches no other tenant, because the token stands between two dots.
pub(super) fn every_message(tenant: &TenantId) -> String {
    format!("tenant.{}.>", tenant.token())
}

/// The messages of a tenant in a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TenantMessages {
    pub messages: u64,
    /// Number of subjects.
    pub subjects: u64,
    /// Whether no message arrived during the count.
    pub is_exact: bool,
    /// The extent of the stream when the count began.
    pub extent: Extent,
}

/// Counts the messages of a tenant.
///
/// # Errors
/// If the broker does not answer.
pub async fn messages_of(
    broker: &JetStreamClient,
    stream: PlatformStream,
    tenant: &TenantId,
) -> Result<TenantMessages, ErasureError> {
    let filter = every_message(tenant);
    let mut count = None;
    let mut offset = 0;
    loop {
        let page = json!({ "subjects_filter": filter, "offset": offset });
        let info = stream_info(broker, broker.stream(stream), &page).await?;

        // The extent is that of the first page.
        let total = count.get_or_insert(TenantMessages {
            messages: 0,
            subjects: 0,
            is_exact: true,
            extent: extent(&info),
        });
        if info.state.subjects.is_empty() {
            break;
        }
        offset += info.state.subjects.len();
        total.subjects += info.state.subjects.len() as u64;
        total.messages += info.state.subjects.values().sum::<u64>();
    }

    let mut count = count.ok_or(ErasureError::NoResponse)?;

    // If the tenant's last message is beyond that extent, it arrived during the count.
    if count.messages > 0 {
        let response = broker.message(broker.stream(stream), MessageSelector::LastOn(&filter)).await;
        let last = result_of("to read a message", response)?;
        count.is_exact = last.is_some_and(|last| last.seq <= count.extent.last_seq);
    }
    Ok(count)
}

/// The kind and the partition of every node that reads a stream, by the ids of their data directories.
///
/// # Errors
/// If the broker does not answer.
pub async fn readers(
    broker: &JetStreamClient,
    members: &Members,
) -> Result<BTreeMap<String, Report>, ErasureError> {
    let mut readers = BTreeMap::new();
    let mut existing = Vec::new();
    for stream in PlatformStream::ALL {
        let consumers = list_consumers(broker, stream).await?;
        readers.extend(readers_in(&consumers));
        existing.extend(consumers.items);
    }

    let mut missing = members.missing_from(&existing).await?;
    missing.retain(|member| !readers.contains_key(&member.store));
    readers.extend(missing.iter().map(|member| reader(&member.store, &member.name)));
    Ok(readers)
}

/// The owner of a silent consumer is unknown. So it is listed under its own name, for which no report can arrive.
fn readers_in(consumers: &Listed<ConsumerInfo>) -> impl Iterator<Item = (String, Report)> {
    let owned =
        consumers.items.iter().filter_map(|own| Some((own.config.metadata.get(OWNER_METADATA)?, &own.name)));
    let silent = consumers.silent().map(|name| (name, name));

    owned.chain(silent).map(|(data, name)| reader(data, name))
}

/// The empty report of the node with this data directory and this consumer.
fn reader(data: &str, consumer: &str) -> (String, Report) {
    let node = if ConsumerRole::Projection.is_of(consumer) { "projection" } else { "runner" };
    let partition = ConsumerName::node_of(consumer).map(|(partition, _)| partition);
    (data.to_owned(), Report { node: node.to_owned(), partition, removed: None, counted: None })
}

/// Deletes the consumers whose metadata still contains the tenant, if their nodes have already erased it. Such a node either
/// reads nothing any more, or creates its consumer again. `has_erased` is called with the id of a node's data directory.
///
/// # Errors
/// If the broker refuses the request or does not answer.
pub async fn forget_consumers(
    broker: &JetStreamClient,
    tenant: &TenantId,
    has_erased: impl Fn(&str) -> bool,
) -> Result<(), ErasureError> {
    let token = tenant.token();
    for stream in PlatformStream::ALL {
        for ConsumerInfo { name, config, .. } in consumers(broker, stream).await? {
            let metadata = |key: &str| config.metadata.get(key).map(String::as_str).unwrap_or_default();
            // A range of hashes names the tenants that it does not have. Its runner replaces that consumer.
            let tenants = metadata(TENANTS_METADATA);
            let names_tenant =
                !tenants.starts_with('#') && tenants.split_whitespace().any(|listed| listed == token);
            if !names_tenant || !has_erased(metadata(OWNER_METADATA)) {
                continue;
            }

            Members::new(broker.clone()).remove(&name).await?;
            delete_consumer(broker, stream, &name).await?;
        }
    }
    Ok(())
}

/// Deletes one of our consumers, if it exists.
///
/// # Errors
/// If the broker refuses the request or does not answer.
pub async fn delete_consumer(
    broker: &JetStreamClient,
    stream: PlatformStream,
    name: &str,
) -> Result<(), ErasureError> {
    match broker.api::<Value>(&broker.names().consumer_endpoint("DELETE", stream, name), &Value::Null).await {
        ApiResponse::Error(error) if error.err_code == err_code::CONSUMER_NOT_FOUND => Ok(()),
        ApiResponse::Ok(_) => Ok(()),
        ApiResponse::Error(error) => Err(refused("to delete a consumer", error)),
        ApiResponse::NoResponse => Err(ErasureError::NoResponse),
    }
}

/// The streams of this account that mirror or source a platform stream: a purge does not remove their copies.
///
/// # Errors
/// If the broker does not answer.
pub async fn copies(broker: &JetStreamClient) -> Result<Vec<String>, ErasureError> {
    let streams = all_streams(broker).await?;
    let is_ours = |name: &str| PlatformStream::ALL.iter().any(|stream| broker.stream(*stream) == name);
    let copies = streams.into_iter().map(|info| info.config);
    let copies = copies
        .filter(|config| config.mirror.iter().chain(&config.sources).any(|origin| is_ours(&origin.name)));
    Ok(copies.map(|config| config.name).collect())
}

pub(crate) async fn all_streams(broker: &JetStreamClient) -> Result<Vec<StreamInfo>, ErasureError> {
    Ok(list(broker, "STREAM.LIST", "streams").await?.items)
}

/// All consumers of a stream. Ours are named without their prefix.
///
/// # Errors
/// If the broker refuses or does not answer.
pub async fn consumers(
    broker: &JetStreamClient,
    stream: PlatformStream,
) -> Result<Vec<ConsumerInfo>, ErasureError> {
    Ok(list_consumers(broker, stream).await?.items)
}

pub(super) async fn list_consumers(
    broker: &JetStreamClient,
    stream: PlatformStream,
) -> Result<Listed<ConsumerInfo>, ErasureError> {
    let endpoint = format!("CONSUMER.LIST.{}", broker.stream(stream));
    let mut consumers: Listed<ConsumerInfo> = list(broker, &endpoint, "consumers").await?;

    for name in consumers.items.iter_mut().map(|consumer| &mut consumer.name).chain(&mut consumers.missing) {
        *name = broker.names().without_consumer_prefix(name);
    }
    Ok(consumers)
}

pub(super) struct Listed<T> {
    pub(super) items: Vec<T>,
    /// The names of those that exist, but have not responded.
    pub(super) missing: Vec<String>,
}

impl Listed<ConsumerInfo> {
    /// The names of our consumers that still have to read an event up to this sequence, or may have to.
    pub(super) fn behind(&self, seq: u64) -> impl Iterator<Item = &String> {
        let is_behind = move |consumer: &&ConsumerInfo| {
            let has_unread = consumer.num_pending + consumer.num_ack_pending > 0;
            consumer.config.metadata.contains_key(OWNER_METADATA)
                && has_unread
                && consumer.ack_floor.stream_seq < seq
        };
        self.items.iter().filter(is_behind).map(|consumer| &consumer.name).chain(self.silent())
    }

    /// The names of our consumers that have not responded.
    pub(super) fn silent(&self) -> impl Iterator<Item = &String> {
        self.missing.iter().filter(|name| ConsumerRole::ALL.iter().any(|role| role.is_of(name)))
    }
}

impl<T> Listed<T> {
    const fn len(&self) -> usize {
        self.items.len() + self.missing.len()
    }
}

/// The items of all pages of a list. `field` is the field of a response that contains them. A missing stream has none.
async fn list<T: DeserializeOwned>(
    broker: &JetStreamClient,
    endpoint: &str,
    field: &str,
) -> Result<Listed<T>, ErasureError> {
    let mut all = Listed { items: Vec::new(), missing: Vec::new() };
    loop {
        let mut page = match broker.api::<Value>(endpoint, &json!({ "offset": all.len() })).await {
            ApiResponse::Ok(page) => page,
            ApiResponse::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => return Ok(all),
            ApiResponse::Error(error) => return Err(refused("to list streams or consumers", error)),
            ApiResponse::NoResponse => return Err(ErasureError::NoResponse),
        };

        let total = page["total"].as_u64().unwrap_or_default();
        // An empty list may be `null`.
        let items = serde_json::from_value::<Option<Vec<T>>>(page[field].take());
        let items = items.map_err(|error| ErasureError::Unreadable {
            subject: endpoint.to_owned(),
            detail: error.to_string(),
        })?;
        let missing = page["missing"].as_array().into_iter().flatten().filter_map(Value::as_str);

        let before = all.len();
        all.items.extend(items.unwrap_or_default());
        all.missing.extend(missing.map(str::to_owned));
        if all.len() == before || all.len() as u64 >= total {
            return Ok(all);
        }
    }
}

/// Number of replicas of the platform's streams.
///
/// # Errors
/// If the stream does not exist, or the broker does not answer.
pub async fn replicas(broker: &JetStreamClient) -> Result<u8, ErasureError> {
    let info = stream_info(broker, broker.stream(PlatformStream::AggregateEvents), &Value::Null).await?;
    Ok(info.config.num_replicas)
}

/// Describes a stream. `body` has the options of the request, such as a filter for subjects; `null` for none.
pub(super) async fn stream_info(
    broker: &JetStreamClient,
    stream: &str,
    body: &Value,
) -> Result<StreamInfo, ErasureError> {
    match broker.api::<StreamInfo>(&format!("STREAM.INFO.{stream}"), body).await {
        ApiResponse::Ok(info) => Ok(info),
        ApiResponse::Error(error) => Err(refused(&format!("to describe stream {stream}"), error)),
        ApiResponse::NoResponse => Err(ErasureError::NoResponse),
    }
}

/// Deletes the messages below a sequence one by one, because `nats-server` then overwrites each in its files.
/// Returns how many it deleted.
pub(super) async fn overwrite(
    broker: &JetStreamClient,
    stream: &str,
    filter: &str,
    below: u64,
) -> Result<u64, ErasureError> {
    let mut next = 1;
    let mut deleted = 0;
    loop {
        let found = result_of(
            "to read a message",
            broker.message(stream, MessageSelector::NextOn(filter, next)).await,
        )?;
        let Some(message) = found.filter(|message| message.seq < below) else { return Ok(deleted) };

        next = message.seq + 1;
        deleted += u64::from(delete(broker, stream, message.seq).await?);
    }
}

/// Deletes and overwrites one message. Returns `false` if another process has deleted it.
pub(super) async fn delete(broker: &JetStreamClient, stream: &str, seq: u64) -> Result<bool, ErasureError> {
    let response = broker.api::<Value>(&format!("STREAM.MSG.DELETE.{stream}"), &json!({ "seq": seq })).await;
    let Err(error) = result_of("to delete a message", response) else { return Ok(true) };

    let is_gone = matches!(broker.message(stream, MessageSelector::At(seq)).await, ApiResponse::Ok(None));
    if is_gone { Ok(false) } else { Err(error) }
}

/// Removes all messages that match the filter, or only those below a sequence. Returns how many it removed.
///
/// # Errors
/// If the broker refuses the request or does not answer. In the second case some messages may be removed.
pub(crate) async fn purge(
    broker: &JetStreamClient,
    stream: &str,
    filter: &str,
    below: Option<u64>,
) -> Result<u64, ErasureError> {
    #[derive(Deserialize)]
    struct Purged {
        #[serde(default)]
        purged: u64,
    }

    let body = match below {
        Some(seq) => json!({ "filter": filter, "seq": seq }),
        None => json!({ "filter": filter }),
    };
    match broker.api::<Purged>(&format!("STREAM.PURGE.{stream}"), &body).await {
        ApiResponse::Ok(Purged { purged }) => Ok(purged),
        ApiResponse::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => Ok(0),
        ApiResponse::Error(error) => Err(refused(&format!("to purge stream {stream}"), error)),
        ApiResponse::NoResponse => Err(ErasureError::NoResponse),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_whose_consumer_is_silent_is_expected_to_report() {
        let own = ConsumerName::new(ConsumerRole::SagaEvents, None, 3).to_string();
        let consumers = Listed { items: Vec::new(), missing: vec![own, "of-another-program".to_owned()] };

        let partitions = Vec::from_iter(readers_in(&consumers).map(|(_, report)| report.partition));
        assert_eq!(partitions, [Some(3)]);
    }
}
