//! The admin API of a node: the same operations for operators over HTTP and over gRPC.
//!
//! ```text
//! http ─┬─► sagas, schedules, effects, … ─┬─► committed rows            (queries)
//! grpc ─┘                                 └─► operator ─► the machine   (changes)
//! ```
//!
//! | module | contents |
//! |---|---|
//! | [`sagas`], [`schedules`], [`effects`] | list, show and change the sagas, schedules and effects of a runner |
//! | [`batches`] | one action for many instances or effects |
//! | [`timeline`] | what has happened to a saga instance, and when |
//! | [`aggregates`] | show the state of an aggregate, accept gaps in its events, and erase it |
//! | [`nodes`] | the state of the process, and its figures of the last hour |
//! | [`views`] | list, compare and change the versions of views |
//! | [`events`] | show the events of aggregates |
//! | [`restart`], [`replay`] | restart saga instances, replay events |
//! | [`dlq`], [`redrive`] | show dead letters; replay, discard and edit them |
//! | [`drain`], [`reload`] | drain the process, reload its manifests |
//! | [`operator`](cloudlysis_process::operator) | sends requests to the machine and waits for the results |
//! | `forwarded` | requests that come through a gateway, and the name of their operator |
//! | [`admin_error`](cloudlysis_process::admin_error) | errors, and how each protocol reports them |
//! | [`verbs`] | the table of all operations: method, route, right and kind of node |
//! | [`messages`] | the requests and answers of the HTTP API, also for the command line |
//! | [`http`], [`grpc`] | only translate between the protocols and the modules above |
//!
//! If a node has an admin token, every request must contain it ([`cloudlysis_process::token`]).

pub mod aggregates;
pub mod batches;
mod caveats;
pub mod claims;
pub mod clock;
pub mod deployments;
pub mod dlq;
pub mod drain;
pub mod effects;
mod erasures;
pub mod events;
mod fields;
pub mod forwarded;
pub mod grpc;
pub mod history;
pub mod http;
pub mod messages;
pub mod nodes;
pub mod redrive;
pub mod reload;
pub mod replay;
pub mod restart;
pub mod result_service;
pub mod rows;
pub mod saga_list;
pub mod sagas;
pub mod schedules;
pub mod signal_service;
mod signal_stream;
pub mod signals;
mod streams;
pub mod timeline;
mod unchecked_signals;
pub mod verbs;
pub mod views;

use dlq::DeadLetterReader;
use effects::Effects;
use redrive::Redrive;
use reload::Reloader;
use sagas::Sagas;
use schedules::Schedules;

/// The objects of a runner that operators can use. A runner can be split into two processes; each has only its own part.
#[derive(Clone, Debug)]
pub struct Runner {
    /// Present if this process executes sagas.
    pub sagas: Option<Sagas>,
    /// Present if this process executes sagas: it executes the schedules too.
    pub schedules: Option<Schedules>,
    /// Present if this process executes effects.
    pub effects: Option<Effects>,
    pub dead_letters: DeadLetterReader,
    pub redrive: Redrive,
    pub inspector: crate::runner::Inspector,
    /// Present if the manifests can be reloaded.
    pub reloads: Option<Reloader>,
}
