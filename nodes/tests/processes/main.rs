//! End-to-end tests: real processes, real brokers, real files and real signals.
//!
//! | module | what it tests |
//! |---|---|
//! | [`orders`] | an order from its command to its parcel, and the answers to the client |
//! | [`kill`] | repeated SIGKILL of the process: nothing is lost and nothing is done twice |
//! | [`crashes`] | SIGKILL at the most dangerous moments, which the test creates on purpose |
//! | [`broker_outage`] | SIGKILL of the broker |
//! | [`cluster`] | a cluster of three NATS servers that fail in several ways |
//! | [`drain`] | SIGTERM, and a drain on request |
//! | [`rolling`] | a rolling restart under load, and SIGKILL after a drain |
//! | [`dead_letters`] | commands without an answer: dead letters are replayed or discarded |
//! | [`blocked_keys`] | a message that cannot be applied blocks only its own key |
//! | [`aggregates`] | aggregates with missing events, or with events that no manifest defines |
//! | [`reload`] | new manifests for a running node |
//! | [`views`] | views that are changed, removed and added again |
//! | [`timers`] | timers and signals of sagas; operators pause, cancel and kill instances |
//! | [`restarts`] | restarts of compensated sagas, and replays of old events |
//! | [`schedules`] | recurring schedules |
//! | [`metrics`] | `/metrics` and its documentation |
//! | [`traces`] | spans for an OpenTelemetry collector |
//! | [`statistics`] | the output of `cloudlysis bench saga` |
//! | [`ambiguous_calls`] | calls that timed out and whose retry was refused: they may have been carried out |
//! | [`manual_action`] | effects that need manual action |
//! | [`nats_effects`] | effects that are not HTTP calls |
//! | [`secrets`] | secrets of effects reach their service and nothing else |
//! | [`manifests`], [`ids`], [`foreign_data`] | bad input: manifests, ids and payloads, streams and data directories |
//! | [`application_tests`] | `cloudlysis test` |
//! | [`simulate`] | `cloudlysis simulate`, also with histories from a running node |
//! | [`preconditions`] | conditional commands and idempotency keys |
//! | [`signals`] | signals of clients at the gateway |
//! | [`client_verbs`] | `command`, `query` and `event` on the command line |
//! | [`clients`] | async-nats on the broker of a running shop |
//! | [`separate_nodes`] | each node as a separate process |
//! | [`partitions`] | tenants in two partitions |
//! | [`tenant_shares`] | tenants that need much of the event stream or of the processor time |
//! | [`erasing`] | erasing a tenant |
//! | [`access`] | the gateway: callers, roles, TLS, limits and the audit log |
//! | [`token`] | the admin token |
//! | [`credentials`] | credentials for the broker, which are never printed |
//! | [`admin`] | operations over gRPC |
//! | [`recovery`] | the procedures of the operating guide after a disk or messages are lost |
//! | [`restored_streams`] | streams that were restored from a backup |
//! | [`backup`] | backups of running nodes, and restores |
//! | [`upgrade`] | a rolling upgrade from the last release, and back |
//! | [`console`] | timelines, states of aggregates, and the list of nodes |
//! | [`doctor`] | `cloudlysis doctor` and `cloudlysis health` |
//! | [`openapi`] | a client that is generated from `/v1/openapi.json` |
//! | [`documentation`] | the tutorial, the README and the API page, executed as written |
//! | [`workload`], [`audit`] | random orders, and the checks of the final state |
//! | [`world`] | starts and controls the processes |
//!
//! Each test that needs a broker runs on two brokers at the same time: the original `nats-server` and our own server.
//! Some tests also run on the embedded broker of `dev`.

mod access;
mod admin;
mod aggregates;
mod ambiguous_calls;
mod application_tests;
mod audit;
mod backup;
mod blocked_keys;
mod broker_outage;
mod client_verbs;
mod clients;
mod cluster;
mod console;
mod crashes;
mod credentials;
mod dead_letters;
mod doctor;
mod documentation;
mod drain;
mod erasing;
mod foreign_data;
mod ids;
mod kill;
mod manifests;
mod manual_action;
mod metrics;
mod nats_effects;
mod openapi;
mod orders;
mod partitions;
mod preconditions;
mod recovery;
mod reload;
mod restarts;
mod restored_streams;
mod rolling;
mod schedules;
mod secrets;
mod separate_nodes;
mod signals;
mod simulate;
mod statistics;
mod tenant_shares;
mod timers;
mod token;
mod traces;
mod upgrade;
mod views;
mod workload;
mod world;

use std::path::Path;
use std::thread;
use world::{World, original};

/// Our own server. It accepts the flags of the original.
const OURS: &str = env!("CARGO_BIN_EXE_cloudlysis-nats-server");

/// Runs a test on both brokers at the same time, because a test mostly waits. If it fails, the thread name shows on which
/// broker.
fn on_both<F: Future<Output = ()>>(test: impl Fn(World) -> F + Sync) {
    let test = &test;
    thread::scope(|scope| {
        for broker in [original(), Path::new(OURS)] {
            let name = format!("on {}", broker.display());
            let run = || {
                let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
                runtime.expect("a runtime").block_on(async { test(World::on(broker).await).await });
            };
            thread::Builder::new().name(name).spawn_scoped(scope, run).expect("a thread");
        }
    });
}

/// The embedded broker runs in the process that is killed.
#[tokio::test(flavor = "multi_thread")]
async fn repeated_kills_with_the_embedded_broker_lose_and_repeat_nothing() {
    kill::repeated_kills_lose_and_repeat_nothing(World::without_broker().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_order_is_charged_once_on_a_cluster_that_fails() {
    cluster::each_order_is_charged_once_despite_server_failures(World::on_cluster().await).await;
}

#[cfg(feature = "otlp")]
#[tokio::test(flavor = "multi_thread")]
async fn a_trace_contains_a_command_and_its_effects() {
    traces::exported::a_trace_contains_a_command_and_its_effects(World::without_broker().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collector_without_the_otlp_feature_is_reported() {
    traces::a_collector_without_the_otlp_feature_is_reported().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn async_nats_works_with_the_embedded_broker() {
    clients::async_nats_works_with_the_broker_of_a_running_shop(World::without_broker().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_generated_client_places_an_order() {
    openapi::a_generated_client_places_an_order(World::without_broker().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn schedules_continue_after_kills_with_the_embedded_broker() {
    schedules::every_occurrence_has_one_effect_despite_kills(World::without_broker().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_from_a_client_is_applied_once() {
    signals::a_signal_from_a_client_is_applied_once(World::without_broker().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_and_queries_work_on_the_command_line() {
    client_verbs::commands_and_queries_work_on_the_command_line(World::without_broker().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_without_an_answer_is_repeated_and_carried_out_once() {
    client_verbs::a_command_without_an_answer_is_repeated_and_carried_out_once(World::without_broker().await)
        .await;
}

/// Defines a test for each function: it runs the function on both brokers.
macro_rules! on_both_brokers {
    ($($module:ident::$test:ident),* $(,)?) => {
        $(#[test]
        fn $test() {
            on_both($module::$test);
        })*
    };
}

on_both_brokers!(
    backup::a_restore_of_separate_runners_charges_nobody_twice,
    console::a_timeline_has_the_attempts_and_the_operators_of_an_instance,
    console::a_gateway_lists_its_nodes_and_shows_current_aggregates,
    doctor::doctor_finds_the_nodes_behind_a_gateway_and_their_problems,
    orders::an_order_is_placed_and_shipped,
    orders::an_order_cancelled_while_its_card_is_charged_is_refunded,
    orders::refused_commands_get_a_problem_with_a_code,
    orders::lists_are_paginated,
    kill::repeated_kills_lose_and_repeat_nothing,
    crashes::killed_after_a_commit_before_anything_is_sent,
    crashes::killed_after_work_is_sent_before_its_answer,
    crashes::killed_during_a_call,
    crashes::killed_during_redelivery,
    broker_outage::a_node_waits_quietly_for_its_broker_and_continues,
    broker_outage::a_node_answers_probes_before_it_has_a_broker,
    dead_letters::an_unanswered_command_is_a_dead_letter_until_it_is_replayed,
    dead_letters::discarded_dead_letters_are_deleted_and_the_operation_is_recorded,
    dead_letters::a_replay_continues_after_its_process_was_killed,
    metrics::the_metrics_match_their_documentation,
    rolling::a_rolling_restart_under_load_loses_nothing,
    drain::a_terminated_process_drains_and_the_next_one_continues,
    drain::a_drain_waits_for_a_call_in_flight,
    drain::a_drained_process_runs_until_it_is_terminated,
    drain::a_drain_ends_at_its_deadline_and_reports_open_work,
    aggregates::missing_events_delay_orders_until_the_gap_is_accepted,
    aggregates::unknown_events_are_reported_until_a_manifest_renames_them,
    blocked_keys::a_failed_charge_releases_the_stock_and_cancels_the_order,
    blocked_keys::an_unreadable_event_blocks_only_its_own_order,
    ids::ids_with_special_characters_are_not_confused,
    ids::invalid_ids_are_refused,
    ids::a_payload_over_the_limit_is_refused,
    restored_streams::nodes_continue_with_restored_streams,
    recovery::a_runner_that_lost_its_disk_repeats_nothing,
    recovery::a_halted_node_lists_what_lost_events_had_caused,
    foreign_data::a_stream_that_can_lose_messages_is_refused_and_not_changed,
    foreign_data::a_data_directory_refuses_a_new_stream_with_an_old_name,
    foreign_data::a_data_directory_is_locked_by_its_process,
    foreign_data::a_second_data_directory_takes_over_consumers_only_on_request,
    preconditions::a_command_is_carried_out_only_for_the_expected_version,
    preconditions::an_idempotency_key_names_one_command_across_restarts,
    views::queries_go_on_while_versions_change_and_replicas_are_killed,
    views::a_replica_that_cannot_apply_events_reports_its_lag_and_is_left_out,
    views::a_live_query_follows_its_filter_and_resumes,
    views::a_changed_view_is_rebuilt_and_a_removed_view_is_deleted,
    clients::async_nats_works_with_the_broker_of_a_running_shop,
    timers::a_timer_survives_a_restart_and_a_signal_is_applied_once,
    timers::a_paused_saga_stores_its_messages_until_it_is_resumed,
    restarts::a_compensated_saga_can_be_restarted,
    restarts::old_events_can_be_replayed_for_a_new_saga,
    timers::a_killed_saga_stays_killed_and_a_cancelled_saga_is_compensated,
    schedules::every_occurrence_has_one_effect_despite_kills,
    schedules::an_operator_pauses_triggers_and_backfills_a_schedule,
    secrets::a_secret_reaches_only_its_service,
    ambiguous_calls::ambiguous_calls_are_compensated_or_need_manual_action,
    manual_action::effects_that_need_manual_action_are_retried_or_settled,
    nats_effects::effects_dispatched_by_commit_call_nats_services,
    nats_effects::effects_dispatched_by_the_broker_call_nats_services,
    statistics::bench_saga_prints_statistics,
    token::operators_need_a_token_and_probes_do_not,
    token::a_public_listener_needs_a_token,
    admin::operators_can_use_grpc,
    admin::operators_can_control_schedules_over_grpc,
    admin::a_runner_without_sagas_refuses_saga_requests,
    reload::manifests_are_reloaded_under_load_or_not_at_all,
    reload::a_running_instance_is_migrated_on_request,
    separate_nodes::four_processes_ship_an_order,
    signals::a_signal_reaches_the_runner_of_its_tenant,
    client_verbs::events_are_listed_shown_and_followed,
    partitions::tenants_are_placed_in_two_partitions_under_load,
    partitions::a_tenant_stays_in_one_partition,
    partitions::a_second_partition_is_added_and_tenants_stay,
    tenant_shares::a_tenant_cannot_fill_the_stream,
    tenant_shares::slow_events_of_one_tenant_do_not_delay_the_others,
    erasing::erasing_a_tenant_removes_its_data_and_nothing_else,
    erasing::a_node_that_was_stopped_erases_the_tenant_when_it_starts,
    separate_nodes::sagas_and_effects_run_in_two_processes,
    separate_nodes::streams_are_created_only_on_request,
    separate_nodes::a_wrong_setting_is_refused_with_its_origin,
    separate_nodes::a_runner_cannot_change_its_mode,
    separate_nodes::a_node_waits_until_the_streams_exist,
    credentials::credentials_are_used_and_never_printed,
);
