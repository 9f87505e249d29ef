//! Tests of an outage of the store: clients stay connected and get correct responses, and other clients are not
//! affected.

use super::*;
use cloudlysis_machine::halt::{Halt, StoreError};
use cloudlysis_machine::store::{ReadTxn, Store, Table, Txn, Visit, WriteBatch};

/// A store whose commits fail.
struct Failing<'s>(&'s mut MemoryStore, StoreError);

struct FailingTxn<T>(T, StoreError);

impl Store for Failing<'_> {
    type Txn<'t>
        = FailingTxn<<MemoryStore as Store>::Txn<'t>>
    where
        Self: 't;

    fn begin(&mut self) -> Result<Self::Txn<'_>, StoreError> {
        Ok(FailingTxn(self.0.begin()?, self.1))
    }
}

impl<T: Txn> ReadTxn for FailingTxn<T> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        self.0.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.0.scan(table, from, visit)
    }
}

impl<T: Txn> Txn for FailingTxn<T> {
    fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        self.0.apply(batch)
    }

    fn commit(self) -> Result<(), StoreError> {
        Err(self.1)
    }
}

impl Harness {
    /// A client sends a text, and the store fails during the turn.
    pub(super) fn send_with_failing_store(&mut self, client: u64, text: &str, error: StoreError) -> String {
        let bytes = Bytes::copy_from_slice(text.as_bytes());
        let input = Input::Client(server::Input::Received { connection: ConnectionId(client), bytes });
        let released = self.broker.turn_without_store(self.now, [input]).expect("no store is needed");
        let store_inputs = self.collect(released);
        let mut store = Failing(&mut self.store, error);
        let halt = self.broker.turn(&mut store, self.now, store_inputs.clone()).expect_err("the store fails");
        assert_eq!(halt, Halt::Store(error));
        let before = Box::new(self.broker.machine().hand_over());
        let config = Config { jetstream: None, ..self.config.clone() };
        let mut empty_store = MemoryStore::default();
        self.broker = Driver::recover(config, &mut empty_store, Checks::EveryTurn, InjectedFaults::NONE)
            .expect("recovers");
        let inputs = [Input::StoreFailed { before, error }].into_iter().chain(store_inputs);
        let released = self.broker.turn_without_store(self.now, inputs).expect("no store is needed");
        assert_eq!(self.collect(released), []);
        self.received(client)
    }

    pub(super) fn recover(&mut self) {
        let before = Box::new(self.broker.machine().hand_over());
        self.broker = boot(&self.config, &mut self.store);
        self.turn(Input::StoreRecovered { before });
    }
}

#[test]
fn only_publishers_to_streams_are_affected() {
    let mut harness = Harness::new();
    harness.connect(2);
    harness.create_stream("S", "s.>");
    assert!(harness.publish("s.1", "x").contains(r#""seq":1"#));
    harness.send(2, "SUB core 7\r\n");
    // The subscription ends after one message. The response that was never sent must not count.
    let commands = "SUB once 8\r\nUNSUB 8 1\r\nPUB s.2 once 1\r\nx\r\nPING\r\n";
    let received = harness.send_with_failing_store(1, commands, StoreError::Full);
    let error = r#"{"error":{"code":503,"err_code":10077,"description":"insufficient storage resources available"},"stream":"S","seq":0}"#;
    assert!(
        received.starts_with("PONG") && received.contains("MSG once 8 ") && received.contains(error),
        "{received}"
    );
    assert_eq!(harness.send(1, "PUB core 2\r\nhi\r\n"), "");
    assert_eq!(harness.received(2), "MSG core 7 2\r\nhi\r\n");
    assert!(harness.publish("s.3", "x").contains(r#""err_code":10077"#));
    assert!(harness.request("STREAM.INFO.S", "").contains(r#""err_code":10008"#));
    harness.recover();
    assert!(harness.publish("s.4", "x").contains(r#""seq":2"#), "what was refused is not there");
    assert!(harness.request("STREAM.INFO.S", "").contains(r#""messages":2"#));
}

#[test]
fn a_message_that_may_be_stored_is_not_reported_as_lost() {
    let mut harness = Harness::new();
    harness.create_stream("S", "s.>");
    let received =
        harness.send_with_failing_store(1, "PUB s.1 _INBOX.1.a 1\r\nx\r\n", StoreError::CommitUnknown);
    assert!(received.contains(r#""err_code":10008"#), "{received}");
    assert!(harness.publish("s.2", "x").contains(r#""err_code":10077"#), "this one was never tried");
    // This message could have been stored before the store failed.
    let headers = "NATS/1.0\r\nNats-Msg-Id: a\r\n\r\n";
    let (length, total) = (headers.len(), headers.len() + 1);
    let received = harness.send(1, &format!("HPUB s.3 _INBOX.1.a {length} {total}\r\n{headers}x\r\n"));
    assert!(received.contains(r#""err_code":10008"#), "{received}");
}

#[test]
fn clients_are_told_to_repeat_their_pull_requests() {
    let mut harness = Harness::new();
    harness.connect(2);
    harness.create_stream("S", "s.>");
    for name in ["a", "b"] {
        let config =
            format!(r#"{{"stream_name":"S","config":{{"durable_name":"{name}","ack_policy":"explicit"}}}}"#);
        assert!(harness.request(&format!("CONSUMER.CREATE.S.{name}"), &config).contains(r#""name""#));
    }
    let pull = |consumer: &str, inbox: &str| {
        let body = r#"{"batch":1,"expires":30000000000}"#;
        format!("PUB $JS.API.CONSUMER.MSG.NEXT.S.{consumer} _INBOX.2.{inbox} {}\r\n{body}\r\n", body.len())
    };
    // The response to the first pull request is never sent. The second request arrives during the outage.
    assert_eq!(harness.send(2, &pull("a", "1")), "");
    harness.send_with_failing_store(1, "PUB s.1 1\r\nx\r\n", StoreError::Io);
    assert_eq!(harness.send(2, &pull("b", "2")), "");
    harness.recover();
    let received = harness.received(2);
    for inbox in ["_INBOX.2.1", "_INBOX.2.2"] {
        assert!(received.contains(&format!("HMSG {inbox} 1 ")), "{received}");
    }
    assert_eq!(received.matches("409 Leadership Change").count(), 2, "{received}");
    assert_eq!(harness.send(2, &pull("a", "3")), "");
    harness.publish("s.2", "y");
    assert!(harness.received(2).ends_with("\r\ny\r\n"));
}

#[test]
fn memory_streams_and_push_consumers_continue() {
    let mut harness = Harness::new();
    harness.connect(2);
    harness.create_stream("S", "s.>");
    harness.request("STREAM.CREATE.M", r#"{"name":"M","subjects":["m.>"],"storage":"memory"}"#);
    assert!(harness.publish("m.1", "x").contains(r#""seq":1"#));
    harness.send(2, "SUB out 7\r\n");
    let config =
        r#"{"stream_name":"S","config":{"durable_name":"p","deliver_subject":"out","ack_policy":"none"}}"#;
    assert!(harness.request("CONSUMER.CREATE.S.p", config).contains(r#""name""#));
    harness.send_with_failing_store(1, "PUB s.1 1\r\nx\r\n", StoreError::Io);
    harness.recover();
    assert!(harness.publish("m.2", "x").contains(r#""seq":2"#));
    assert_eq!(harness.received(2), "");
    harness.publish("s.2", "y");
    assert!(harness.received(2).ends_with("\r\ny\r\n"));
}
