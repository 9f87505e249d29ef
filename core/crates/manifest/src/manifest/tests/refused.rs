//! Tests of errors and warnings for manifests that look right, but would have no effect or a wrong effect at run time.

use super::{App, Diagnostic, errors_with, file, shop_files, timers};
use crate::manifest::SagaDef;
use crate::program::Natives;
use std::collections::BTreeMap;

/// The errors of the shop's `app.yaml` with these entries in `egress`.
fn egress_errors(entries: &str) -> Vec<String> {
    let vars = "vars: { services: \"http://127.0.0.1:7070\", services_host: \"127.0.0.1:7070\" }";
    let text = format!("app: shop\n{vars}\negress: [\"${{var:services_host}}\", {entries}]\n");
    errors_with("app.yaml", &text)
}

#[test]
fn an_egress_entry_that_no_call_can_match_is_an_error() {
    for (entry, error) in [
        ("\"*\"", "app.yaml@\"*\": `*` has a wildcard (only `nats:` entries can have wildcards"),
        ("\"*:443\"", "`*:443` has a wildcard"),
        ("\"*.example.com:443\"", "`*.example.com:443` has a wildcard"),
        ("\"http://example.com\"", "`http://example.com` is a URL (use `host:port`"),
        ("\"http://Example.com:8080/x\"", "`http://Example.com:8080/x` is a URL"),
        ("example.com", "app.yaml@example.com: `example.com` has no port (use `example.com:443` for https"),
        ("\"example.com:\"", "`` is not a valid port (use a number from 1 to 65535)"),
        ("\"example.com:0\"", "`0` is not a valid port"),
        ("\"example.com:99999\"", "`99999` is not a valid port"),
        ("\"example.com:+80\"", "`+80` is not a valid port"),
        ("\"\"", "app.yaml@\"\": the entry is empty"),
        ("\":443\"", "`` is not a valid host"),
        ("\"10.0.0.0/8\"", "`10.0.0.0/8` has a path or is a range (use one host and one port"),
        ("\"10.0.0:80\"", "`10.0.0` is not a valid IPv4 address"),
        ("\"300.1.1.1:80\"", "`300.1.1.1` is not a valid IPv4 address"),
        ("\"::1:80\"", "`::1` is not a valid host (write an IPv6 address in brackets"),
        ("\"[::1]\"", "`[::1]` has no port"),
        ("\"[::x]:80\"", "`[::x]` is not a valid IPv6 address"),
        ("\"a b:80\"", "`a b` is not a valid host"),
        ("\"me@example.com:80\"", "`me@example.com` is not a valid host"),
        ("\".example.com:80\"", "`.example.com` is not a valid host"),
        ("\"bücher.example:80\"", "`bücher.example` is not a valid host (use letters, digits"),
        ("17", "expected a string, found a number"),
    ] {
        let errors = egress_errors(entry);
        assert!(errors.len() == 1 && errors[0].contains(error), "{entry}: {error} in {errors:#?}");
    }
}

#[test]
fn egress_entries_are_normalised_like_the_targets_of_calls() {
    for (entry, target) in [
        ("Localhost:9099", "localhost:9099"),
        ("example.com:0443", "example.com:443"),
        ("[0:0::1]:80", "[::1]:80"),
        ("[::FFFF:127.0.0.1]:80", "[::ffff:7f00:1]:80"),
        ("10.1.2.3:80", "10.1.2.3:80"),
        ("my_host-1.example.com.:80", "my_host-1.example.com.:80"),
    ] {
        let mut files = shop_files();
        for file in files.iter_mut().filter(|file| file.path == "app.yaml") {
            file.text = file.text.replace("egress:\n", &format!("egress:\n  - \"{entry}\"\n"));
        }
        let app = App::load(&files, &BTreeMap::new()).unwrap_or_else(|errors| panic!("{errors:#?}"));
        assert!(app.egress.allows("http", target).is_ok(), "{entry}: {:?}", app.egress);
    }
}

#[test]
fn a_target_that_is_never_allowed_is_an_error() {
    for (url, error) in [
        ("ftp://127.0.0.1:7070/x", "scheme `ftp` is not supported (use `http` or `https`)"),
        ("file:///etc/passwd", "scheme `file` is not supported"),
        ("/payments", "`/payments` is not a URL (it must begin with `http://` or `https://`"),
        ("\"\"", "`` is not a URL"),
        ("http:///payments", "`http:///payments` has no host"),
        ("\"https://\"", "`https://` has no host"),
        ("\"http://127.0.0.1:70700/x\"", "`70700` is not a valid port"),
        ("\"http://127.0.0.1:7070/x\\r\\ny\"", "a URL must be a string of one line"),
        ("[a]", "expected a string, found a list"),
        ("7", "expected a string, found a number"),
        (
            "http://127.0.0.1:7071/x",
            "effects/e.yaml@http://127.0.0.1:7071/x: `127.0.0.1:7071` is not in `egress` of app.yaml, so every call \
             would be refused (`egress` allows 127.0.0.1:7070)",
        ),
        ("http://me:pw@Example.com", "`example.com:80` is not in `egress`"),
        ("HTTPS://127.0.0.1", "`127.0.0.1:443` is not in `egress`"),
    ] {
        let errors =
            errors_with("effects/e.yaml", &format!("effect: e\nhttp: {{ method: GET, url: {url} }}\n"));
        assert!(errors.len() == 1 && errors[0].contains(error), "{url}: {error} in {errors:#?}");
    }
    for (subject, error) in [
        ("pay.card", "`nats:pay.card` is not in `egress` of app.yaml"),
        ("pay..card", "`pay..card` is not a valid subject"),
        ("pay.*", "`pay.*` is not a valid subject"),
        ("[a]", "expected a string, found a list"),
    ] {
        let text = format!("effect: e\nnats: {{ subject: \"{subject}\" }}\n").replace("\"[a]\"", "[a]");
        let errors = errors_with("effects/e.yaml", &text);
        assert!(errors.len() == 1 && errors[0].contains(error), "{subject}: {error} in {errors:#?}");
    }
    for url in [
        "http://127.0.0.1:7070/x",
        "HTTP://127.0.0.1:7070?x",
        "= command.payload.url",
        "http://bücher.example/only-the-call-knows-how-it-is-spelled",
    ] {
        let text = format!("effect: e\nhttp: {{ method: GET, url: \"{url}\" }}\n");
        assert_eq!(errors_with("effects/e.yaml", &text), [""; 0], "{url}");
    }
}

#[test]
fn errors_in_egress_are_reported_once() {
    let text = "app: shop\nvars: { services: \"http://127.0.0.1:7070\" }\negress: [\"127.0.0.1\"]\n";
    let errors = errors_with("app.yaml", text);
    assert!(errors.len() == 1 && errors[0].contains("`127.0.0.1` has no port"), "{errors:#?}");
    let errors = errors_with("app.yaml", &text.replace("egress: [\"127.0.0.1\"]\n", ""));
    assert!(
        errors.len() == 4 && errors[0].contains("so every call would be refused (`egress` allows nothing)"),
        "{errors:#?}"
    );
}

#[test]
fn an_unknown_placeholder_is_an_error() {
    let kinds = "use `${var:NAME}` or, in headers of effects, `${secret:NAME}`";
    for (text, error) in [
        (
            "${vra:services}",
            "`${vra:services}` is not a placeholder (did you mean `${var:services}`?)".to_owned(),
        ),
        ("${env:HOME}", format!("`${{env:HOME}}` is not a placeholder ({kinds}")),
        ("${HOME}", format!("`${{HOME}}` is not a placeholder ({kinds}")),
        ("${services}", "`${services}` is not a placeholder (did you mean `${var:services}`?)".to_owned()),
        ("${}", format!("`${{}}` is not a placeholder ({kinds}")),
        ("a ${var:services", format!("`${{var:services` is not closed ({kinds}")),
        ("${var:services}/${vra:services}", "`${vra:services}` is not a placeholder".to_owned()),
        ("= '${env:HOME}'", "`${env:HOME}` is not a placeholder".to_owned()),
    ] {
        let effect = format!("effect: e\nbuiltin: {{ body: {{ text: \"{text}\" }} }}\n");
        let errors = errors_with("effects/e.yaml", &effect);
        assert!(errors.len() == 1 && errors[0].contains(&error), "{text}: {error} in {errors:#?}");
        assert!(errors[0].starts_with(&format!("effects/e.yaml@\"{text}\":")), "{errors:#?}");
    }
    let effect = "effect: e\nbuiltin: { body: { \"${var:services}\": 1 } }\n";
    let errors = errors_with("effects/e.yaml", effect);
    assert!(errors.len() == 1 && errors[0].contains("a key cannot contain a placeholder"), "{errors:#?}");
    let app = "app: shop\nvars: { services: \"http://${var:services_host}\", services_host: \"127.0.0.1:7070\" }\n\
        egress: [\"${var:services_host}\"]\n";
    let errors = errors_with("app.yaml", app);
    assert!(errors[0].contains("variable `services` contains `${var:services_host}`"), "{errors:#?}");
    let written = "effect: e\nbuiltin: { body: { text: \"= '$' + '{HOME}'\", cost: \"$5 {x}\" } }\n";
    assert_eq!(errors_with("effects/e.yaml", written), [""; 0]);
}

#[test]
fn an_unused_variable_is_an_error() {
    let errors_of = |name: &str| {
        let vars = BTreeMap::from([(name.to_owned(), "x:1".to_owned())]);
        App::load(&shop_files(), &vars)
            .err()
            .unwrap_or_default()
            .iter()
            .map(Diagnostic::to_string)
            .collect::<Vec<_>>()
    };
    let errors = errors_of("sevrices_host");
    assert_eq!(errors.len(), 1, "{errors:#?}");
    for part in [
        "app.yaml:",
        "variable `sevrices_host` was set, but the application does not use it",
        "did you mean `services_host`?",
        "used: services, services_host",
    ] {
        assert!(errors[0].contains(part), "{part} in {errors:#?}");
    }
    assert!(errors_of("colour")[0].contains("(used: services, services_host)"), "{:?}", errors_of("colour"));
    let bare = [file("app.yaml", "app: bare\nvars: { a: x }\n")];
    let errors = App::load(&bare, &BTreeMap::from([("a".to_owned(), "y".to_owned())])).expect_err("unused");
    assert!(
        errors[0]
            .to_string()
            .contains("variable `a` was set, but the application does not use it (it uses no variables)"),
        "{errors:?}"
    );
}

#[test]
fn a_header_that_cannot_be_sent_is_an_error() {
    for (value, error) in [
        ("\"a\\r\\nx-evil: 1\"", "a header must be a string of one line"),
        ("\"a\\nb\"", "a header must be a string of one line"),
        ("\"${secret:k}\\nb\"", "a header must be a string of one line"),
        ("[a, b]", "@[a, b]: the value of a header must be a string, but this is a list"),
        ("{ a: b }", "the value of a header must be a string, but this is an object"),
        ("5", "@5: the value of a header must be a string, but this is a number (write it as text: \"5\")"),
        (
            "true",
            "the value of a header must be a string, but this is a boolean (write it as text: \"true\")",
        ),
        ("~", "the value of a header must be a string, but this is nothing"),
    ] {
        for provider in
            ["http: { method: GET, url: \"http://127.0.0.1:7070\"", "nats: { subject: = command.payload.s"]
        {
            let effect = format!("effect: e\n{provider}, headers: {{ x-a: {value} }} }}\n");
            let errors = errors_with("effects/e.yaml", &effect);
            assert!(errors.len() == 1 && errors[0].contains(error), "{value}: {error} in {errors:#?}");
        }
    }
    let http = |value: &str| {
        let effect = format!(
            "effect: e\nhttp: {{ method: GET, url: \"http://127.0.0.1:7070\", headers: {{ x-a: {value} }} }}\n"
        );
        errors_with("effects/e.yaml", &effect)
    };
    for value in ["\"caf\u{e9}\"", "\"a\\0b\""] {
        let errors = http(value);
        assert!(errors.len() == 1 && errors[0].contains("cannot be sent over HTTP"), "{value}: {errors:#?}");
    }
    assert_eq!(http("\"= command.tenant_id\""), [""; 0]);
    assert_eq!(http("\"a\\tb ~\""), [""; 0]);
}

#[test]
fn an_invalid_file_is_reported_once() {
    let charge = "effects/charge_card.yaml";
    for text in [
        "effect: charge_card\nhttp: [\n",
        "effect: charge_card\nhttp: {}\nbuiltin: {}\n",
        "effect: charge_card\nbuiltin: {}\ndelivery: soon\n",
        "effect: charge card\nbuiltin: {}\n",
    ] {
        let errors = errors_with(charge, text);
        assert!(errors.len() == 1 && errors[0].starts_with(charge), "{text}: {errors:#?}");
    }
    let mut files = shop_files();
    for file in files.iter_mut().filter(|file| file.path == charge) {
        (file.path, file.text) =
            ("effects/cards.yaml".to_owned(), "# card\neffect: charge_card  # now\nhttp: [\n".to_owned());
    }
    let errors = App::load(&files, &BTreeMap::new()).expect_err("not YAML");
    assert!(errors.len() == 1 && errors[0].file == "effects/cards.yaml", "{errors:#?}");
    let errors = errors_with("aggregates/order.yaml", "aggregate: order\ninitial_state: [\n");
    assert!(errors.len() == 1, "{errors:#?}");
    let errors = errors_with("app.yaml", "app: [\n");
    assert!(errors.len() == 1, "{errors:#?}");
}

#[test]
fn errors_in_durations_and_patterns_describe_the_format() {
    let errors = errors_with("sagas/s.yaml", &timers("{ name: late, after: 4y }"));
    assert_eq!(
        errors,
        [
            "sagas/s.yaml@4y: \"4y\" is not a duration: use `d`, `h`, `m`, `s` and `ms` (for example `500ms`, `90s`, `15m` or `2h 30m`)"
        ]
    );
    let cron = |pattern: &str| {
        let text = format!("schedule: nightly\ncron: \"{pattern}\"\neffect: {{ name: charge_card }}\n");
        errors_with("schedules/nightly.yaml", &text)
    };
    for (pattern, found) in [("* * * *", 4), ("* * * * * * *", 7), ("", 0)] {
        let errors = cron(pattern);
        let expected = format!(
            "schedules/nightly.yaml@\"{pattern}\": the pattern has {found} fields; expected five (minute, hour, day, month, day of the \
             week) or six (a second before them)"
        );
        assert_eq!(errors, [expected]);
    }
}

#[test]
fn a_duration_without_a_unit_is_an_error() {
    let path = "sagas/s.yaml";
    for (timer, error) in [
        ("after: 30", "sagas/s.yaml@30: `after: 30` has no unit (write `30s` for seconds"),
        ("after: 1.5", "`after: 1.5` has no unit"),
        ("after: 1h, grace: 10", "`grace: 10` has no unit"),
        ("after: 1h, grace: 6m", "`grace`: \"6m\" is not a duration from `0s` to `5m`"),
        ("after: 1h, grace: -5s", "`grace`: \"-5s\" is not a duration from `0s` to `5m`"),
        ("after: \"30\"", "\"30\" is not a duration"),
        ("after: [1s]", "`after` must be a duration, but this is a list"),
        ("at: 5m", "`at` is not an RFC 3339 time"),
        ("at: 2026-11-21", "`at` is not an RFC 3339 time"),
    ] {
        let errors = errors_with(path, &timers(&format!("{{ name: late, {timer} }}")));
        assert!(errors.len() == 1 && errors[0].contains(error), "{timer}: {errors:#?}");
    }
    for timer in ["after: 30s", "after: = event.payload.wait", "at: 9999-12-31T00:00:00Z"] {
        assert_eq!(errors_with(path, &timers(&format!("{{ name: late, {timer} }}"))), [""; 0], "{timer}");
    }
    let every = "schedule: s\nevery: 10\ncommand: { aggregate: order, id: x, name: place }\n";
    assert!(errors_with("schedules/s.yaml", every)[0].contains("the duration `10` has no unit (write `10s`"));
}

#[test]
fn too_many_items_in_a_program_are_an_error() {
    let many = |item: &str, count: usize| vec![item; count].join(", ");
    let timers_of = |count| timers(&many("{ name: late, after: 1s }", count));
    assert_eq!(errors_with("sagas/s.yaml", &timers_of(16)), [""; 0]);
    assert!(errors_with("sagas/s.yaml", &timers_of(17))[0].contains("17 timers; at most 16 are allowed"));
    let work = many("{ name: refund, effect: { name: refund_card } }", 1_001);
    let saga = timers_of(1).replace("{ timers:", &format!("{{ work: [{work}], timers:"));
    assert!(errors_with("sagas/s.yaml", &saga)[0].contains("1001 work items; at most 1000 are allowed"));
    let events_of = |events: &str, more: &str| {
        let text = "aggregate: cart\ninitial_state: {}\nevents: { added: {} }\ncommands:\n  add: ";
        errors_with("aggregates/cart.yaml", &format!("{text}{{ events: [{events}]{more} }}\n"))
    };
    assert_eq!(events_of(&many("{ type: added }", 16), ""), [""; 0]);
    assert!(events_of(&many("{ type: added }", 17), "")[0].contains("17 events; at most 16 are allowed"));
    // Which of these events are emitted is known only at run time.
    assert_eq!(events_of(&many("{ if: state != null, type: added }", 17), ""), [""; 0]);
    assert!(events_of("", "")[0].contains("`events` is empty"));
    let both = events_of("{ type: added }", ", refusal: { code: no, message: never }");
    assert!(both[0].contains("a command has one result"), "{both:?}");
}

/// The errors of an aggregate whose command has this single case.
fn case_errors(case: &str) -> Vec<String> {
    let text = "aggregate: cart\ninitial_state: {}\nevents: { added: {} }\ncommands:\n  add: ";
    errors_with("aggregates/cart.yaml", &format!("{text}{case}\n"))
}

#[test]
fn a_misspelt_field_of_a_refusal_or_an_event_is_an_error() {
    for (case, error) in [
        (
            "refusal: { cod: nope, message: none }",
            "@cod: unknown field `cod` in this refusal (did you mean `code`?)",
        ),
        ("refusal: { cod: nope, message: none }", "`code` is missing from this refusal"),
        ("refusal: { code: nope }", "`message` is missing from this refusal"),
        ("refusal: { code: 17, message: none }", "@17: expected a string, found a number"),
        ("refusal: nope", "@nope: expected an object, found a string"),
        (
            "events: [{ type: added, paylod: {} }]",
            "unknown field `paylod` in this event (did you mean `payload`?)",
        ),
        ("events: [{ payload: {} }]", "`type` is missing from this event"),
        ("events: { type: added }", "expected a list, found an object"),
    ] {
        let errors = case_errors(&format!("{{ {case} }}"));
        assert!(errors.iter().any(|message| message.contains(error)), "{case}: {error} in {errors:#?}");
    }
    for case in [
        "refusal: { code: = command.payload.code, message: \"no, thanks\" }",
        "refusal: = command.payload.refusal",
        "events: = command.payload.events",
        "events: [= command.payload.event, { if: state != null, type: = command.payload.type, payload: 1 }]",
    ] {
        assert_eq!(case_errors(&format!("{{ {case} }}")), [""; 0], "{case}");
    }
}

/// It is only a warning, because earlier releases accepted such a text, and their example contained one.
#[test]
fn a_text_that_is_cut_off_at_a_comma_gets_a_warning() {
    let mut files = shop_files();
    let text = "aggregate: cart\ninitial_state: {}\nevents: {}\ncommands:\n  add: { refusal: { code: no, message: a cart needs sku, qty and cents } }\n";
    files.push(file("aggregates/cart.yaml", text));
    let app = App::load(&files, &BTreeMap::new()).expect("it loads nevertheless");
    let [warning] = app.warnings.as_slice() else { panic!("{:?}", app.warnings) };
    assert_eq!(&text[warning.span.start..warning.span.end], "qty and cents");
    assert!(warning.help.as_deref().is_some_and(|help| help.contains("quotes")), "{warning}");
}

#[test]
fn a_status_cannot_mean_success_and_failure() {
    let text = "effect: ask\nbuiltin: {}\nsucceeded: [200, 409]\nfailed: [402, 409]\n";
    let errors = errors_with("effects/ask.yaml", text);
    assert!(
        errors.len() == 1 && errors[0].contains("@409: 409 is in both `succeeded` and `failed`"),
        "{errors:#?}"
    );
}

#[test]
fn an_expression_without_equals_sign_gets_a_warning() {
    let mut files = shop_files();
    let text = "projection: prices\non:\n  order.order_placed:\n    view_id: event.aggregate_id\n    project: { set: { sku: event.payload.sku, note: see event.payload } }\n";
    files.push(file("projections/prices.yaml", text));
    let app = App::load(&files, &BTreeMap::new()).expect("it loads nevertheless");
    let [warning] = app.warnings.as_slice() else { panic!("{:?}", app.warnings) };
    assert_eq!(&text[warning.span.start..warning.span.end], "event.payload.sku");
    assert!(warning.help.as_deref().is_some_and(|help| help.contains("`= event.payload.sku`")), "{warning}");
}

/// The warnings for a saga with two steps, and with these programs for the outcomes.
fn warnings_of(on_event: &str) -> Vec<String> {
    let mut files = shop_files();
    let text = format!(
        "saga: back\ncorrelate: {{ order.order_placed: event.aggregate_id }}\nstarts_on: [order.order_placed]\non_event:\n  \
         order.order_placed: {{ work: [{{ name: refund, effect: {{ name: refund_card, payload: = dyn(event.payload) }} }}, \
         {{ name: sell, command: {{ aggregate: stock, id: tea, name: sell, payload: = dyn(event.payload) }} }}] }}\n{on_event}"
    );
    files.push(file("sagas/back.yaml", &text));
    let app = App::load(&files, &BTreeMap::new()).expect("it loads nevertheless");
    app.warnings.into_iter().map(|warning| warning.message).collect()
}

#[test]
fn a_failure_without_a_reaction_gets_a_warning() {
    assert_eq!(
        warnings_of(""),
        [""; 0],
        "it reacts to neither end, and depends on none; the shop has no warnings"
    );
    let [refund, sell] =
        warnings_of("  refund.succeeded: {}\n  sell.accepted: { complete: true }\n").try_into().expect("two");
    assert!(refund.starts_with("nothing reacts to `refund.failed`"), "{refund}");
    assert!(sell.starts_with("nothing reacts to `sell.refused`"), "{sell}");
    assert_eq!(warnings_of("  refund.succeeded: {}\n  refund.failed: {}\n"), [""; 0]);
}

#[test]
fn what_a_saga_reacts_to_has_known_fields() {
    let program = |key: &str, field: &str| format!("  {key}: {{ set: {{ seen: = event.{field} }} }}\n");
    for key in ["signal.stop", "signal.go", "sell.accepted"] {
        for field in ["type", "name", "tenant_id", "timestamp", "payload"] {
            let text = program(key, field);
            let warnings = warnings_of(&text);
            assert!(!warnings.iter().any(|warning| warning.contains("has no field")), "{text}: {warnings:?}");
        }
    }
    let warnings = warnings_of(&program("signal.stop", "aggregate_id"));
    assert_eq!(warnings, ["`event` has no field `aggregate_id`"]);
}

/// Definitions that earlier releases accepted are read for the instances that started with them.
#[test]
fn stored_saga_definitions_of_earlier_releases_can_be_read() {
    let stored = r#"{"saga":"s","correlate":{"order.order_placed":"event.aggregate_id"},"starts_on":["order.order_placed"],
        "on_event":{"order.order_placed":{"timers":[{"name":"late","after":30}]},"late.fired":{"complete":true}}}"#;
    assert!(SagaDef::of_canonical(stored, None, &Natives::default()).is_ok());
}
