//! Several accounts with JetStream in one store: restarts, outages, and the stores of earlier releases.
//!
//! Client 1 is in the account `A`, and client 2 in `B`.

use super::{Config, Harness, config};
use crate::jetstream::api::AccountLimits;
use crate::nats::Auth;
use crate::nats::accounts::{Accounts, Export, Import, Imports, Responses};
use crate::nats::auth::{Credentials, Grant, Secret, Users};
use crate::server::{has_streams_without_account, rows};
use cloudlysis_machine::halt::StoreError;
use cloudlysis_machine::store::{Store, Table, Txn, WriteBatch};
use cloudlysis_machine::wire::subject::Filter;
use serde_json::{Value, json};

const MIRROR: &str = r#"{"name":"M","mirror":{"name":"S","external":{"api":"A.API","deliver":"copies"}}}"#;

fn imports() -> Imports {
    let mut imports = Imports::default();
    for (importer, exporter, subject, to, is_service) in [
        ("B", "A", "$JS.API.>", "A.API.>", true),
        ("B", "A", "copies.>", "copies.>", false),
        ("B", "A", "out.>", "in.>", false),
        ("A", "B", "out.>", "in.>", false),
        ("A", "B", "api.>", "$JS.API.>", false),
    ] {
        let subject = Filter::parse(subject).expect("a filter");
        let service = is_service.then_some(Responses::DEFAULT);
        let export = Export { subject: subject.clone(), service, accounts: Vec::new(), account_token: None };
        let import = Import {
            importer: importer.into(),
            exporter: exporter.into(),
            subject,
            to: to.into(),
            is_service,
            shares_client: false,
        };
        imports.add(&import, &[export]).expect("allowed");
    }
    imports
}

/// A configuration in which these accounts have JetStream.
fn with_jetstream(names: &[&str]) -> Config {
    let user = |(user, account): (&str, &str)| {
        let credentials = Credentials::Password { user: user.into(), password: Secret::new(String::new()) };
        (credentials, Grant { account: account.into(), permissions: None })
    };
    let jetstream = names.iter().map(|name| ((*name).to_owned(), AccountLimits::NONE)).collect();
    let users = Users::new([("1", "A"), ("2", "B")].map(user), None).expect("valid");

    let mut config = config();
    config.server.auth =
        Auth::Users(users.with_accounts(Accounts { jetstream, system: None, imports: imports() }));
    config.server.host_account = names[0].into();
    config.jetstream.as_mut().expect("JetStream").run_messages = 3;
    config
}

impl Harness {
    fn with_accounts(names: &[&str]) -> Self {
        let mut harness = Self::new();
        harness.store = Default::default();
        harness.restart_with(names);
        harness
    }

    fn restart_with(&mut self, names: &[&str]) {
        self.config = with_jetstream(names);
        self.crash();
        self.connect(1);
        self.connect(2);
    }

    fn ask(&mut self, client: u64, subject: &str, body: &str) -> Value {
        let received =
            self.send(client, &format!("PUB {subject} _INBOX.{client}.a {}\r\n{body}\r\n", body.len()));
        let payload = received.lines().nth(1).unwrap_or_default();
        serde_json::from_str(payload).unwrap_or_else(|_| panic!("{received}"))
    }

    /// Creates the stream `S` with this number of messages.
    fn fill(&mut self, client: u64, count: u64) {
        self.ask(client, "$JS.API.STREAM.CREATE.S", r#"{"name":"S"}"#);
        for seq in 1..=count {
            assert_eq!(self.ask(client, "S", "x")["seq"], seq);
        }
    }

    fn info(&mut self, client: u64, stream: &str) -> Value {
        self.ask(client, &format!("$JS.API.STREAM.INFO.{stream}"), "")
    }

    fn messages(&mut self, client: u64, stream: &str) -> Value {
        self.info(client, stream)["state"]["messages"].clone()
    }
}

#[test]
fn each_account_keeps_its_streams_when_the_configuration_changes() {
    let mut harness = Harness::with_accounts(&["A", "B"]);
    harness.fill(1, 7);
    harness.fill(2, 10);

    harness.restart_with(&["B"]);
    assert_eq!(harness.messages(2, "S"), 10);
    assert_eq!(harness.info(1, "S")["error"]["err_code"], 10_039);

    harness.restart_with(&["B", "A"]);
    assert_eq!(harness.messages(1, "S"), 7);
    assert_eq!(harness.messages(2, "S"), 10);
}

#[test]
fn the_streams_of_an_earlier_release_belong_to_its_one_account() {
    let mut harness = Harness::new();
    harness.fill(1, 5);

    // This row is all that the earlier releases did not write.
    let mut batch = WriteBatch::default();
    batch.delete(Table::Meta, rows::FIRST_ACCOUNT);
    let mut txn = harness.store.begin().expect("a transaction");
    txn.apply(&batch).expect("applied");
    assert_eq!(has_streams_without_account(&txn), Ok(true));
    txn.commit().expect("committed");

    harness.restart_with(&["B"]);
    assert_eq!(has_streams_without_account(&harness.store.begin().expect("a transaction")), Ok(false));
    harness.restart_with(&["A", "B"]);
    assert_eq!(harness.messages(2, "S"), 5);
    assert_eq!(harness.messages(1, "S"), Value::Null);
}

#[test]
fn all_accounts_continue_after_an_outage() {
    let mut harness = Harness::with_accounts(&["A", "B"]);
    harness.fill(1, 1);
    harness.fill(2, 2);
    harness.ask(2, "$JS.API.STREAM.CREATE.M", MIRROR);

    let refused = harness.send_with_failing_store(2, "PUB S _INBOX.2.a 1\r\nx\r\n", StoreError::Io);
    assert!(refused.contains("10077"), "{refused}");
    assert_eq!(harness.ask(1, "S", "x")["error"]["err_code"], 10_077);
    assert_eq!(harness.ask(2, "A.API.INFO", "")["error"]["err_code"], 10_008);

    harness.recover();
    assert_eq!(harness.ask(1, "S", "x")["seq"], 2);
    assert_eq!(harness.ask(2, "S", "x")["seq"], 3);
    assert_eq!(harness.messages(2, "M"), 2);
}

#[test]
fn a_mirror_of_another_account_catches_up_and_says_why_it_cannot() {
    let mut harness = Harness::with_accounts(&["A", "B"]);
    harness.ask(2, "$JS.API.STREAM.CREATE.M", MIRROR);
    assert_eq!(harness.info(2, "M")["mirror"]["error"]["description"], "stream not found");
    harness.fill(1, 300);
    assert_eq!(harness.messages(2, "M"), 300);

    // More messages than one step copies.
    harness.ask(2, "$JS.API.STREAM.DELETE.M", "");
    harness.ask(2, "$JS.API.STREAM.CREATE.M", MIRROR);
    let info = harness.info(2, "M");
    assert_eq!((&info["state"]["messages"], &info["mirror"]["error"]), (&json!(300), &Value::Null));

    harness.ask(2, "$JS.API.STREAM.DELETE.M", "");
    harness.ask(2, "$JS.API.STREAM.CREATE.M", &MIRROR.replace("A.API", "X.API"));
    let why = "no service import leads from X.API.CONSUMER.CREATE.S to JetStream";
    assert_eq!(harness.info(2, "M")["mirror"]["error"]["description"], why);
}

#[test]
fn a_full_stream_takes_from_a_work_queue_only_what_fits() {
    let mut harness = Harness::with_accounts(&["A", "B"]);
    harness.ask(1, "$JS.API.STREAM.CREATE.S", r#"{"name":"S","retention":"workqueue"}"#);
    harness.fill(1, 5);

    let origin = json!({ "name": "S", "external": { "api": "A.API", "deliver": "copies" } });
    let config = json!({ "name": "C", "max_msgs": 3, "discard": "new", "sources": [origin] });
    harness.ask(2, "$JS.API.STREAM.CREATE.C", &config.to_string());
    assert_eq!(harness.messages(1, "S"), 2);
    assert_eq!(harness.info(2, "C")["sources"][0]["lag"], 2);

    harness.ask(2, "$JS.API.STREAM.PURGE.C", "");
    assert_eq!(harness.messages(1, "S"), 0);
    assert_eq!(harness.messages(2, "C"), 2);
}

#[test]
fn an_imported_stream_and_a_response_cannot_call_the_api() {
    let mut harness = Harness::with_accounts(&["A", "B"]);
    harness.fill(1, 1);
    harness.fill(2, 1);

    harness.send(2, "PUB api.STREAM.DELETE.S 0\r\n\r\n");
    harness.send(2, "PUB A.API.STREAM.LEADER.STEPDOWN.S $JS.API.STREAM.PURGE.S 0\r\n\r\n");
    assert_eq!(harness.messages(1, "S"), 1);
    assert_eq!(harness.messages(2, "S"), 1);
    assert_eq!(harness.ask(2, "$JS.API.INFO", "")["api"]["total"], 2);
}

#[test]
fn streams_that_republish_into_each_other_do_not_block_the_server() {
    let mut harness = Harness::with_accounts(&["A", "B"]);
    let config = r#"{"name":"S","subjects":["in.>"],"max_msgs":50,"discard":"new","republish":{"src":"in.>","dest":"out.>"}}"#;
    harness.ask(1, "$JS.API.STREAM.CREATE.S", config);
    harness.ask(2, "$JS.API.STREAM.CREATE.S", config);

    let bytes = "PUB in.x 0\r\n\r\n".into();
    let input = crate::nats::server::Input::Received { connection: crate::nats::ConnectionId(1), bytes };
    let released =
        harness.broker.turn_without_store(harness.now, [super::Input::Client(input)]).expect("a turn");
    let work = harness.collect(released);
    drop(harness.broker.turn(&mut harness.store, harness.now, work).expect("a turn"));

    // One turn moves the message only one step.
    let stored = harness
        .broker
        .machine()
        .jetstream_accounts()
        .map(|(_, engine)| engine.stream("S").expect("S").state.messages);
    assert_eq!(stored.collect::<Vec<_>>(), [1, 1]);
}
