//! Tests of the start of a broker.

use super::options::{JetStream, Listen, Options, SyncPolicy};
use super::start;
use cloudlysis_log_store::LogStore;
use cloudlysis_machine::store::{Store, Table, Txn, WriteBatch};
use cloudlysis_machine::wire::jetstream::AccountLimits;
use cloudlysis_nats_core::nats::Auth;
use cloudlysis_nats_core::nats::accounts::Accounts;
use cloudlysis_nats_core::nats::auth::Users;
use std::path::Path;

fn with_jetstream_in(accounts: &[&str], directory: &Path) -> Options {
    let jetstream = accounts.iter().map(|name| ((*name).to_owned(), AccountLimits::NONE)).collect();
    let auth = Auth::Users(Users::default().with_accounts(Accounts { jetstream, ..Accounts::default() }));

    let mut jetstream = JetStream::in_directory(directory.to_owned(), SyncPolicy::Always);
    accounts[0].clone_into(&mut jetstream.account);
    Options { auth, jetstream: Some(jetstream), ..Options::on(Listen::loopback()) }
}

/// Writes a stream as the earlier releases did: without an account.
fn write_stream(directory: &Path) {
    let (mut store, _) = LogStore::open(directory, Default::default()).expect("a store");
    let mut batch = WriteBatch::default();
    batch.put(
        Table::JsStream,
        b"S",
        br#"{"config":{"name":"S","subjects":["S"]},"created_ns":1,"last_seq":0}"#,
    );

    let mut txn = store.begin().expect("a transaction");
    txn.apply(&batch).expect("applied");
    txn.commit().expect("committed");
}

#[tokio::test]
async fn streams_without_an_account_need_one_start_with_one_account() {
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    write_stream(directory);

    let error = start(with_jetstream_in(&["A", "B"], directory)).await.expect_err("the owner is not known");
    assert!(error.to_string().contains("start the server once with `jetstream` only in"), "{error}");

    for accounts in [&["B"][..], &["A", "B"]] {
        let running = start(with_jetstream_in(accounts, directory)).await.expect("started");
        running.stop().await.expect("stopped");
    }
}
