//! The tests that take half a minute or more. CI selects them by the name of this module.

use crate::world::World;
use crate::{access, backup, cluster, failover, openapi};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: servers are away for half a minute; needs nats-server"]
async fn each_order_is_charged_once_on_a_cluster_that_fails() {
    cluster::each_order_is_charged_once_despite_server_failures(World::on_cluster().await, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: servers are away for half a minute; needs nats-server"]
async fn each_order_is_charged_once_with_the_journal_on_a_cluster_that_fails() {
    cluster::each_order_is_charged_once_despite_server_failures(
        World::on_cluster().await,
        &failover::IN_STREAM,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: ten thousand sagas"]
async fn a_restore_after_ten_thousand_sagas_charges_nobody_twice() {
    backup::a_restore_after_ten_thousand_sagas_charges_nobody_twice(World::with_broker().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: keys are fetched at most every 30 s; needs openssl"]
async fn valid_callers_are_served_while_keys_rotate_and_the_issuer_is_away() {
    access::tokens::valid_callers_are_served_while_keys_rotate_and_the_issuer_is_away().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: installs a generator; needs Python and PyPI"]
async fn a_generated_client_places_an_order() {
    openapi::a_generated_client_places_an_order(World::without_broker()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: each operation waits for three servers; needs nats-server"]
async fn no_operation_on_a_cluster_has_become_more_expensive() {
    crate::costs::compare_with_file(true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: it waits for elections; needs nats-server"]
async fn one_server_leads_everything_again_after_its_loss() {
    crate::serve_all::one_server_leads_everything_again_after_its_loss(World::on_cluster().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: it waits for elections; needs nats-server"]
async fn a_process_leaves_a_server_that_has_lost_its_cluster() {
    crate::three_machines::a_process_leaves_a_server_that_has_lost_its_cluster(World::on_cluster().await)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: it waits for elections; needs nats-server"]
async fn a_replaced_machine_carries_the_next_failure() {
    crate::three_machines::a_replaced_machine_carries_the_next_failure(World::on_cluster().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: it waits for elections; needs nats-server"]
async fn an_election_postpones_a_timer() {
    crate::grace_periods::an_election_postpones_a_timer(World::on_cluster().await).await;
}
