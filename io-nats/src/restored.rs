//! Keeps a runner with an empty store away from streams that were restored from a backup.
//!
//! Normally the consumers of the previous runner stop such a runner. A restored stream has no consumers, so the runner would
//! carry out the effects of the whole history again. Instead, a restore records the last sequence in the stream's metadata.
//!
//! A new partition may start: only restored messages of the runner's own tenants count.
//!
//! Limit: only `cloudlysis restore` records the sequence.

use crate::client::{ApiAnswer, JetStreamClient, MessageSelector};
use crate::streams::{StreamsError, describe};
use cloudlysis_core::manifest::App;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::wire::stream::{PlatformStream, RESTORED_METADATA};

/// Checks that a runner of these tenants may begin with an empty store.
///
/// # Errors
/// [`StreamsError::RunnerNotRestored`] if it would repeat work, or the reason why a stream cannot be read.
pub async fn check_empty_runner(
    broker: &JetStreamClient,
    app: &App,
    tenants: &Tenants,
) -> Result<(), StreamsError> {
    // There is nothing to repeat.
    if app.sagas.is_empty() && app.effects.is_empty() {
        return Ok(());
    }

    let filters: Vec<String> = match tenants {
        Tenants::All => vec!["tenant.>".to_owned()],
        Tenants::Of(tenants) => tenants.iter().map(|tenant| format!("tenant.{}.>", tenant.token())).collect(),
    };
    for stream in PlatformStream::ALL {
        let Some(restored_seq) = restored_seq(broker, stream).await? else { continue };
        for filter in &filters {
            if first_seq(broker, stream, filter).await?.is_some_and(|seq| seq <= restored_seq) {
                return Err(StreamsError::RunnerNotRestored(stream));
            }
        }
    }
    Ok(())
}

/// The last sequence that came from a backup; `None` if the stream was never restored.
async fn restored_seq(broker: &JetStreamClient, stream: PlatformStream) -> Result<Option<u64>, StreamsError> {
    let info = describe(broker, stream).await?.ok_or(StreamsError::Missing(stream))?;

    // If the number cannot be read, every message may be a restored one.
    Ok(info.config.metadata.get(RESTORED_METADATA).map(|seq| seq.parse().unwrap_or(u64::MAX)))
}

async fn first_seq(
    broker: &JetStreamClient,
    stream: PlatformStream,
    filter: &str,
) -> Result<Option<u64>, StreamsError> {
    match broker.message(stream.name(), MessageSelector::NextOn(filter, 1)).await {
        ApiAnswer::Ok(message) => Ok(message.map(|message| message.seq)),
        // The stream was described a moment ago, so an error is temporary too.
        ApiAnswer::Error(_) | ApiAnswer::NoAnswer => Err(StreamsError::NoAnswer(stream)),
    }
}
