//! The HTTP routes of the admin API, under `/admin`. They are defined in [`super::verbs`]; this is what they accept.
//!
//! Bodies and answers are JSON; `?` marks optional fields. Lists are returned in pages: `after` is the `next` value of the
//! previous page.
//!
//! ```text
//! POST /admin/drain    {"deadline_ms"?}     drain the process; the response comes when the drain has ended, with what remains
//! POST /admin/reload   {"deadline_ms"?}     reload the manifests of the runner; the response lists the changes
//! GET  /admin/nodes                         the state of the process; at a gateway, of all nodes
//! GET  /admin/nodes/samples                 their throughput, latency and lag in the last hour
//! GET  /admin/backup?hold=                  a copy of the store; not JSON, and not through a gateway
//! POST /admin/backup/holds/ID/release       resumes the outbox that `hold` has paused
//! GET  /admin/NODE/check?after=             checks the next rows of the store, and lists damaged ones; not through a gateway
//!
//! Versions of the application; APP is the response of `candidate`
//! GET  /admin/versions?before=&limit=       the deployed versions, newest first
//! GET  /admin/runner/versions               the number of open instances of each
//! POST /admin/plan/candidate                {"files"? or "version"?, "variables"?, "reset"?}: the application to deploy
//! POST /admin/nodes/version                 {"app"?}: the version of each process, and whether it can run APP
//! POST /admin/runner/plan                   APP: the open work of a partition
//! POST /admin/plan                          {"app", "work"}: the plan, or the progress of the index
//! POST /admin/deploy, /admin/rollback       the same with {"accept"?, "expect"?, "rollback_to"?}
//!
//! Dead letters of a node; NODE is projection or runner
//! GET  /admin/NODE/dlq?group=&after=&limit=          blocked keys, and the causes
//! GET  /admin/NODE/dlq/groups?after=&limit=          groups of keys that are blocked for the same cause, of all tenants
//! GET  /admin/NODE/dlq/messages?key=&from=&limit=    the messages of one key, in order
//! GET  /admin/NODE/dlq/selections                    all selections, and their progress
//! GET  /admin/NODE/dlq/selections/SELECTION          one selection
//! POST /admin/NODE/dlq/selections                    select blocked keys: {"group"?, "key"?, "after"?, "reason"}
//! POST /admin/NODE/dlq/selections/SELECTION/replay   {"per_second"?, "migrate"?}
//! POST /admin/NODE/dlq/selections/SELECTION/VERB     VERB is discard or unselect
//! POST /admin/NODE/dlq/skip                          discard the first message of a key: {"key", "position", "reason"}
//! POST /admin/NODE/dlq/edit                          replace a message body: {"key", "position", "payload", "reason"}
//!
//! Versions of views; each POST also accepts "reason"
//! GET  /admin/projection/views                       all versions, with their state and lag
//! GET  /admin/projection/views/VIEW/diff?sample=     the differences between two versions
//! POST /admin/projection/views/VIEW/rebuild          {"from_seq"?, "no_promote"?}
//! POST /admin/projection/views/VIEW/VERB             VERB is promote or rollback: {"force"?}
//! POST /admin/projection/views/VIEW/drop             {"version"}
//!
//! Aggregates
//! GET  /admin/aggregate/TYPE/ID                      its version and its state
//! POST /admin/aggregate/TYPE/ID/accept-gap           continue an aggregate without its missing events: {"reason"}
//! POST /admin/aggregate/TYPE/ID/erase                erase an aggregate: {"reason"}
//! GET  /admin/runner/erasures/TYPE/ID                the instances that still have data of an erased aggregate
//! GET  /admin/runner/erasures?after=&limit=          those of all erased aggregates
//! GET  /admin/projection/erasures/TYPE/ID            what the versions of views still have of an erased aggregate
//! GET  /admin/erasures?unfinished=&after=&limit=     the erased aggregates, and how far the stream and its copies are
//!
//! Events, on every node that is connected to the broker
//! GET  /admin/events?aggregate=&id=&after=&since_ms=&limit=&wait_ms=
//!                                                    events in the order of the stream; with `wait_ms`, waits for the next
//! GET  /admin/events/SEQ                             one message with its headers and its body
//!
//! Effects
//! GET  /admin/runner/effects?after=                  audit of the ledger: carried out once, perhaps twice, never, or open
//! GET  /admin/runner/effects/unknown                 commands in the stream that the ledger does not contain
//! GET  /admin/runner/effects/ledger?effect=&stage=&newest_first=&after=&limit=
//!                                                    effects; the stage is open, parked (needs attention) or settled
//! GET  /admin/runner/effects/ledger/ID               one effect
//! POST /admin/runner/effects/ledger/ID/retry         {"reason", "may_repeat"?}
//! POST /admin/runner/effects/ledger/ID/migrate       {"reason", "force"?}
//! POST /admin/runner/effects/ledger/ID/settle        {"reason", "outcome", "payload"?}
//!
//! Schedules
//! GET  /admin/runner/schedules?after=&limit=         schedules, with their next due time and the counts of occurrences
//! GET  /admin/runner/schedules/SCHEDULE              one schedule
//! POST /admin/runner/schedules/SCHEDULE/VERB         VERB is pause, resume, trigger, backfill or stop-backfill
//!                                                    {"reason"}, except for resume; for backfill also {"from", "to"}
//!                                                    trigger and backfill need an Idempotency-Key header
//!
//! Saga instances
//! GET  /admin/runner/sagas?saga=&open=&status=&by_hand=&id=&related_id=&reacted_since=&after=&limit=
//! GET  /admin/runner/lost?from_seq=&after=&limit=    instances that are affected if all events from a sequence on are lost
//! GET  /admin/runner/sagas/SAGA/ID                   one instance, and what it waits for
//! GET  /admin/runner/sagas/SAGA/ID/history           what it has received and decided
//! GET  /admin/runner/sagas/SAGA/ID/timeline          the same for people, with the failed attempts of its effects
//! GET  /admin/runner/sagas/SAGA/ID/migration         what a migration would mean
//! POST /admin/runner/sagas/SAGA/ID/signals/SIGNAL    store a signal: {"payload"?}; safe to retry with an Idempotency-Key
//! POST /admin/runner/sagas/SAGA/ID/restart           restart a finished instance: {"reason", "restarts"?, "dry_run"?, "from"?, "despite"?}
//! POST /admin/runner/sagas/SAGA/ID/VERB              VERB is pause, resume, cancel, kill or migrate
//!                                                    {"reason", "force"?, "earlier_runs"?}; for resume {"keep_hold"?}
//! POST /admin/runner/replays/SAGA                    replay earlier events for a saga, a limited number per request:
//!                                                    {"from_seq", "to_seq"?, "reason", "may_repeat"?, "dry_run"?}
//!
//! Batches; KIND is sagas or effects
//! POST /admin/runner/batches/KIND/ACTION             start one; safe to retry with an Idempotency-Key:
//!                                                    {"filter" or "ids" or "all" or "batch", "reason", "dry_run"?,
//!                                                    "per_second"?}, and the arguments of the action
//! GET  /admin/runner/batches/KIND?after=&limit=      batches, and their progress
//! GET  /admin/runner/batches/KIND/ID                 one batch
//! GET  /admin/runner/batches/KIND/ID/items?outcome=&after=&limit=
//! POST /admin/runner/batches/KIND/ID/stop            {"reason"?}
//! ```
//!
//! If a node has an admin token, every request must contain it ([`cloudlysis_process::token`]). The header `x-tenant-id` selects the
//! tenant, as at the gateway; lists without it contain all tenants. Errors are RFC 9457 problems.

mod aggregates;
mod backup;
mod batches;
mod check;
mod clock;
mod dlq;
mod drain;
mod effects;
mod events;
mod nodes;
mod redrive;
mod reload;
mod request;
mod routes;
mod sagas;
mod schedules;
mod versions;
mod views;

pub use backup::router as backup;
pub use check::router as store_check;

use super::Runner;
use super::aggregates::Aggregates;
use super::deployments::{Deployments, Work};
use super::dlq::DeadLetterReader;
use super::drain::Process;
use super::events::Events;
use super::redrive::Redrive;
use super::reload::Reloader;
use crate::projection::ViewsHandle;
use crate::versions::Versions;
use axum::extract::DefaultBodyLimit;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use cloudlysis_core::dead_letters::operate::EDITED_BYTES_MAX;
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::probes::Probes;
use routes::Handlers;
use serde::Serialize;

/// The largest body of a request, which is an edited dead letter. Escapes in JSON can make it twice as long as the payload.
pub const BODY_BYTES_MAX: usize = 2 * EDITED_BYTES_MAX + 4_096;

/// The routes that describe this process.
pub fn nodes(probes: Probes, versions: Versions) -> Router {
    Handlers { probes: Some(probes), versions: Some(versions), ..Handlers::default() }.router()
}

/// The routes of an aggregate node for plans and deployments.
pub fn deployments(deployments: Deployments) -> Router {
    let handlers = Handlers { deployments: Some(deployments), ..Handlers::default() };
    handlers.router().layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
}

/// Those of a runner.
pub fn open_work(work: Work) -> Router {
    Handlers { work: Some(work), ..Handlers::default() }.router()
}

pub fn drain(process: Process) -> Router {
    Handlers { process: Some(process), ..Handlers::default() }.router()
}

/// The routes of every node that is connected to the broker.
pub fn events(events: Events) -> Router {
    Handlers { events: Some(events), ..Handlers::default() }.router()
}

pub fn aggregates(aggregates: Aggregates) -> Router {
    Handlers { aggregates: Some(aggregates), ..Handlers::default() }.router()
}

pub fn clock(clock: super::clock::DevClock) -> Router {
    Handlers { clock: Some(clock), ..Handlers::default() }.router()
}

pub fn views(views: ViewsHandle) -> Router {
    Handlers { views: Some(views), ..Handlers::default() }.router()
}

/// The routes that show dead letters. `node` is `runner` or `projection`.
pub fn dead_letters(node: &str, dead_letters: DeadLetterReader) -> Router {
    Handlers { node, dead_letters: Some(dead_letters), ..Handlers::default() }.router()
}

/// The routes that select and change dead letters. `node` is `runner` or `projection`.
pub fn redrive(node: &str, redrive: Redrive) -> Router {
    let handlers = Handlers { node, redrive: Some(redrive), ..Handlers::default() };
    handlers.router().layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
}

/// The route that reloads a process.
pub fn reload(reloader: Reloader) -> Router {
    Handlers { reloader: Some(reloader), ..Handlers::default() }.router()
}

/// The routes of a runner.
pub fn runner(runner: Runner) -> Router {
    let Runner { sagas, schedules, effects, dead_letters: reader, redrive: changes, reloads, inspector: _ } =
        runner;
    let handlers = Handlers { sagas, schedules, effects, reloader: reloads, ..Handlers::default() };
    handlers.router().merge(dead_letters("runner", reader)).merge(redrive("runner", changes))
}

/// A response whose fields are sorted by name. The fields of other answers have the order of their type. A response keeps its
/// order, because clients may compare texts.
struct Sorted<T>(T);

impl<T: Serialize> IntoResponse for Sorted<T> {
    fn into_response(self) -> Response {
        Json(serde_json::to_value(self.0).expect("a response serialises")).into_response()
    }
}

fn unknown_verb(name: &str, known: &str) -> AdminError {
    AdminError::new(Kind::NotFound, "unknown_verb", format!("unknown operation `{name}`: {known}"))
}
