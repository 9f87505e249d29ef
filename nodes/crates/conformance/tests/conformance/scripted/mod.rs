//! The same scripts run against a real nats-server and against our own JetStream engine, and their
//! answers must be equal.
//!
//! Everything is compared: answers to publishers, error codes and texts, states and configurations, and every message and
//! status that a pull request gets, in order. Not compared are timestamps, the metadata that a server adds about itself, and
//! fields of the real server that the engine does not have. [`deliberate`] lists the intended differences. A listed
//! difference that no longer exists is a failure too.
//!
//! Scripts that need a configuration file or several clients run on both programs: see [`session`].

mod accounts;
mod acks;
mod batches;
mod certificates;
mod configurations;
mod consumers;
mod copies;
mod deliberate;
mod direct;
mod durable_sources;
mod engine;
mod external;
mod fast_batches;
mod features;
mod groups;
mod imports;
mod listen;
mod memory;
mod order;
mod publishing;
mod pulls;
mod purges;
mod push;
mod restarts;
mod retention;
mod schedules;
mod script;
mod server;
mod session;
mod setting;
mod side;
mod streams;
mod system;

use engine::Engine;
use futures_util::FutureExt as _;
use script::{Script, Step};
use server::Server;
use std::panic::AssertUnwindSafe;

/// How often a script runs on the real server before a difference counts.
const RUNS_MAX: usize = 3;

/// Runs each script on both brokers and compares the responses.
macro_rules! conform {
    ($($module:ident::$script:ident),* $(,)?) => {$(
        #[tokio::test]
        #[ignore = "needs nats-server"]
        async fn $script() {
            let mut engine = Script::on(Engine::new(), Vec::new());
            $module::$script(&mut engine).await;
            expect_on_server(&engine.responses(), async |server| $module::$script(server).await).await;
        }
    )*};
}

conform!(
    streams::creating_and_changing,
    streams::refused_configurations,
    streams::removing,
    streams::limits,
    streams::lowered_limits,
    streams::deleted_messages,
    publishing::expectations,
    publishing::duplicates,
    publishing::refusals,
    consumers::creating_and_changing_consumers,
    consumers::refused_consumers,
    consumers::creating_an_existing_consumer,
    consumers::changed_filters,
    consumers::changing_each_consumer_field,
    consumers::consumer_limits_of_a_stream,
    consumers::pedantic_consumers,
    consumers::deliver_policies,
    consumers::removed_messages_and_consumers,
    pulls::ends_of_a_pull_request,
    pulls::several_pulls,
    pulls::limits_of_a_pull_request,
    pulls::pulls_without_waiting,
    purges::consumer_positions_after_a_purge,
    purges::ack_floors_after_a_purge,
    purges::advisories_after_a_purge,
    purges::advisories_after_a_roll_up,
    purges::a_purge_under_a_stalled_consumer,
    acks::every_kind_of_ack,
    acks::redelivery,
    acks::reaching_max_deliver,
    acks::one_pending_ack,
    acks::ack_policy_all,
    acks::acks_that_are_pull_requests,
    groups::overflow,
    groups::prioritized,
    groups::pinned_client,
    groups::requests_with_and_without_a_group,
    groups::refused_groups,
    setting::pausing,
    setting::paused_by_configuration,
    setting::resetting,
    setting::starting_at_a_time,
    setting::replaying,
    setting::a_rate_limit,
    setting::advisories_of_consumers,
    push::a_push_consumer,
    push::a_watched_bucket,
    push::flow_control,
    push::heartbeats,
    push::ephemerals,
    push::refused_push_consumers,
    push::another_deliver_subject,
    push::headers_only,
    retention::consumers_of_a_work_queue,
    retention::a_work_queue,
    retention::interest,
    retention::interest_after_a_narrowed_filter,
    retention::changing_limits_to_interest,
    retention::interest_without_acks,
    retention::interest_with_limits_and_roll_ups,
    retention::retention_over_a_restart,
    memory::a_memory_stream,
    memory::memory_over_a_restart,
    direct::direct_gets,
    direct::batched_direct_gets,
    configurations::fields,
    configurations::refused_fields,
    configurations::changed_fields,
    configurations::consumer_limits,
    configurations::lists,
    order::pairs_of_failing_checks,
    features::subject_transforms,
    features::counters,
    features::message_ttl,
    features::streams_without_acks,
    batches::batches,
    batches::expectations_in_batches,
    batches::batches_within_limits,
    copies::mirrors,
    copies::sources,
    copies::copies_over_a_restart,
    copies::refused_origins,
    schedules::schedule_patterns,
    schedules::schedule_headers,
    schedules::ending_a_schedule,
    schedules::streams_that_allow_schedules,
    schedules::messages_of_schedules,
    schedules::schedules_over_a_restart,
    restarts::an_orderly_restart,
    restarts::a_crash,
);

/// The clock of the real server cannot be stopped. On a busy machine, one of its timeouts can end between two steps of a
/// script. The engine is deterministic, so a fault of the engine shows in every run.
async fn expect_on_server(expected: &[Step], script: impl AsyncFn(&mut Script<Server>)) {
    let run = async || {
        let mut server = Script::on(Server::start().await, expected.to_vec());
        script(&mut server).await;
        compare(expected, &server.responses());
    };

    for _ in 1..RUNS_MAX {
        if AssertUnwindSafe(run()).catch_unwind().await.is_ok() {
            return;
        }
    }
    run().await;
}

fn compare(engine: &[Step], server: &[Step]) {
    let requests = |steps: &[Step]| steps.iter().map(|step| step.what.clone()).collect::<Vec<_>>();
    assert_eq!(requests(engine), requests(server), "the script took another course");
    let mut differences = Vec::new();
    for (at, (engine, server)) in engine.iter().zip(server).enumerate() {
        let Step { what, response } = engine;
        match (deliberate::why(what), *response == server.response) {
            (None, true) | (Some(_), false) => {}
            (None, false) => {
                let start = common_start(response, &server.response);
                let (engine, server) = (&response[start..], &server.response[start..]);
                differences.push(format!("{at}. {what}\n  engine: …{engine}\n  server: …{server}"));
            }
            (Some(reason), true) => {
                differences.push(format!("{at}. {what}: no longer different, but listed: {reason}"))
            }
        }
    }
    assert!(
        differences.is_empty(),
        "{} of {} steps:\n{}",
        differences.len(),
        engine.len(),
        differences.join("\n")
    );
}

/// The length of the common start of two answers, in whole words.
fn common_start(one: &str, other: &str) -> usize {
    let equal_bytes = one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count();
    let last_word_start = |text: &str| {
        text.is_char_boundary(equal_bytes).then(|| text[..equal_bytes].rfind(' ').map_or(0, |at| at + 1))
    };
    last_word_start(one).unwrap_or(0)
}
