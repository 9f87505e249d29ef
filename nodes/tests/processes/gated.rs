//! Tests that anyone can run on a NATS server of their own:
//!
//! ```sh
//! RUNNER_TEST_NATS_URL=nats://host:4222 cargo test --workspace --test processes -- --ignored gated::runner
//! PROJECTION_TEST_NATS_URL=nats://host:4222 cargo test --workspace --test processes -- --ignored gated::projection
//! ```
//!
//! They refuse an account that has streams of the platform, and delete those that they have created. Without its variable, a
//! test starts a server itself.

use crate::world::World;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::archive;
use futures_util::FutureExt;
use std::panic::{AssertUnwindSafe, resume_unwind};
use tokio::sync::Mutex;

/// Both variables may name the same account, which has room for one installation.
static ACCOUNT: Mutex<()> = Mutex::const_new(());

async fn on_server_in(variable: &str, test: impl AsyncFnOnce(World)) {
    let _account = ACCOUNT.lock().await;
    let own = World::with_broker().await;
    let mut world = World::without_broker();
    world.use_broker(&std::env::var(variable).unwrap_or_else(|_| own.broker_url()));

    let broker = world.broker().await;
    let streams = PlatformStream::ALL.map(|stream| broker.stream(stream));
    for stream in streams {
        let found = archive::describe(&broker, stream).await.expect("JetStream responds");
        assert!(
            found.is_none(),
            "{variable} names an account that has the stream {stream}: use an empty one"
        );
    }

    let outcome = AssertUnwindSafe(test(world)).catch_unwind().await;
    for stream in streams {
        if archive::describe(&broker, stream).await.expect("JetStream responds").is_some() {
            archive::delete(&broker, stream).await.expect("the stream is deleted");
        }
    }
    outcome.unwrap_or_else(|panic| resume_unwind(panic));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an empty account in RUNNER_TEST_NATS_URL"]
async fn runner_restarts_under_load_lose_and_repeat_nothing() {
    on_server_in("RUNNER_TEST_NATS_URL", crate::rolling::a_rolling_restart_under_load_loses_nothing).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an empty account in PROJECTION_TEST_NATS_URL"]
async fn projection_replicas_serve_queries_while_they_are_killed() {
    on_server_in(
        "PROJECTION_TEST_NATS_URL",
        crate::views::queries_go_on_while_versions_change_and_replicas_are_killed,
    )
    .await;
}
