//! Registers a consumer before it is replaced, so that no erasure or backup takes it for no reader.

use crate::client::JetStreamClient;
use crate::erasure::ErasureError;
use crate::erasure::members::{Admitted, Applicant, Members};
use crate::task;
use cloudlysis_core::Outcome;
use cloudlysis_core::consumer::{PositionRefused, Positioned};
use cloudlysis_core::members::{Kind, State};
use cloudlysis_core::wire::jetstream::ConsumerConfig;
use cloudlysis_core::wire::stream::{ConsumerRole, OWNER_METADATA};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A takeover waits only this long for the bucket, which may have lost its leader together with the owner.
const RUNNER_WAITS: Duration = Duration::from_millis(500);
/// After that, a runner goes on registering in the background.
const RETRIES_MAX: usize = 60;
const RETRY_AFTER: Duration = Duration::from_secs(1);

type Creation = Outcome<Positioned, PositionRefused>;

pub(super) fn applicant(config: &ConsumerConfig) -> Option<Applicant> {
    let name = config.durable_name.clone()?;
    let kind = match (ConsumerRole::Projection.is_of(&name), config.inactive_threshold_ns) {
        (false, _) => Kind::Runner,
        (true, 0) => Kind::View,
        (true, _) => Kind::Replica,
    };
    Some(Applicant { kind, name, store: config.metadata.get(OWNER_METADATA)?.clone() })
}

/// Positions a consumer with `creation`. Returns `None` if it is that of a view that was retired.
pub(super) async fn as_member(
    broker: &JetStreamClient,
    applicant: Option<Applicant>,
    creation: impl Future<Output = Creation>,
) -> Option<Creation> {
    let members = Members::new(broker.clone());
    match applicant {
        None => Some(creation.await),
        Some(runner) if runner.kind == Kind::Runner => {
            // The registration of a runner does not end by itself, so it is usually there already.
            drop(timeout(RUNNER_WAITS, task::spawn(register_runner(members, runner))).await);
            Some(creation.await)
        }
        Some(view) => as_view(&members, &view, creation).await.unwrap_or_else(|error| Some(of_error(&error))),
    }
}

async fn register_runner(members: Members, runner: Applicant) {
    for _ in 0..RETRIES_MAX {
        if members.register(&runner, State::Active).await.is_ok() {
            return;
        }
        sleep(RETRY_AFTER).await;
    }
}

async fn as_view(
    members: &Members,
    view: &Applicant,
    creation: impl Future<Output = Creation>,
) -> Result<Option<Creation>, ErasureError> {
    if members.register(view, State::Active).await? == Admitted::No {
        return Ok(None);
    }

    // The node may be frozen in between, for long enough to be retired.
    let outcome = creation.await;
    if matches!(outcome, Outcome::Done(_)) && members.register(view, State::Active).await? == Admitted::No {
        return Ok(None);
    }
    Ok(Some(outcome))
}

fn of_error(error: &ErasureError) -> Creation {
    if matches!(error, ErasureError::NoResponse) {
        return Outcome::Unknown;
    }

    tracing::warn!(%error, "a consumer cannot be registered; will retry");
    Outcome::Refused(PositionRefused { detail: error.to_string() })
}
