//! One test with real processes for each main path. These are the process tests of `cargo test --workspace`, so together they
//! must stay short. A new process test belongs in `main.rs`, which shares its modules with this file. A function with
//! `#[test]` in a shared module would run in both programs, so these modules have only plain functions.
//!
//! The listed tests are also in `on_broker.rs`. They run on our own server here, and on the original server there.

#![expect(dead_code, unused_imports, reason = "`main.rs` runs the other tests of these modules")]

// These modules contain their own tests.
mod application_tests;
mod manifests;
mod simulate;
mod webhooks;

mod admin;
mod backup;
mod client_verbs;
mod dead_letters;
mod erased_aggregates;
mod failover;
mod jobs;
mod kill;
mod orders;
mod schedules;
mod secrets;
mod separate_nodes;
mod signals;
mod supplier;
mod timers;
mod token;
mod views;
mod world;

use world::World;

/// Defines a test for each function, which gets this world.
macro_rules! tests {
    ($world:expr => $($module:ident::$test:ident),* $(,)?) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $test() {
            $module::$test($world).await;
        }
    )*};
}

tests!(World::without_broker() =>
    client_verbs::commands_and_queries_work_on_the_command_line,
    jobs::each_job_goes_to_one_of_the_waiting_workers,
    kill::repeated_kills_lose_and_repeat_nothing,
    signals::a_signal_from_a_client_is_applied_once,
);

tests!(World::on_our_server().await =>
    admin::operators_can_control_schedules_over_grpc,
    backup::an_interrupted_restore_stops_nodes_and_can_be_repeated,
    dead_letters::an_unanswered_command_is_a_dead_letter_until_it_is_replayed,
    erased_aggregates::the_deletion_waits_for_a_stopped_view_and_reaches_every_cache,
    jobs::leases_and_progress_survive_the_loss_of_a_runner_with_two_partitions,
    orders::an_order_cancelled_while_its_card_is_charged_is_refunded,
    orders::an_order_is_placed_and_shipped,
    separate_nodes::four_processes_ship_an_order,
    timers::a_timer_survives_a_restart_and_a_signal_is_applied_once,
    token::operators_need_a_token_and_probes_do_not,
    views::a_changed_view_is_rebuilt_and_a_removed_view_is_deleted,
);
