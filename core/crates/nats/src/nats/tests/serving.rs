//! Tests with several clients or with time: recorded answers of the original server, and a property test.

use super::talk::{Harness, config};
use crate::nats::server::Config;
use crate::nats::{Auth, Limits};
use proptest::prelude::*;

const PROTOCOL: &str = r#","headers":true,"no_responders":true"#;

fn open_harness(limits: Limits) -> Harness {
    Harness::new(Config { limits, ..config(Auth::Open) })
}

#[test]
fn a_request_is_responded() {
    let mut harness = open_harness(Limits::DEFAULT);
    for client in 1..=3 {
        harness.connect_with(client, if client == 3 { "" } else { PROTOCOL });
    }
    harness.send(1, b"SUB _INBOX.1.* 9\r\n");
    harness.send(2, b"SUB svc.> q 1\r\n");
    harness.send(3, b"SUB svc.* 5\r\n");
    harness.send(1, b"HPUB svc.a _INBOX.1.x 17 19\r\nNATS/1.0\r\nA:B\r\n\r\nhi\r\n");
    assert_eq!(harness.received(2), "HMSG svc.a 1 _INBOX.1.x 17 19\r\nNATS/1.0\r\nA:B\r\n\r\nhi\r\n");
    assert_eq!(
        harness.received(3),
        "MSG svc.a 5 _INBOX.1.x 2\r\nhi\r\n",
        "no headers for who does not know them"
    );
    harness.send(2, b"PUB _INBOX.1.x 2\r\nok\r\n");
    assert_eq!(harness.received(1), "MSG _INBOX.1.x 9 2\r\nok\r\n");
    harness.disconnect(2);
    harness.send(3, b"UNSUB 5\r\n");
    harness.send(1, b"PUB svc.a _INBOX.1.x 0\r\n\r\n");
    let no_responders = "HMSG _INBOX.1.x 9 37 37\r\nNATS/1.0 503\r\nNats-Subject: svc.a\r\n\r\n\r\n";
    assert_eq!(harness.received(1), no_responders);
}

#[test]
fn messages_are_distributed_over_the_members_of_a_queue_group() {
    let mut harness = open_harness(Limits::DEFAULT);
    for client in 1..=4 {
        harness.connect_with(client, PROTOCOL);
    }
    (2..=4).for_each(|client| harness.send(client, b"SUB a q 1\r\n"));
    (0..90).for_each(|_| harness.send(1, b"PUB a 1\r\nx\r\n"));
    let shares: Vec<usize> =
        (2..=4).map(|client| harness.received(client).matches("MSG a 1 1\r\n").count()).collect();
    assert_eq!(shares.iter().sum::<usize>(), 90);
    assert!(shares.iter().all(|share| *share > 10), "{shares:?}");
}

#[test]
fn without_echo_other_members_of_the_queue_group_receive_the_messages() {
    let mut harness = open_harness(Limits::DEFAULT);
    harness.connect_with(1, r#","echo":false"#);
    harness.connect_with(2, "");
    (1..=2).for_each(|client| harness.send(client, b"SUB a q 1\r\n"));
    (0..10).for_each(|_| harness.send(1, b"PUB a 1\r\nx\r\n"));
    assert_eq!((harness.received(1).len(), harness.received(2).matches("MSG").count()), (0, 10));
}

#[test]
fn clients_must_authenticate() {
    let token = || Auth::token("tok");
    let user = || Auth::user("u", "p");
    let violation = "-ERR 'Authorization Violation'\r\n";
    for (auth, sent, response) in [
        (token(), r#"CONNECT {"verbose":false,"auth_token":"tok"}"#, ""),
        (token(), r#"CONNECT {"verbose":true,"auth_token":"tok"}"#, "+OK\r\n"),
        (token(), r#"CONNECT {"auth_token":"no"}"#, violation),
        (token(), r#"CONNECT {"auth_token":"tokt"}"#, violation),
        (user(), r#"CONNECT {"verbose":false,"user":"u","pass":"p"}"#, ""),
        (user(), r#"CONNECT {"user":"u","pass":"zz"}"#, violation),
        (user(), r#"CONNECT {"user":"u"}"#, violation),
        (user(), r#"CONNECT {"no_responders":true}"#, violation),
        (user(), "PING", violation),
        (user(), "GET", violation),
    ] {
        let mut harness = Harness::new(config(auth));
        assert!(harness.connect(1).contains(r#""auth_required":true"#));
        harness.send(1, format!("{sent}\r\nPING\r\n").as_bytes());
        let (received, is_refused) = (harness.received(1), response == violation);
        assert_eq!(
            received,
            if is_refused { response.to_owned() } else { format!("{response}PONG\r\n") },
            "{sent}"
        );
        assert_eq!(harness.is_closed(1), is_refused, "{sent}");
    }
    let mut harness = Harness::new(config(user()));
    harness.connect(1);
    harness.send(1, b"CONNECT {\"verbose\":false,\"user\":\"u\",\"pass\":\"p\"}\r\nCONNECT {}\r\nPING\r\n");
    assert_eq!(harness.received(1), "PONG\r\n", "a second one takes nothing back");
}

#[test]
fn a_client_that_does_not_authenticate_in_time_is_disconnected() {
    let mut harness = Harness::new(config(Auth::token("tok")));
    harness.connect(1);
    harness.advance_ms(1_999);
    assert_eq!(harness.received(1), "");
    harness.advance_ms(1);
    assert_eq!(harness.received(1), "-ERR 'Authentication Timeout'\r\n");
    assert!(harness.is_closed(1));
    assert_eq!(harness.server.deadline(), None);
}

#[test]
fn a_silent_client_is_pinged_and_then_disconnected() {
    let mut harness = open_harness(Limits { ping_interval_ms: 1_000, ..Limits::DEFAULT });
    harness.connect_with(1, "");
    harness.advance_ms(2_500);
    assert_eq!(harness.received(1), "PING\r\nPING\r\n");
    harness.advance_ms(500);
    assert_eq!(harness.received(1), "-ERR 'Stale Connection'\r\n");
    assert!(harness.is_closed(1));
    harness.connect_with(2, "");
    for _ in 0..20 {
        harness.advance_ms(1_000);
        assert_eq!(harness.received(2), "PING\r\n", "at {} ms", harness.now_ms());
        harness.send(2, b"PONG\r\n");
        harness.advance_ms(500);
        harness.send(2, b"PUB a 0\r\n\r\n");
        harness.advance_ms(500);
        assert_eq!(harness.received(2), "", "who was just heard is not asked");
    }
    assert!(!harness.is_closed(2));
}

#[test]
fn all_limits_are_enforced() {
    let limits = Limits {
        connections_max: 2,
        subscriptions_per_connection_max: 3,
        subscriptions_max: 4,
        payload_bytes_max: 100,
        ..Limits::DEFAULT
    };
    let mut harness = open_harness(limits);
    harness.connect_with(1, "");
    harness.connect_with(2, "");
    assert!(harness.connect(3).contains(r#""max_payload":100,"client_id":3"#));
    assert_eq!(harness.received(3), "-ERR 'maximum connections exceeded'\r\n");
    assert!(harness.is_closed(3));
    harness.send(1, b"SUB a 1\r\nSUB b 2\r\nSUB c 3\r\nSUB d 4\r\nPING\r\n");
    assert_eq!(harness.received(1), "-ERR 'maximum subscriptions exceeded'\r\nPONG\r\n");
    harness.send(2, b"SUB a 1\r\nSUB b 2\r\nPING\r\n");
    assert_eq!(harness.received(2), "-ERR 'maximum subscriptions exceeded'\r\nPONG\r\n", "of all together");
    harness.send(1, b"PUB a 101\r\n");
    assert_eq!(harness.received(1), "-ERR 'Maximum Payload Violation'\r\n");
    harness.connect_with(4, "");
    harness.send(4, b"SUB a 1\r\nSUB b 2\r\nPING\r\n");
    assert_eq!(harness.received(4), "PONG\r\n", "what ends makes room");
}

#[derive(Clone, Debug)]
enum Op {
    Connect(u64),
    Send(u64, Vec<u8>),
    Leave(u64),
    Wait(u64),
}

fn op() -> impl Strategy<Value = Op> {
    let pieces = [
        "CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}\r\n",
        "CONNECT {\"echo\":false}\r\n",
        "CONNECT {\"auth_token\":\"t\"}\r\n",
        "SUB a 1\r\n",
        "SUB a.> q 2\r\n",
        "SUB r 3\r\n",
        "UNSUB 1 2\r\n",
        "UNSUB 2\r\n",
        "PUB a 1\r\nx\r\n",
        "PUB a.b r 0\r\n\r\n",
        "HPUB a 2 3\r\nabc\r\n",
        "PING\r\n",
        "PONG\r\n",
        "SUB ",
        "PUB a 5\r\nab",
        "\r\n",
    ];
    let bytes = prop_oneof![
        9 => prop::sample::select(pieces.to_vec()).prop_map(|piece| piece.as_bytes().to_vec()),
        1 => prop::collection::vec(any::<u8>(), 0..6),
    ];
    prop_oneof![
        2 => (0..9_u64).prop_map(Op::Connect),
        12 => (0..9_u64, bytes).prop_map(|(client, bytes)| Op::Send(client, bytes)),
        1 => (0..9_u64).prop_map(Op::Leave),
        2 => prop::sample::select(vec![1, 500, 1_000, 2_000, 60_000]).prop_map(Op::Wait),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// `Harness` checks that nothing is sent after the end of a connection, and that no deadline is missed.
    #[test]
    fn disconnected_clients_leave_nothing_behind(ops in prop::collection::vec(op(), 0..80), requires_token: bool) {
        let auth = if requires_token { Auth::token("t") } else { Auth::Open };
        let limits = Limits { connections_max: 4, subscriptions_max: 6, ping_interval_ms: 1_000, ..Limits::DEFAULT };
        let config = Config { limits, ..config(auth) };
        let mut harness = Harness::new(config);
        let mut seen = std::collections::BTreeSet::new();
        for op in ops {
            match op {
                Op::Connect(client) => {
                    if seen.insert(client) {
                        harness.connect(client);
                    }
                }
                Op::Send(client, bytes) => harness.send(client, &bytes),
                Op::Leave(client) => harness.disconnect(client),
                Op::Wait(ms) => harness.advance_ms(ms),
            }
        }
        (0..9).for_each(|client| harness.disconnect(client));
        prop_assert_eq!(harness.server.deadline(), None);
        prop_assert_eq!((harness.server.connections(), harness.server.subscriptions()), (0, 0));
    }
}
