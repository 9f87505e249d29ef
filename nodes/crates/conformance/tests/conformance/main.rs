//! Conformance tests: our server and the original `nats-server` must behave in the same way.
//!
//! | module | content |
//! |---|---|
//! | [`scripted`] | written scripts: our JetStream engine, without a network, answers as the original does |
//! | [`differential`] | random scripts with thousands of operations: both servers give the same responses |
//! | [`recorded`] | the core protocol: both servers still give the recorded answers, over TCP |
//! | [`archives`] | each server restores stream archives of the other one |
//! | [`async_nats`] | the tests of the published async-nats package pass on our server |
//! | [`connecting`] | the nodes log in to either server |
//! | [`encryption`] | either server encrypts its store, and can change the key and the cipher |
//! | [`monitoring`] | the HTTP pages of both servers have the same fields and values |
//! | [`killed`] | SIGKILL under load: no acknowledged message is lost |
//! | [`servers`], [`client`] | starts the servers, and a minimal NATS client |
//!
//! `cargo test --workspace --features jetstream-client --test conformance` runs them. Those that need the original
//! also need `CLOUDLYSIS_TEST_NATS_SERVER="$(.ci/nats-server)"` and `-- --ignored`.

mod archives;
mod async_nats;
mod client;
mod connecting;
mod differential;
mod encryption;
mod killed;
mod monitoring;
mod recorded;
mod scripted;
mod servers;
