//! Lists the tenants for a runner that has a new schedule with `tenants: all`.

use cloudlysis_core::CollectTree;
use cloudlysis_core::runner::Input;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::placement::messages_by_tenant;
use std::time::Duration;
use tokio::sync::mpsc;

/// The pause after a failure. A list is expensive for the broker.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Ends when the partition has got the list, or has stopped.
pub(super) async fn report_all(broker: JetStreamClient, inputs: mpsc::WeakSender<Input>) {
    while inputs.strong_count() > 0 {
        match messages_by_tenant(&broker).await {
            Ok(messages) => {
                if let Some(inputs) = inputs.upgrade() {
                    // An error means that the partition has stopped.
                    drop(inputs.send(Input::TenantsListed(messages.into_keys().collect_tree())).await);
                }
                return;
            }
            Err(error) => {
                tracing::warn!(%error, "the tenants for schedules cannot be listed; this is tried again")
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
