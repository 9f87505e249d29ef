//! Tests of settings: the order of the sources, error messages, printed values, and that the documentation is up to date.

use super::kind::Kind;
use super::*;
use cloudlysis_core::runner::Mode;
use serde_json::json;
use std::fs;
use std::path::Path;
use tempfile::TempDir;

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn flags(values: &[(&str, &str)]) -> SettingSources {
    SettingSources { flags: pairs(values), ..SettingSources::default() }
}

fn env(values: &[(&str, &str)]) -> SettingSources {
    SettingSources { env: pairs(values), ..SettingSources::default() }
}

fn file(name: &str, text: &str) -> (TempDir, SettingSources) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join(name);
    fs::write(&path, text).expect("written");
    (dir, SettingSources { file: Some(path), ..SettingSources::default() })
}

fn diagnostics(node: NodeKind, sources: &SettingSources) -> Vec<String> {
    match Settings::load(node, sources) {
        Err(SettingsError::Diagnostics(diagnostics)) => diagnostics.iter().map(ToString::to_string).collect(),
        other => panic!("no diagnostics: {other:?}"),
    }
}

#[test]
fn all_defaults_are_valid_and_reach_the_limits_of_each_node() {
    for node in NodeKind::ALL {
        let settings = Settings::load(node, &SettingSources::default()).expect("defaults");
        assert!(settings.all().all(|(_, _, origin)| *origin == Origin::Default));
        assert_eq!(settings.all().count(), Key::ALL.iter().filter(|key| key.is_of(node)).count());
        match node {
            NodeKind::Aggregate | NodeKind::All => {
                assert_eq!(settings.aggregate_limits().commands_max, 4_096)
            }
            NodeKind::Projection | NodeKind::Sink => assert_eq!(settings.consumer_limits().batch, 8_192),
            NodeKind::Runner => {
                assert_eq!(settings.consumer_limits().batch, 256);
                assert_eq!(settings.outbox_limits().tracked_max, 8_192);
                assert_eq!(settings.effect_limits().in_flight_max, 512);
                assert_eq!(settings.schedule_limits().fired_max, 256);
            }
            NodeKind::Gateway => assert_eq!(settings.time(Key::QueryDeadlineMs).as_millis(), 5_000),
        }
    }
}

#[test]
fn flags_override_the_environment_the_file_and_the_defaults() {
    let (_dir, sources) = file(
        "runner.toml",
        "replicas = 1\nbroker = \"nats://file\"\n[gate]\nbatch = 1\nheartbeat_ms = 1000\n",
    );
    let sources = SettingSources {
        env: pairs(&[
            ("RUNNER_REPLICAS", "2"),
            ("RUNNER_GATE__BATCH", "2"),
            ("GATEWAY_AGGREGATE", "http://a"),
        ]),
        flags: pairs(&[("gate.batch", "3")]),
        ..sources
    };
    let settings = Settings::load(NodeKind::Runner, &sources).expect("settings");
    let origin = |key| settings.values[&key].1.to_string();
    assert_eq!((settings.number(Key::ConsumerBatch), origin(Key::ConsumerBatch)), (3, "flag".into()));
    assert_eq!((settings.number(Key::Replicas), origin(Key::Replicas)), (2, "env:RUNNER_REPLICAS".into()));
    let path = sources.file.expect("a file");
    assert_eq!(settings.text(Key::Broker), "nats://file");
    assert_eq!(origin(Key::Broker), format!("file:{}", path.display()));
    assert_eq!(settings.number(Key::ConsumerHeartbeatMs), 1_000);
    assert_eq!(origin(Key::ConsumerAckWaitMs), "default");
}

#[test]
fn a_flag_overrides_a_name_with_dots_in_a_file() {
    let (_dir, sources) = file("a.yaml", "outbox.backoff_ms: 7\ngate.batch: 5\n");
    let sources = SettingSources { flags: pairs(&[("outbox.backoff_ms", "8")]), ..sources };

    let settings = Settings::load(NodeKind::Runner, &sources).expect("settings");
    assert_eq!(settings.number(Key::OutboxBackoffMs), 8);
    assert_eq!(settings.number(Key::ConsumerBatch), 5);
}

#[test]
fn an_empty_group_needs_a_known_name() {
    for (name, text) in [("a.toml", "[outbox]\n"), ("a.yaml", "outbox:\n  # backoff_ms: 7\n")] {
        let (_dir, known) = file(name, text);
        Settings::load(NodeKind::Runner, &known).expect(name);

        let (_dir, unknown) = file(name, &text.replace("outbox", "outbx"));
        let error = Settings::load(NodeKind::Runner, &unknown).expect_err("a typo").to_string();
        assert!(error.contains("`outbx`"), "{error}");
    }
}

#[test]
fn two_values_for_a_setting_are_refused() {
    let (_dir, sources) = file("a.yaml", "outbox.backoff_ms: 7\noutbox: { backoff_ms: 8 }\n");
    let error = Settings::load(NodeKind::Runner, &sources).expect_err("two values").to_string();
    assert!(error.ends_with("`outbox.backoff_ms` has two values: remove one of them"), "{error}");
}

#[test]
fn a_repeated_name_in_json_is_refused() {
    let (_dir, sources) = file("a.json", r#"{ "outbox": { "backoff_ms": 7 }, "outbox": {} }"#);
    let error = Settings::load(NodeKind::Runner, &sources).expect_err("two groups").to_string();
    assert!(error.contains("an object has the field `outbox` twice"), "{error}");
}

#[test]
fn a_path_with_backslashes_in_toml_is_unchanged_or_refused() {
    for path in [r"C:\events", r"C:\x86"] {
        let (_dir, sources) = file("a.toml", &format!("# {path}\ndata = \"{path}\"\n"));
        let error = Settings::load(NodeKind::Runner, &sources).expect_err(path).to_string();
        assert!(error.contains("line 2: the escapes"), "{error}");

        for written in [format!("'{path}'"), format!("{path:?}")] {
            let (_dir, sources) = file("a.toml", &format!("data = {written}\n"));
            assert_eq!(Settings::load(NodeKind::Runner, &sources).expect(path).text(Key::Data), path);
        }
    }
}

#[test]
fn a_file_that_was_saved_on_windows_gives_the_same_settings() {
    let texts = [
        ("a.toml", "data = \"\"\"\na\nb\"\"\"\n"),
        ("a.yaml", "data: |-\n  a\n  b\n"),
        ("a.json", "{\n\"data\": \"a\\nb\"\n}\n"),
    ];
    for (name, text) in texts {
        let (_dir, sources) = file(name, &format!("\u{feff}{}", text.replace('\n', "\r\n")));
        let settings = Settings::load(NodeKind::Runner, &sources).expect(name);
        assert_eq!(settings.text(Key::Data), "a\nb", "{name}");
    }
}

#[test]
fn all_file_types_give_the_same_settings() {
    let texts = [
        ("a.toml", "adopt = true\nlisten = \"127.0.0.1:9\"\n[outbox]\nbackoff_ms = 7\n"),
        ("a.yaml", "adopt: true\nlisten: 127.0.0.1:9\noutbox:\n  backoff_ms: 7\n"),
        ("a.yml", "adopt: true\nlisten: 127.0.0.1:9\noutbox: { backoff_ms: 7 }\n"),
        ("a.json", r#"{ "adopt": true, "listen": "127.0.0.1:9", "outbox": { "backoff_ms": 7 } }"#),
    ];
    for (name, text) in texts {
        let (_dir, sources) = file(name, text);
        let settings =
            Settings::load(NodeKind::Runner, &sources).unwrap_or_else(|error| panic!("{name}: {error}"));
        let values =
            (settings.is_on(Key::Adopt), settings.text(Key::Listen), settings.number(Key::OutboxBackoffMs));
        assert_eq!(values, (true, "127.0.0.1:9", 7), "{name}");
    }
}

#[test]
fn the_path_of_the_file_can_be_in_the_environment() {
    let (_dir, sources) = file("a.toml", "replicas = 3");
    let path = sources.file.expect("a file").display().to_string();
    let settings =
        Settings::load(NodeKind::Projection, &env(&[("PROJECTION_CONFIG", &path)])).expect("settings");
    assert_eq!(settings.number(Key::Replicas), 3);
}

#[test]
fn an_empty_variable_means_no_file() {
    let settings = Settings::load(NodeKind::Runner, &env(&[("RUNNER_CONFIG", "")])).expect("settings");
    assert!(settings.all().all(|(_, _, origin)| *origin == Origin::Default));
}

#[test]
fn errors_contain_the_name_of_the_file() {
    let error_of = |name: &str, text: &str| {
        let (_dir, sources) = file(name, text);
        Settings::load(NodeKind::Runner, &sources).expect_err("an error").to_string()
    };
    assert!(error_of("a.ini", "").contains("a.ini: unsupported file type; use .toml"));
    assert!(error_of("a.toml", "= 1").contains("a.toml: "), "{}", error_of("a.toml", "= 1"));
    assert!(error_of("a.yaml", "a: b: c").contains("a.yaml: "));
    assert!(error_of("a.json", "[1]").contains("a.json: the file must contain names with values"));
    let missing = SettingSources { file: Some("missing.toml".into()), ..SettingSources::default() };
    assert!(
        Settings::load(NodeKind::Runner, &missing)
            .expect_err("an error")
            .to_string()
            .starts_with("missing.toml: ")
    );
}

#[test]
fn an_unknown_name_is_reported_with_a_suggestion() {
    let sources = env(&[("RUNNER_GATE__BACH", "5"), ("RUNNER_COLOUR", "red")]);
    assert_eq!(
        diagnostics(NodeKind::Runner, &sources),
        [
            "unknown setting `colour` of a runner node (env:RUNNER_COLOUR); `cloudlysis serve runner --dump-config` \
             lists all settings",
            "unknown setting `gate.bach` of a runner node (env:RUNNER_GATE__BACH); did you mean `gate.batch`?",
        ]
    );
    assert_eq!(
        diagnostics(NodeKind::Gateway, &flags(&[("gate.batch", "5")])),
        [
            "a gateway node has no setting `consumer.batch` (flag); nodes with this setting: projection, runner, sink"
        ]
    );
    assert_eq!(
        diagnostics(NodeKind::Runner, &flags(&[("gate", "5")])),
        [
            "unknown setting `gate` of a runner node (flag); `cloudlysis serve runner --dump-config` lists all settings"
        ]
    );
}

#[test]
fn variables_of_kubernetes_and_github_are_ignored() {
    let sources = env(&[
        ("RUNNER_OS", "Linux"),
        ("RUNNER_PORT", "tcp://10.0.0.1:80"),
        ("RUNNER_PORT_80_TCP_ADDR", "10.0.0.1"),
        ("RUNNER_SERVICE_HOST", "10.0.0.1"),
        ("RUNNER_SERVICE_PORT_HTTP", "80"),
    ]);
    assert!(Settings::load(NodeKind::Runner, &sources).is_ok());
}

#[test]
fn an_invalid_value_is_reported_with_its_origin_and_the_allowed_values() {
    let diagnostic_of = |name, value| diagnostics(NodeKind::Runner, &flags(&[(name, value)])).concat();
    assert_eq!(
        diagnostic_of("consumer.batch", "0"),
        "setting `consumer.batch` is 0 (flag); expected an integer from 1 to 10000"
    );
    assert_eq!(
        diagnostic_of("consumer.batch", "many"),
        "setting `consumer.batch` is \"many\" (flag); expected an integer from 1 to 10000"
    );
    assert_eq!(
        diagnostic_of("adopt", "yes"),
        "setting `adopt` is \"yes\" (flag); expected `true` or `false`"
    );
    assert_eq!(
        diagnostic_of("dispatch", "hand"),
        "setting `dispatch` is \"hand\" (flag); expected `commit` or `broker`"
    );
    assert!(diagnostic_of("data", "").ends_with("expected a string of 1 to 4096 bytes"));
    let (_dir, sources) = file("a.yaml", "gate:\n  batch: \"64\"\n");
    assert!(diagnostics(NodeKind::Runner, &sources)[0].contains("`consumer.batch` is \"64\" (file:"));
}

#[test]
fn invalid_addresses_are_refused() {
    let node = "expected http://host:port";
    for (kind, name, value, allowed) in [
        (NodeKind::Runner, "gateway", "nonsense", node),
        (NodeKind::Runner, "gateway", "ftp://x", node),
        (NodeKind::Runner, "gateway", "http://", node),
        (NodeKind::Runner, "gateway", "http://host:port", node),
        (NodeKind::Gateway, "aggregate", "http://a,b", node),
        // A path would be ignored.
        (NodeKind::Runner, "gateway", "http://a/shop", node),
        (
            NodeKind::Gateway,
            "projection",
            "http://a,b",
            "expected http://host:port or https://host:port, several separated by commas",
        ),
        (NodeKind::Aggregate, "broker", "http://x", "expected nats://host:port, several separated by commas"),
        (NodeKind::Aggregate, "broker", "", "expected nats://host:port, several separated by commas"),
    ] {
        let diagnostic = diagnostics(kind, &flags(&[(name, value)])).concat();
        let expected = format!("setting `{name}` is \"{value}\" (flag); {allowed}");
        assert!(diagnostic.starts_with(&expected), "{diagnostic}");
    }
    let valid = flags(&[("projection", "http://a:1,https://b"), ("aggregate", "http://[::1]:80,http://b")]);
    assert!(Settings::load(NodeKind::Gateway, &valid).is_ok());
}

#[test]
fn contradicting_values_are_refused() {
    assert_eq!(
        diagnostics(NodeKind::Runner, &flags(&[("consumer.heartbeat_ms", "16000")])),
        [
            "setting `consumer.heartbeat_ms` is 16000 (flag); it must be at most half of `consumer.pull_expires_ms`, \
             which is 30000"
        ]
    );
    assert_eq!(diagnostics(NodeKind::Runner, &flags(&[("command_deadline_ms", "40000")])).len(), 1);
    assert_eq!(diagnostics(NodeKind::Aggregate, &flags(&[("commands.backoff_ms", "2000")])).len(), 1);
}

#[test]
fn only_a_combined_runner_can_dispatch_in_its_commit() {
    let partial = flags(&[("mode", "saga"), ("hand_over", "commit")]);
    assert_eq!(
        diagnostics(NodeKind::Runner, &partial),
        ["setting `dispatch` is \"commit\" (flag); it must be `broker` when `mode` is `saga`"]
    );
    let mode = |values| Settings::load(NodeKind::Runner, &flags(values)).expect("settings").mode();
    assert_eq!(mode(&[("mode", "saga")]), Mode::Sagas);
    assert_eq!(mode(&[("mode", "effect"), ("hand_over", "broker")]), Mode::Effects);
    assert_eq!(mode(&[]), Mode::Combined(Dispatch::Commit));
    assert_eq!(mode(&[("hand_over", "broker")]), Mode::Combined(Dispatch::Broker));
}

#[test]
fn the_printed_settings_of_every_node_can_be_loaded_again() {
    let runners =
        [&[("mode", "saga")][..], &[("mode", "effect")], &[]].map(|values| (NodeKind::Runner, values));
    let other_nodes =
        [NodeKind::Aggregate, NodeKind::Projection, NodeKind::Gateway].map(|node| (node, &[][..]));
    for (node, values) in runners.into_iter().chain(other_nodes) {
        let printed = Settings::load(node, &flags(values)).expect("settings").to_toml();
        let (_dir, sources) = file("shown.toml", &printed);
        let reloaded = Settings::load(node, &sources).unwrap_or_else(|error| panic!("{values:?}: {error}"));
        let lines = |text: &str| {
            text.lines().map(|line| line.split("  #").next().map(str::to_owned)).collect::<Vec<_>>()
        };
        assert_eq!(lines(&reloaded.to_toml()), lines(&printed));
    }
}

#[test]
fn limits_of_numbers_are_inclusive() {
    for key in Key::ALL {
        let Kind::Number { min, max } = key.kind() else { continue };
        assert!(min < max, "{}", key.name());
        let allows = |value: u64| key.kind().allows(&json!(value));
        assert!(allows(min) && allows(max) && !allows(max + 1), "{}", key.name());
        assert!(min == 0 || !allows(min - 1), "{}", key.name());
    }
}

#[test]
fn printed_settings_contain_no_secrets() {
    const BROKER: &str = "nats://me:hunter2@nats:4222,nats://me:hunter2@other:4222";
    let sources = flags(&[("broker", BROKER), ("gate.batch", "64")]);
    let settings = Settings::load(NodeKind::Runner, &sources).expect("settings");
    let text = settings.to_toml();
    assert!(text.contains("broker = \"nats://***@nats:4222,nats://***@other:4222\""), "{text}");
    assert!(!text.contains("hunter2") && !settings.to_json().to_string().contains("hunter2"));
    assert!(text.contains("# flag") && text.contains("# default"), "{text}");
    let (_dir, sources) = file("again.toml", &text);
    let path = sources.file.as_deref().map(Path::display).expect("a file");
    assert_eq!(
        diagnostics(NodeKind::Runner, &sources),
        [format!(
            "setting `broker` (file:{path}) contains `***` instead of a secret: replace it with the secret, or set the \
             whole value in RUNNER_BROKER"
        )]
    );
    let sources = SettingSources { env: pairs(&[("RUNNER_BROKER", BROKER)]), ..sources };
    assert_eq!(Settings::load(NodeKind::Runner, &sources).expect("settings").number(Key::ConsumerBatch), 64);
    let json = settings.to_json();
    let entry =
        json["settings"].as_array().and_then(|all| all.iter().find(|entry| entry["name"] == "gate.batch"));
    let earlier =
        json!({ "name": "gate.batch", "value": 64, "origin": "flag", "renamed_to": "consumer.batch" });
    assert_eq!(entry, Some(&earlier));
}

#[test]
fn a_token_is_read_from_a_file_or_the_environment_and_never_printed() {
    const TOKEN: &str = "a-token-of-some-length";
    let (_dir, sources) = file("token", &format!("{TOKEN}\n"));
    let path = sources.file.expect("a file").display().to_string();
    let load = |sources: &SettingSources| Settings::load(NodeKind::Runner, sources).expect("settings");
    for sources in [flags(&[("admin.token_file", &path)]), env(&[("RUNNER_ADMIN__TOKEN", TOKEN)])] {
        let settings = load(&sources);
        let token = settings.admin_token().expect("a token").expect("a token");
        assert_eq!(token.as_str(), TOKEN);
        assert!(!format!("{settings:?} {}", settings.to_toml()).contains(TOKEN));
    }
    assert!(load(&SettingSources::default()).admin_token().expect("no fault").is_none());
    for (name, value) in [("admin.token", "short"), ("admin.token_file", "missing")] {
        let error = load(&flags(&[(name, value)])).admin_token().expect_err("no token").to_string();
        assert!(
            error.starts_with(&format!("setting `{name}` (flag): ")) && !error.contains("short"),
            "{error}"
        );
    }
    let both = [("admin.token", TOKEN), ("admin.token_file", &path)];
    let diagnostic = diagnostics(NodeKind::Runner, &flags(&both)).concat();
    assert_eq!(
        diagnostic,
        "setting `admin.token` is \"***\" (flag); it must be empty when `admin.token_file` is set"
    );
}

#[test]
fn error_messages_contain_no_passwords() {
    for invalid in
        ["http://me:secret@host", "nats://me:secret@host,nats://you:secret@other", "nats:/me:secret@host"]
    {
        let diagnostic =
            diagnostics(NodeKind::Runner, &flags(&[("broker", invalid), ("gateway", invalid)])).concat();
        assert!(diagnostic.contains("`broker` is \"") && !diagnostic.contains("secret"), "{diagnostic}");
    }
    for (name, text) in [
        ("a.yaml", "broker: [\"nats://me:secret@host\"]"),
        ("a.json", r#"{ "broker": { "url": "nats://me:secret@host" } }"#),
        ("a.toml", "broker = nats://me:secret@host"),
        ("a.yaml", "broker: nats://me:secret@host: 1"),
        ("a.json", r#"{ "broker": "nats://me:secret@host }"#),
    ] {
        let (_dir, sources) = file(name, text);
        let error = Settings::load(NodeKind::Runner, &sources).expect_err("an error").to_string();
        assert!(!error.contains("secret"), "{error}");
    }
}

#[test]
fn credentials_for_the_broker_must_not_be_set_twice() {
    let both = [("broker_credentials", "node.creds"), ("broker", "nats://token@host")];
    assert_eq!(
        diagnostics(NodeKind::Aggregate, &flags(&both)),
        [
            "setting `broker_credentials` is \"node.creds\" (flag); it must be empty when `broker` contains credentials"
        ]
    );
    let settings = Settings::load(NodeKind::Aggregate, &flags(&both[..1])).expect("settings");
    assert_eq!(settings.file(Key::BrokerCredentials), Some(Path::new("node.creds")));
}

/// With `CLOUDLYSIS_WRITE_DOCS=1` this test writes the table.
#[test]
fn the_table_of_settings_in_the_documentation_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/settings.md");
    let text = fs::read_to_string(&path).expect("the documentation");
    let (before, _) = text.split_once("| setting |").expect("a table");
    let expected = format!("{before}{}", shown::table());
    if std::env::var_os("CLOUDLYSIS_WRITE_DOCS").is_some() {
        fs::write(&path, expected).expect("written");
    } else {
        assert_eq!(
            text, expected,
            "docs/reference/settings.md is outdated; run this test with CLOUDLYSIS_WRITE_DOCS=1 to update it"
        );
    }
}

#[test]
fn the_address_of_the_broker_has_a_second_variable() {
    let url = ("RUNNER_NATS_URL", "nats://broker.example:4222");
    let settings = Settings::load(NodeKind::Runner, &env(&[url])).expect("settings");
    let (_, value, origin) = settings.all().find(|(key, _, _)| *key == Key::Broker).expect("the broker");
    assert_eq!((value, origin), (&json!("nats://broker.example:4222"), &Origin::Env(url.0.to_owned())));
    let both = env(&[url, ("RUNNER_BROKER", "nats://user:password@other.example:4222")]);
    assert_eq!(
        diagnostics(NodeKind::Runner, &both),
        [
            "setting `broker` is \"***\" (env:RUNNER_NATS_URL); it must be omitted, because RUNNER_BROKER is also set"
        ]
    );
    let more = [("RUNNER_BROKER", "nats://other.example:4222"), ("RUNNER_GATE__BATCH", "0")];
    assert_eq!(diagnostics(NodeKind::Runner, &env(&[&[url][..], &more].concat())).len(), 2, "all at once");
}

#[test]
fn errors_of_files_and_variables_contain_no_secrets() {
    let (_dir, sources) =
        file("runner.toml", "partition = 1\n[admin]\ntoken = \"very-secret-token-of-mine\n");
    let error = Settings::load(NodeKind::Runner, &sources).expect_err("no such text").to_string();
    assert!(error.contains("line 3: ") && !error.contains("very-secret"), "{error}");

    let (_dir, object) = file("runner.toml", "[broker]\npassword = \"very-secret\"\n");
    let error = diagnostics(NodeKind::Runner, &object).concat();
    assert!(error.contains("setting `broker` is \"***\"") && !error.contains("very-secret"), "{error}");

    let nested = env(&[("RUNNER_BROKER__PASSWORD", "very-secret")]);
    let error = diagnostics(NodeKind::Runner, &nested).concat();
    assert!(error.contains("unknown setting `broker.password`") && !error.contains("very-secret"), "{error}");
}

#[test]
fn a_misplaced_secret_is_not_printed() {
    for text in [
        "admin: { token: 918273645091827364509182736450 }",
        "admin: { token: 09182736450 }",
        "{ admin.token:9182736450 }",
        "broker: nats://me:9182736450",
    ] {
        let (_dir, sources) = file("a.yaml", text);
        let error = Settings::load(NodeKind::Runner, &sources).expect_err(text).to_string();
        assert!(!error.contains("9182736450"), "{error}");
    }
}

#[test]
fn earlier_names_are_accepted_in_every_layer() {
    let renamed_keys: Vec<_> = Key::ALL.iter().filter_map(|key| Some((*key, key.earlier_name()?))).collect();
    assert_eq!(renamed_keys.len(), super::key::RENAMED.len(), "every current name exists");
    for (key, earlier) in renamed_keys {
        let value = &*key.default();
        let variable = format!("RUNNER_{}", earlier.replace('.', "__").to_uppercase());
        let toml = if matches!(key.kind(), Kind::Number { .. }) {
            format!("{earlier} = {value}\n")
        } else {
            format!("{earlier} = \"{value}\"\n")
        };
        let (_dir, from_file) = file("earlier.toml", &toml);
        for sources in [from_file, env(&[(&variable, value)]), flags(&[(earlier, value)])] {
            let settings = Settings::load(NodeKind::Runner, &sources).expect(earlier);
            assert_eq!(settings.value(key).to_string().trim_matches('"'), value, "{earlier}: {sources:?}");
        }
    }
}

#[test]
fn an_earlier_name_beside_the_current_one_is_refused() {
    let (_dir, both) = file("both.yaml", "gate:\n  batch: 1\nconsumer:\n  batch: 2\n  heartbeat_ms: 600\n");
    let error = Settings::load(NodeKind::Runner, &both).expect_err("two values").to_string();
    assert!(
        error.ends_with("`gate.batch` is the earlier name of `consumer.batch`: remove one of them"),
        "{error}"
    );
    let both = env(&[("RUNNER_CONSUMER__BATCH", "1"), ("RUNNER_GATE__BATCH", "2")]);
    assert_eq!(
        diagnostics(NodeKind::Runner, &both),
        [
            "setting `consumer.batch` is 2 (env:RUNNER_GATE__BATCH); it must be omitted, because RUNNER_CONSUMER__BATCH is \
             also set"
        ]
    );
    let (_dir, groups) = file("groups.yaml", "gate:\n  batch: 1\nconsumer:\n  heartbeat_ms: 600\n");
    assert_eq!(
        Settings::load(NodeKind::Runner, &groups).expect("one value each").number(Key::ConsumerBatch),
        1
    );
}
