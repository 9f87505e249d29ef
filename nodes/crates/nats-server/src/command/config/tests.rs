//! Tests of the configuration language, of its fields, and of the recorded configuration.

use super::parse::{Environment, parse};
use super::value::{Value, duration, sized};
use super::{Problems, read};
use crate::command::settings::Settings;
use crate::server::options::{HandshakeFirst, Listen, Store, SyncPolicy};
use cloudlysis_nats_core::nats::Auth;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Files and variables that exist only in the test.
#[derive(Default)]
struct TestEnvironment {
    files: BTreeMap<&'static str, String>,
    variables: BTreeMap<&'static str, &'static str>,
}

impl TestEnvironment {
    fn with(text: &str) -> Self {
        let files = [("a.conf", text.to_owned())].into();
        Self { files, variables: [("PORT", "4333"), ("NAME", "'x y'"), ("BAD", "}")].into() }
    }
}

impl Environment for TestEnvironment {
    fn file(&self, path: &Path) -> Result<String, String> {
        let text = path.to_str().and_then(|path| self.files.get(path));
        text.cloned().ok_or_else(|| format!("open {}: no such file or directory", path.display()))
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).map(|text| (*text).to_owned())
    }
}

fn settings(text: &str) -> Result<Settings, Problems> {
    read(Path::new("a.conf"), &TestEnvironment::with(text))
}

fn valid_settings(text: &str) -> Settings {
    settings(text).unwrap_or_else(|problems| panic!("{text}: {problems}"))
}

fn problems(text: &str) -> String {
    settings(text).err().map(|problems| problems.to_string()).unwrap_or_default()
}

/// The value of the key `k` as text.
fn value(text: &str) -> String {
    let environment = TestEnvironment::with(text);
    let entries = parse(Path::new("a.conf"), &environment).unwrap_or_else(|problem| panic!("{problem}"));
    let node = entries.into_iter().find(|entry| entry.key == "k").expect("a value").node;
    display(&node.value)
}

fn display(value: &Value) -> String {
    match value {
        Value::Bool(value) => format!("{value}"),
        Value::Integer(value) => format!("{value}"),
        Value::Float(value) => format!("{value:?}"),
        Value::Text(value) => format!("{value:?}"),
        Value::List(nodes) => {
            format!("[{}]", nodes.iter().map(|node| display(&node.value)).collect::<Vec<_>>().join(","))
        }
        Value::Map(entries) => {
            let entries = entries.iter().map(|entry| format!("{}:{}", entry.key, display(&entry.node.value)));
            format!("{{{}}}", entries.collect::<Vec<_>>().join(","))
        }
    }
}

#[test]
fn values_are_parsed_as_by_the_original_server() {
    for (text, expected) in [
        ("k: 1", "1"),
        ("k = -1 # why", "-1"),
        ("k 1K", "1000"),
        ("k: 1kb;", "1024"),
        ("k: 10GiB", "10737418240"),
        ("k: 0.5", "0.5"),
        ("k: 2s", "\"2s\""),
        ("k: 127.0.0.1:4222 // where", "\"127.0.0.1:4222\""),
        ("k: Yes", "true"),
        ("k: off", "false"),
        ("k: UAFHG6FUD2", "\"UAFHG6FUD2\""),
        ("k: 'a\\n'", "\"a\\\\n\""),
        (r#"k: "a\n\x41\"""#, r#""a\nA\"""#),
        ("\"k\": 'q'", "\"q\""),
        ("k: $2a$11$xyz", "\"$2a$11$xyz\""),
        ("k: (\n one\n two\n)", "\"\\n one\\n two\\n\""),
        ("k { a: 1, b = x\n c 2; d: [1, 2\n 3] }", "{a:1,b:\"x\",c:2,d:[1,2,3]}"),
        ("k [ {a: 1}, {a: 2}\n{a: 3} ]", "[{a:1},{a:2},{a:3}]"),
        ("k: []", "[]"),
        ("k: {}", "{}"),
        ("k: 1\nk: 2", "2"),
        ("k:\n  1", "1"),
        ("x: 7\nk: $x", "7"),
        ("k: { x: 7, y: { z: $x } }", "{x:7,y:{z:7}}"),
        ("k: $PORT", "4333"),
        ("k: $NAME", "\"x y\""),
    ] {
        assert_eq!(value(text), expected, "{text}");
    }
    for (text, expected) in [("1", Some(1)), ("1MB", Some(1 << 20)), ("1q", None), ("-", None), ("10e", None)]
    {
        assert_eq!(sized(text), expected, "{text}");
    }
    for (text, ms) in
        [("1m30s", Some(90_000)), ("300ms", Some(300)), ("1.5h", Some(5_400_000)), ("0", Some(0))]
    {
        assert_eq!(duration(text), ms.map(Duration::from_millis), "{text}");
    }
    for text in ["", "1", "s", "-1s", "1x", "1..2s"] {
        assert_eq!(duration(text), None, "{text}");
    }
}

#[test]
fn errors_contain_their_position() {
    for (text, expected) in [
        ("\nport: x:y: z", "a.conf:2:11: expected the end of a value, got 'z'\n"),
        ("tls {", "a.conf:1:5: a map is not closed\n"),
        ("tls [1", "a.conf:1:6: an array is not closed\n"),
        ("k: 'a", "a.conf:1:3: a string is not closed\n"),
        ("k: \"\\q\"", "a.conf:1:6: invalid escape character Some('q')\n"),
        ("}", "a.conf:1:0: expected a key, got '}'\n"),
        ("k: ]", "a.conf:1:3: expected a value, got ']'\n"),
        ("k", "a.conf:1:1: expected a value, got the end of the file\n"),
        ("k: $nope", "a.conf:1:3: variable reference for 'nope' can not be found\n"),
        ("k: $BAD", "$BAD:1:0: expected a value, got '}'\n"),
        ("include b", "a.conf:1:9: error parsing include file \"b\", open b: no such file or directory\n"),
        ("include a.conf", "a.conf:1:14: too many nested include files\n"),
        ("foo: 1\n bar: 2", "a.conf:1:0: unknown field \"foo\"\na.conf:2:1: unknown field \"bar\"\n"),
        ("cluster { port: 1 }", "a.conf:1:0: field \"cluster\" is not supported by this server\n"),
        ("port: x", "a.conf:1:6: expected an integer, got a string\n"),
        ("port: 70000", "a.conf:1:6: 70000 is out of range\n"),
        ("jetstream: { store: {} }", "a.conf:1:20: expected a string, got a map\n"),
        ("websocket { port: 1 }", "a.conf:1:10: websocket requires TLS configuration\n"),
        ("tls { key_file: k }", "a.conf:1:4: missing 'cert_file' in TLS configuration\n"),
        ("lame_duck_duration: 3s", "a.conf:1:20: invalid lame_duck_duration, minimum is 30 seconds\n"),
        (
            "authorization { user: a, password: $2a$11$abc }",
            "a.conf:1:35: bcrypt passwords are not supported by this server\n\
             a.conf:1:14: authorization requires both a user and a password\n",
        ),
        (
            "authorization { users [ {user: a, password: a}, {user: a, password: b} ] }",
            "a.conf:1:48: Duplicate user \"a\" detected\n",
        ),
        ("no_auth_user: x", "a.conf:1:14: no_auth_user requires a list of users\n"),
    ] {
        assert_eq!(problems(text), expected, "{text}");
    }
    assert_eq!(problems("k: [".repeat(100).as_str()).lines().count(), 1);
    let nested = "k: {".repeat(1000);
    assert!(problems(&nested).contains("too many nested"));
}

#[test]
fn clustering_is_refused_by_name_and_tuning_gets_a_warning() {
    for field in ["cluster", "gateway", "leafnodes"] {
        let expected = format!("a.conf:1:0: field {field:?} is not supported by this server\n");
        assert_eq!(problems(&format!("{field} {{ port: 1 }}")), expected);
    }

    for (field, text) in [
        ("max_closed_clients", "max_closed_clients: 1"),
        ("max_buffered_msgs", "jetstream { max_buffered_msgs: 1 }"),
        ("strict", "jetstream { strict: false }"),
        ("compression", "websocket { port: 1, no_tls: true, compression: true }"),
    ] {
        let warnings = valid_settings(text).warnings;
        let expected = format!("field {field:?} has no effect in this server");
        assert!(matches!(&warnings[..], [only] if only.ends_with(&expected)), "{warnings:?}");
    }
    assert!(valid_settings("jetstream { strict: true }").warnings.is_empty());
}

#[test]
fn a_cipher_without_a_key_is_refused() {
    for fields in ["cipher: aes", "prev_key: old"] {
        assert!(problems(&format!("jetstream {{ {fields} }}")).contains("need a \"key\""), "{fields}");
    }
    assert!(problems("jetstream { key: '' }").contains("the encryption key is empty"));
    assert!(problems("jetstream { key: k, cipher: des }").contains("Unknown cipher type"));
}

#[test]
fn account_settings_without_effect_are_refused_by_name() {
    let tls = "tls { cert_file: c, key_file: k, verify_and_map: true }";
    let account = |fields: &str| format!("accounts {{ A {{ {fields} }} }}");
    for (text, expected) in [
        (account("exports: [{service: a, latency: b}]"), "\"latency\" is not supported"),
        (
            account("imports: [{stream: {account: A, subject: a}, allow_trace: true}]"),
            "\"allow_trace\" is not",
        ),
        (
            account("imports: [{service: {account: A, subject: a}, prefix: b}]"),
            "only a stream import has a `prefix`",
        ),
        (
            account("imports: [{stream: {account: A, subject: a}, share: true}]"),
            "only a service import has `share`",
        ),
        (
            account("imports: [{stream: {account: A, subject: a}}]"),
            "stream import \"a\": import not authorized",
        ),
        (account("exports: [{accounts: [A]}]"), "either `stream` or `service`"),
        (account("jetstream { cluster_traffic: owner }"), "\"cluster_traffic\" is not supported"),
        (account("jetstream: true") + "\nsystem_account: A", "JetStream on the system account"),
        (tls.to_owned(), "verify_and_map requires a list of users"),
        (format!("{tls}\nwebsocket {{ port: 1, no_tls: true }}"), "verify_and_map together with websocket"),
        (format!("websocket {{ port: 1, {tls} }}"), "verify_and_map in websocket"),
    ] {
        let problems = problems(&text);
        assert!(problems.contains(expected), "{text}: {problems}");
    }
}

#[test]
fn fields_have_the_same_meaning_as_in_the_original_server() {
    let settings = valid_settings(
        r#"
        listen: "localhost:-1"
        http_port: 8222
        server_name: S
        server_tags: [a, b]
        jetstream { store_dir: /s, domain: hub, max_mem: 64MiB, max_file: -1, sync: always, limits { max_request_batch: 100 } }
        max_payload = 128KB
        max_connections: 5
        max_subscriptions: -1
        ping_interval: "20s"
        ping_max: 3
        lame_duck_duration: "40s", lame_duck_grace_period: "5s"
        pid_file: p; log_file: l; debug: yes; logtime: false
        host_of_proxy: "127.0.0.1"
        tls { cert_file: c, key_file: k, ca_file: a, verify: true, timeout: 0.5, handshake_first: 300ms }
        websocket { listen: "0.0.0.0:8080", no_tls: true }
        max_traced_msg_len: 5
        net: $host_of_proxy
        "#,
    );
    let options = &settings.options;
    assert_eq!(options.listen, Listen { host: "127.0.0.1".into(), port: 0 });
    assert_eq!(options.monitor.as_ref().map(|monitor| monitor.port), Some(8222));
    assert_eq!((options.server_name.as_deref(), options.tags.len()), (Some("S"), 2));
    let jetstream = options.jetstream.as_ref().expect("JetStream");
    assert_eq!(
        jetstream.store,
        Store::Directory { directory: "/s/jetstream".into(), sync: SyncPolicy::Always }
    );
    assert_eq!((jetstream.memory_bytes_max, jetstream.storage_bytes_max), (Some(64 << 20), None));
    assert_eq!((jetstream.domain.as_deref(), jetstream.request_batch_max), (Some("hub"), Some(100)));
    let limits = options.limits;
    assert_eq!((limits.payload_bytes_max, limits.connections_max), (131_072, 5));
    assert_eq!((limits.ping_interval_ms, limits.pings_out_max), (20_000, 3));
    assert_eq!(options.lame_duck.grace, Duration::from_secs(5));
    assert_eq!((settings.log.debug, settings.log.time), (true, false));
    let tls = options.tls.as_ref().expect("TLS");
    assert_eq!((tls.verify, tls.timeout), (true, Duration::from_millis(500)));
    assert_eq!(tls.first, HandshakeFirst::Within(Duration::from_millis(300)));
    assert_eq!(options.websocket.as_ref().map(|websocket| websocket.listen.port), Some(8080));
    assert_eq!(valid_settings("jetstream: enabled").options.jetstream.expect("JetStream").account, "$G");
    let settings = valid_settings(
        "jetstream {}\naccounts { A: { jetstream: true, users: [{user: a, password: 1}] }, SYS: {} }\nsystem_account: SYS",
    );
    assert_eq!(settings.options.jetstream.expect("JetStream").account, "A");
    assert_eq!(valid_settings("authorization { token: t }").options.auth, Auth::token("t"));
    assert_eq!(
        valid_settings("authorization { user: u, password: p, timeout: 1 }").options.auth,
        Auth::user("u", "p")
    );
}

/// The configuration of the recorded original server must contain the users of the core's tests.
#[test]
fn the_recorded_configuration_can_be_read() {
    let recorded = cloudlysis_nats_transcripts::WITH_USERS;
    let text = recorded.split_once("\n\n").and_then(|(_, rest)| rest.split_once("\n== ")).expect("parts").0;
    let Auth::Users(users) = valid_settings(text).options.auth else { panic!("users") };
    let text = format!("{users:?}");
    assert_eq!(text.matches("Grant {").count(), 11);
    assert!(text.contains(r#"groups: [(b"al.x", b"q"), (b"qs", b"q"), (b"qw", b"q.*")]"#), "{text}");
    assert!(text.contains("responding: Some(Responding { count_max: Some(2), ttl_ms: Some(60000) })"));
}

fn piece() -> impl Strategy<Value = String> {
    let pieces = [
        "{",
        "}",
        "[",
        "]",
        "(",
        ")",
        ":",
        "=",
        ",",
        ";",
        "\n",
        " ",
        "#",
        "//",
        "'",
        "\"",
        "\\",
        "\\x4",
        "$",
        "$PORT",
        "$k",
        "include",
        "include a.conf",
        "k",
        "k: ",
        "users",
        "authorization",
        "accounts",
        "permissions",
        "tls",
        "jetstream",
        "websocket",
        "-1",
        "1K",
        "2s",
        "true",
        "0.5",
        "ä",
        "\u{0}",
        "user: a",
        "password: $2a$",
        "publish",
        "allow",
        "port",
        "listen",
        "nkey",
        "lame_duck_duration",
        "99999999999999999999",
        "1e400",
        "9223372036854775807KB",
    ];
    prop_oneof![
        9 => prop::sample::select(pieces.to_vec()).prop_map(str::to_owned),
        1 => any::<String>(),
    ]
}

proptest! {
    #[test]
    fn arbitrary_files_cause_no_panic(pieces in prop::collection::vec(piece(), 0..60)) {
        let text = pieces.concat();
        if let Err(problems) = settings(&text) {
            prop_assert!(!problems.0.is_empty());
        }
        let spaced = pieces.join(" ");
        drop(settings(&spaced));
    }
}
