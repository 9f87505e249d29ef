//! `cloudlysis member`: lists the members, and retires those that are gone.

use super::output::{Table, cell};
use super::{VerbError, installation, print};
use crate::cli::{self, PlacementBroker};
use cloudlysis_core::members::{Kind, Member, Registration, State};
use cloudlysis_core::operator::Reason;
use cloudlysis_core::wire::jetstream::ConsumerInfo;
use cloudlysis_core::wire::stream::{ConsumerName, OWNER_METADATA, PlatformStream};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::erasure::members::Members;
use cloudlysis_io_nats::erasure::{consumers, delete_consumer};
use serde_json::json;

pub(super) async fn run(verb: cli::Member) -> Result<(), VerbError> {
    match verb {
        cli::Member::Ls { at, all } => list(&at, all).await,
        cli::Member::Retire { at, name, reason } => retire(&at, &name, &Reason::parse(&reason)?).await,
    }
}

async fn list(at: &PlacementBroker, has_retired: bool) -> Result<(), VerbError> {
    let broker = installation::connect(&at.broker, &at.access).await?;
    let members = Members::new(broker).list().await?;

    let mut all = Vec::from_iter(members.into_iter().map(|member| member.registration));
    all.retain(|member| has_retired || member.state != State::Retired);
    all.sort_by(|one, other| (one.kind, &one.name).cmp(&(other.kind, &other.name)));

    let mut table =
        Table::new(format!("{:<8} {:<8} {:<24}  {:<36}  NAME", "KIND", "STATE", "SINCE", "STORE"));
    for Registration { kind, name, store, state, since, reason, .. } in all {
        let since = since.rfc3339();
        if at.json {
            let line = json!({ "kind": kind, "name": name, "store": store, "state": state, "since": since, "reason": reason });
            print(&line.to_string());
        } else {
            let reason = reason.map(|reason| format!(" ({})", cell(&reason))).unwrap_or_default();
            table.row(&format!("{kind:<8} {state:<8} {since:<24}  {store:<36}  {}{reason}", cell(&name)));
        }
    }
    Ok(())
}

async fn retire(at: &PlacementBroker, name: &str, reason: &Reason) -> Result<(), VerbError> {
    let broker = installation::connect(&at.broker, &at.access).await?;
    let members = Members::new(broker.clone());

    let mut named = members.list().await?;
    named.retain(|member| member.registration.name == name || member.registration.store == name);
    if named.is_empty() {
        return Err(VerbError::UnknownMember(name.to_owned()));
    }

    if let Some(member) = named.iter().find(|member| may_have_lease(&member.registration)) {
        return Err(VerbError::Conflict(format!(
            "{} may only be frozen or cut off, and still serve: wait until `cloudlysis member ls` shows it as absent",
            member.registration.name
        )));
    }

    let existing = consumers_of(&broker, &named).await?;
    if let Some((_, used)) = existing.iter().find(|(_, consumer)| consumer.num_waiting > 0) {
        return Err(VerbError::Conflict(format!("a node still reads {}: stop it first", used.name)));
    }

    for member in &named {
        let has_changed = retire_one(&members, member, reason).await?;

        // The consumers go second. A node that misses one then finds its retirement.
        for (stream, consumer) in existing.iter().filter(|(_, consumer)| has(&member.registration, consumer))
        {
            delete_consumer(&broker, *stream, &consumer.name).await?;
        }

        let Registration { kind, name, .. } = &member.registration;
        print(&if at.json {
            json!({ "kind": kind, "name": name, "changed": has_changed }).to_string()
        } else {
            format!("{} {} retired", cell(name), if has_changed { "is" } else { "was already" })
        });
    }
    Ok(())
}

/// The consumers of these members, with their streams.
async fn consumers_of(
    broker: &JetStreamClient,
    members: &[Member],
) -> Result<Vec<(PlatformStream, ConsumerInfo)>, VerbError> {
    let mut found = Vec::new();
    for stream in PlatformStream::ALL {
        let mut existing = consumers(broker, stream).await?;
        existing.retain(|consumer| members.iter().any(|member| has(&member.registration, consumer)));
        found.extend(existing.into_iter().map(|consumer| (stream, consumer)));
    }
    Ok(found)
}

/// A runner is registered with one of its consumers, and has up to three.
fn has(member: &Registration, consumer: &ConsumerInfo) -> bool {
    let is_of_store = consumer.config.metadata.get(OWNER_METADATA) == Some(&member.store);
    let is_of_partition = ConsumerName::node_of(&consumer.name) == ConsumerName::node_of(&member.name);
    consumer.name == member.name || (member.kind == Kind::Runner && is_of_store && is_of_partition)
}

/// Whether it has not timed out yet. An operator cannot tell a frozen process from a dead one.
fn may_have_lease(member: &Registration) -> bool {
    matches!(member.kind, Kind::Process | Kind::Replica) && member.state == State::Active
}

/// Returns whether it was not retired before.
async fn retire_one(members: &Members, member: &Member, reason: &Reason) -> Result<bool, VerbError> {
    if member.registration.state == State::Retired {
        return Ok(false);
    }
    if !members.retire(member, reason.as_str()).await? {
        let name = &member.registration.name;
        return Err(VerbError::Conflict(format!("{name} has just changed: see `cloudlysis member ls`")));
    }
    Ok(true)
}
