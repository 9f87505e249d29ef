//! Reads single messages from the streams of the platform.

use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient, MessageSelector, StoredMessage};
use cloudlysis_process::admin_error::{AdminError, Kind};

/// Reads a message, if there is one.
pub(super) async fn message(
    broker: &JetStreamClient,
    stream: PlatformStream,
    which: MessageSelector<'_>,
) -> Result<Option<StoredMessage>, AdminError> {
    match broker.message(broker.stream(stream), which).await {
        ApiResponse::Ok(stored) => Ok(stored),
        ApiResponse::Error(error) => {
            Err(AdminError::new(Kind::BrokerRefused, "broker_refused", error.description))
        }
        ApiResponse::NoResponse => {
            let detail = "the broker did not respond; retry the request";
            Err(AdminError::new(Kind::Unavailable, "broker_away", detail))
        }
    }
}
