//! Tests of authentication and permissions: users, keys, responses, accounts, and changes of the configuration.

use super::talk::{Harness, NONCE, config};
use crate::nats::auth::{Credentials, Grant, Secret, Users, UsersError};
use crate::nats::nkey::PublicKey;
use crate::nats::permissions::{Lists, NotASubject, Permissions, REPLY_SUBJECTS_MAX, Responding, Subjects};
use crate::nats::server::{Config, Input};
use crate::nats::{Auth, Limits};

/// The public key of a test user of async-nats, and its signature of [`NONCE`].
const KEY: &str = "UAFHG6FUD2UU4SDFVAFUL5LDFO2XM4WYM76UNXTPJYJK7EEMYRBHT2VE";
const SIGNATURE: &str =
    "LSyZh4AAIxF7cW26MrQaqHaEeuXRzaufy4G6u962A2t9gWhzgTmo2k_3955oiV3KswOecLuncPqIQzZOnXv_DQ==";
const VIOLATION: &str = "-ERR 'Authorization Violation'\r\n";

fn lists(allow: &[&str], deny: &[&str]) -> Lists {
    let subjects = |entries: &[&str]| Subjects::new(entries.iter().copied(), true).expect("subjects");
    Lists { allow: subjects(allow), deny: subjects(deny) }
}

fn permissions(publish: Lists, subscribe: Lists, responding: Option<Responding>) -> Option<Permissions> {
    Some(Permissions { publish, subscribe, responding })
}

/// A user with a password equal to the name.
fn user(name: &str, account: &str, permissions: Option<Permissions>) -> (Credentials, Grant) {
    let credentials = Credentials::Password { user: name.to_owned(), password: Secret::new(name.to_owned()) };
    (credentials, Grant { account: account.to_owned(), permissions })
}

/// The users in the configuration of `recorded_auth.txt`.
pub(super) fn recorded_users() -> Auth {
    let none = || lists(&[], &[]);
    let responding =
        |count_max, ttl_ms| Some(Responding { count_max: Some(count_max), ttl_ms: Some(ttl_ms) });
    let users = [
        (
            "a",
            permissions(
                lists(&["ok.>"], &["ok.no", "ok.w.*"]),
                lists(
                    &["ok.>", "_INBOX.>", "al.>", "al.x q", "qs q", "qw q.*"],
                    &["ok.no", "ok.x q", "ok.d.*"],
                ),
                None,
            ),
        ),
        ("b", permissions(lists(&["def.>"], &[]), lists(&["def.>", "_INBOX.>"], &[]), None)),
        ("c", permissions(lists(&["pp"], &[]), lists(&["svc"], &[]), None)),
        ("d", permissions(none(), lists(&[], &["ok.>", "ok.x q", "*.y"]), None)),
        ("e", permissions(none(), none(), None)),
        ("r", permissions(lists(&[], &[">"]), lists(&["svc"], &[]), responding(2, 60_000))),
        ("t", permissions(lists(&["svc"], &[]), lists(&["svc", "rep.>"], &[]), responding(1, 120_000))),
        ("v", permissions(none(), lists(&["svc"], &[]), Some(Responding::DEFAULT))),
        ("w", permissions(lists(&[], &["x.*"]), lists(&[], &["x.y"]), None)),
        ("s", permissions(lists(&["s.>", "s2", "x.>"], &[]), lists(&[], &["x.*"]), None)),
        ("h", permissions(none(), none(), None)),
    ];
    let users = users.map(|(name, permissions)| user(name, "$G", permissions));
    Auth::Users(Users::new(users, Some("h")).expect("users"))
}

fn users(users: impl IntoIterator<Item = (Credentials, Grant)>, no_auth_user: Option<&str>) -> Auth {
    Auth::Users(Users::new(users, no_auth_user).expect("users"))
}

fn auth_with_key() -> Auth {
    let key = Credentials::Key(PublicKey::decode(KEY).expect("a key"));
    users([(key, Grant::default()), user("a", "$G", None)], None)
}

fn connect_as(harness: &mut Harness, client: u64, name: &str, more: &str) {
    harness.connect(client);
    let connect = format!(
        "CONNECT {{\"verbose\":false,\"pedantic\":false,\"user\":\"{name}\",\"pass\":\"{name}\"{more}}}"
    );
    harness.send(client, format!("{connect}\r\n").as_bytes());
    assert_eq!(harness.received(client), "", "{name}");
}

#[test]
fn only_valid_keys_and_signatures_are_accepted() {
    let key = PublicKey::decode(KEY).expect("a key");
    assert!(key.has_signed(NONCE, SIGNATURE));
    assert!(key.has_signed(NONCE, SIGNATURE.trim_end_matches('=')));
    assert!(!key.has_signed("another", SIGNATURE));
    assert!(!key.has_signed(NONCE, &SIGNATURE.replace("LSy", "LSz")));
    for signature in ["", "x", &SIGNATURE[..80], &"ä".repeat(43)] {
        assert!(!key.has_signed(NONCE, signature), "{signature}");
    }
    for key in [
        "",
        "x",
        // One letter is different, so the checksum is wrong.
        "UAFHG6FUD2UU4SDFVAFUL5LDFO2XM4WYM76UNXTPJYJK7EEMYRBHT2VF",
        "UAFHG6FUD2UU4SDFVAFUL5LDFO2XM4WYM76UNXTPJYJK7EEMYRBHT2V1",
        // The same key with the prefix of an account.
        "AAFHG6FUD2UU4SDFVAFUL5LDFO2XM4WYM76UNXTPJYJK7EEMYRBHS6G3",
        &KEY.to_lowercase(),
        &"Ä".repeat(28),
    ] {
        assert!(PublicKey::decode(key).is_err(), "{key}");
    }
}

#[test]
fn a_client_with_a_key_must_sign_the_nonce() {
    let connect = |fields: &str| format!("CONNECT {{\"verbose\":false{fields}}}\r\nPING\r\n");
    let with_signature = |sig: &str| connect(&format!(r#","nkey":"{KEY}","sig":"{sig}""#));
    for (sent, response) in [
        (with_signature(SIGNATURE), "PONG\r\n"),
        (with_signature(&SIGNATURE.replace("LSy", "LSz")), VIOLATION),
        (with_signature(""), VIOLATION),
        (connect(&format!(r#","nkey":"{KEY}""#)), VIOLATION),
        (connect(r#","nkey":"nobody's","sig":"x""#), VIOLATION),
        (connect(r#","user":"a","pass":"a""#), "PONG\r\n"),
        (connect(r#","jwt":"a.b.c","sig":"x""#), VIOLATION),
    ] {
        let mut harness = Harness::new(config(auth_with_key()));
        let info = harness.connect(1);
        assert!(info.contains(&format!(r#""nonce":"{NONCE}""#)), "{info}");
        harness.send(1, sent.as_bytes());
        assert_eq!(harness.received(1), response, "{sent}");
    }
    let mut harness = Harness::new(config(recorded_users()));
    assert!(!harness.connect(1).contains("nonce"), "nobody can sign");
}

#[test]
fn no_authentication_is_required_with_a_no_auth_user() {
    let mut harness = Harness::new(config(recorded_users()));
    assert!(!harness.connect(1).contains("auth_required"));
    harness.advance_ms(3_000);
    assert!(!harness.is_closed(1));
    harness.send(1, b"CONNECT {\"verbose\":false,\"protocol\":1}\r\nPING\r\nPING\r\n");
    let received = harness.received(1);
    let fields = [r#""auth_required":true"#, r#""connect_info":true,"remote_account":"$G""#];
    assert!(fields.iter().all(|field| received.contains(field)), "{received}");
    assert!(
        received.starts_with("PONG\r\nINFO ") && received.ends_with("} \r\nPONG\r\n"),
        "once: {received}"
    );
    assert!(!received.contains("nonce"));
}

#[test]
fn invalid_lists_of_users_are_refused() {
    let duplicate = Users::new([user("a", "A", None), user("a", "B", None)], None);
    assert_eq!(duplicate, Err(UsersError::Duplicate("a".into())));
    let missing = Users::new([user("a", "A", None)], Some("b"));
    assert_eq!(missing, Err(UsersError::UnknownNoAuthUser("b".into())));
    for entry in ["", "a..b", "a.>.b", "a b c", "a b..c"] {
        assert_eq!(Subjects::new([entry], true), Err(NotASubject(entry.into())));
    }
    assert!(Subjects::new(["a q"], false).is_err());
    assert_eq!(format!("{:?}", Auth::token("hidden")), "Token(Secret)");
}

#[test]
fn responses_are_limited_in_number_and_time() {
    let mut harness = Harness::new(config(recorded_users()));
    connect_as(&mut harness, 1, "h", "");
    connect_as(&mut harness, 2, "r", "");
    harness.send(2, b"SUB svc 1\r\n");
    harness.send(1, b"SUB rep.* 1\r\nPUB svc rep.1 0\r\n\r\nPUB svc rep.2 0\r\n\r\n");
    harness.received(2);
    harness.send(2, b"PUB rep.1 1\r\na\r\nPUB rep.1 1\r\nb\r\nPUB rep.1 1\r\nc\r\nPUB rep.3 1\r\nd\r\n");
    let denied = |subject: &str| format!("-ERR 'Permissions Violation for Publish to \"{subject}\"'\r\n");
    assert_eq!(harness.received(2), denied("rep.1") + &denied("rep.3"));
    assert_eq!(harness.received(1), "MSG rep.1 1 1\r\na\r\nMSG rep.1 1 1\r\nb\r\n");
    harness.advance_ms(60_000);
    harness.send(2, b"PUB rep.2 1\r\na\r\n");
    assert_eq!(harness.received(1), "MSG rep.2 1 1\r\na\r\n", "at the last moment");
    harness.advance_ms(1);
    harness.send(2, b"PUB rep.2 1\r\na\r\n");
    assert_eq!((harness.received(1), harness.received(2)), (String::new(), denied("rep.2")));
    for number in 0..=REPLY_SUBJECTS_MAX {
        harness.send(1, format!("PUB svc rep.n{number} 0\r\n\r\n").as_bytes());
    }
    harness.received(2);
    harness.send(2, b"PUB rep.n0 0\r\n\r\nPUB rep.n1 0\r\n\r\n");
    assert_eq!(
        (harness.received(1).as_str(), harness.received(2)),
        ("MSG rep.n1 1 0\r\n\r\n", denied("rep.n0"))
    );
}

#[test]
fn accounts_are_isolated() {
    let auth = users([user("a", "A", None), user("b", "B", None), user("n", "A", None)], Some("n"));
    let limits = Limits { subscriptions_max: 3, ..Limits::DEFAULT };
    let mut harness = Harness::new(Config { limits, ..config(auth) });
    connect_as(&mut harness, 1, "a", r#","headers":true,"no_responders":true,"protocol":1"#);
    connect_as(&mut harness, 2, "b", "");
    harness.send(1, b"PING\r\n");
    assert!(harness.received(1).contains(r#""remote_account":"A""#));
    harness.send(2, b"SUB > 1\r\n");
    harness.send(1, b"SUB r 1\r\nPUB x r 0\r\n\r\n");
    let no_responders = "HMSG r 1 33 33\r\nNATS/1.0 503\r\nNats-Subject: x\r\n\r\n\r\n";
    assert_eq!((harness.received(1).as_str(), harness.received(2).as_str()), (no_responders, ""));
    harness.send(1, b"SUB y 2\r\nSUB z 3\r\n");
    assert_eq!(harness.received(1), "-ERR 'maximum subscriptions exceeded'\r\n", "of all together");
    harness.send(1, b"UNSUB 2\r\n");
    // When a client without credentials authenticates later and changes its account, its subscriptions end.
    harness.connect(3);
    harness.send(3, b"SUB y 1\r\nCONNECT {\"verbose\":false,\"user\":\"b\",\"pass\":\"b\"}\r\n");
    assert_eq!(harness.received(3), "+OK\r\n");
    harness.send(1, b"PUB y 0\r\n\r\n");
    assert_eq!((harness.received(3).as_str(), harness.server.subscriptions()), ("", 2));
}

#[test]
fn a_trace_needs_permission_to_publish_to_its_destination() {
    let limited = permissions(lists(&["ok.>"], &[]), lists(&[], &[]), None);
    let mut harness = Harness::new(config(users([user("a", "A", limited), user("b", "A", None)], None)));
    connect_as(&mut harness, 1, "a", r#","headers":true"#);
    connect_as(&mut harness, 2, "b", r#","headers":true"#);
    harness.send(2, b"SUB > 1\r\n");
    let headers = "NATS/1.0\r\nNats-Trace-Dest: other\r\n\r\n";
    harness.send(1, format!("HPUB ok.x {0} {0}\r\n{headers}\r\n", headers.len()).as_bytes());
    assert_eq!(harness.received(1), "-ERR 'Permissions Violation for Publish to \"other\"'\r\n");
    assert_eq!(harness.received(2), "", "neither the trace nor the message");
}

#[test]
fn the_lame_duck_mode_is_announced() {
    let mut harness = Harness::new(config(Auth::Open));
    harness.connect_with(1, r#","protocol":1"#);
    harness.connect_with(2, "");
    harness.connect_with(3, r#","protocol":1"#);
    (1..=2).for_each(|client| harness.send(client, b"PING\r\n"));
    (1..=2).for_each(|client| assert!(harness.received(client).starts_with("PONG\r\n")));
    harness.input(Input::LameDuckBegan);
    let received = harness.received(1);
    assert!(received.starts_with("INFO ") && received.contains(r#""ldm":true"#), "{received}");
    assert!(!received.contains("connect_info"), "{received}");
    assert_eq!(
        (harness.received(2).as_str(), harness.received(3).as_str()),
        ("", ""),
        "not asked for, or too early"
    );
    harness.send(3, b"PING\r\n");
    assert!(harness.received(3).contains(r#""ldm":true"#), "as soon as it is told anything");
}

#[test]
fn clients_that_are_no_longer_authorized_are_disconnected() {
    let mut harness = Harness::new(config(users([user("a", "A", None), user("b", "A", None)], None)));
    connect_as(&mut harness, 1, "a", "");
    connect_as(&mut harness, 2, "b", "");
    harness.connect(3);
    let limits = Limits { payload_bytes_max: 10, ..Limits::DEFAULT };
    let restricted = permissions(lists(&[], &["x"]), lists(&[], &[]), None);
    let auth = users([user("a", "A", restricted), user("c", "A", None)], None);
    harness.input(Input::Reconfigured { auth, limits });
    assert_eq!((harness.received(1).as_str(), harness.received(2).as_str()), ("", VIOLATION));
    assert_eq!((harness.is_closed(1), harness.is_closed(2), harness.is_closed(3)), (false, true, false));
    harness.send(1, b"PUB x 0\r\n\r\n");
    assert_eq!(harness.received(1), "-ERR 'Permissions Violation for Publish to \"x\"'\r\n");
    harness.send(3, b"CONNECT {\"verbose\":false,\"user\":\"c\",\"pass\":\"c\"}\r\nPING\r\n");
    assert_eq!(harness.received(3), "PONG\r\n");
    assert!(harness.connect(4).contains(r#""max_payload":10,"#));
    harness.input(Input::Reconfigured { auth: Auth::token("t"), limits });
    assert!(harness.is_closed(1) && harness.is_closed(3) && !harness.is_closed(4));
}
