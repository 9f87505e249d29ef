//! Tests with manifests of an example shop: correct ones, and every kind of error.

mod addresses;
mod definitions;
mod documented;
mod erasure;
mod for_rows;
mod json_schema;
mod outside;
mod refused;
mod remedies;
mod requests;
mod schedules;
mod shorthands;
mod types;

use super::{App, CallLimits, Diagnostic, EffectRequest, SecretPart, SourceFile};
use crate::program::Gas;
use crate::shop::shop_files;
use serde_json::json;
use std::collections::BTreeMap;

fn file(path: &str, text: &str) -> SourceFile {
    SourceFile { path: path.to_owned(), text: text.to_owned() }
}

/// Loads the shop with one file replaced. Returns every error as `file@text: message (help)`.
fn errors_with(path: &str, text: &str) -> Vec<String> {
    let mut files = shop_files();
    match files.iter_mut().find(|file| file.path == path) {
        Some(file) => file.text = text.to_owned(),
        None => files.push(file(path, text)),
    }
    let show = |error: &Diagnostic| {
        let source = &files.iter().find(|file| file.path == error.file).map_or("", |file| file.text.as_str());
        let at = source.get(error.span.start..error.span.end).unwrap_or_default();
        let help = error.help.as_ref().map(|help| format!(" ({help})")).unwrap_or_default();
        format!("{}@{at}: {}{help}", error.file, error.message)
    };
    App::load(&files, &BTreeMap::new()).err().unwrap_or_default().iter().map(show).collect()
}

#[test]
fn the_shop_is_loaded() {
    let app = App::load(&shop_files(), &BTreeMap::new()).unwrap_or_else(|errors| panic!("{errors:#?}"));
    assert_eq!(app.aggregates.len(), 2);
    assert_eq!(app.projections.len(), 3);
    assert_eq!(app.effects.len(), 4);
    assert!(
        app.egress.allows("http", "127.0.0.1:7070").is_ok()
            && app.egress.allows("http", "127.0.0.1:7071").is_err()
    );
    let saga = app.sagas.values().next().expect("a saga");
    assert_eq!(saga.aggregates().len(), 1);
    assert_eq!(saga.effects().len(), 4);
    assert_eq!(app.dev_services[0].command.last().map(String::as_str), Some("127.0.0.1:7070"));
}

#[test]
fn a_saga_reacts_to_an_event_that_is_named_like_an_outcome() {
    let saga = "saga: offer\ncorrelate: { order.accepted: event.aggregate_id }\nstarts_on: [order.accepted]\n\
                on_event: { order.accepted: { complete: true } }\n";
    let errors = errors_with("sagas/offer.yaml", saga);
    assert!(errors.iter().all(|error| error.contains("`order` has no event `accepted`")), "{errors:?}");
}

#[test]
fn variables_can_be_overridden() {
    let overrides = [("services", "http://example.test:1"), ("services_host", "example.test:1")];
    let overrides = overrides.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let app = App::load(&shop_files(), &overrides).expect("loads");
    assert!(app.egress.allows("http", "example.test:1").is_ok());
}

#[test]
fn unknown_fields_are_errors_with_a_suggestion() {
    let text = "aggregate: cart\ninital_state: {}\ncommands: {}\nevents: {}\n";
    assert_eq!(
        errors_with("aggregates/cart.yaml", text),
        [
            "aggregates/cart.yaml@a: `initial_state` is missing from this aggregate",
            "aggregates/cart.yaml@inital_state: unknown field `inital_state` in this aggregate (did you mean \
             `initial_state`?)",
        ]
    );
}

#[test]
fn errors_list_the_steps_of_a_cycle() {
    let text = "aggregate: cart\ninitial_state: {}\nevents: { added: {} }\ncommands:\n  add:\n    steps: { a: b + 1, b: c + 1, c: a + 1 }\n    cases: [{ events: [{ type: added, payload: = a }] }]\n";
    assert_eq!(
        errors_with("aggregates/cart.yaml", text),
        ["aggregates/cart.yaml@a: steps form a cycle: a → b → c → a (a step cannot depend on itself, \
          directly or through other steps)"]
    );
}

#[test]
fn errors_in_expressions_have_their_exact_position() {
    let text = "aggregate: cart\ninitial_state: {}\nevents: { added: {} }\ncommands:\n  add:\n    when: comand.payload.qty > 0\n    events: [{ type: added, payload: \"= command.payload.qty +\" }]\n";
    let errors = errors_with("aggregates/cart.yaml", text);
    assert_eq!(errors[0], "aggregates/cart.yaml@comand: unknown variable `comand` (did you mean `command`?)");
    assert!(errors[1].contains("cannot be parsed"), "{errors:?}");
}

#[test]
fn references_across_files_must_resolve() {
    let saga = include_str!("../../../../../examples/shop/sagas/checkout.yaml");
    let broken = saga
        .replace("{ order: event", "{ order.order_plced: event")
        .replace("starts_on: [order.order_placed]", "starts_on: []")
        .replace("effect: charge_card", "effect: charge_crd")
        .replace("charge.succeeded:", "charge.suceeded:");
    let errors = errors_with("sagas/checkout.yaml", &broken).join("\n");
    for expected in [
        "`order.order_placed` is missing from `correlate`",
        "`order` has no event `order_plced` (did you mean `order_placed`?)",
        "unknown effect `charge_crd` (did you mean `charge_card`?)",
        "work item `charge` has no outcome `suceeded` (the outcome of `charge` is `succeeded` or `failed`)",
    ] {
        assert!(errors.contains(expected), "{expected} in\n{errors}");
    }
    let projection =
        "projection: p\non:\n  ordr.order_placed:\n    view_id: event.aggregate_id\n    project: {}\n";
    assert_eq!(
        errors_with("projections/p.yaml", projection),
        ["projections/p.yaml@ordr.order_placed: unknown aggregate `ordr` (did you mean `order`?)"]
    );
}

/// An application that has only the effect `e`. The whole shop would take most of the time of a test.
fn app_with_effect(effect: &str) -> App {
    let mut files = shop_files();
    files.retain(|file| file.path == "app.yaml");
    files.push(file("effects/e.yaml", &format!("effect: e\n{effect}")));
    App::load(&files, &BTreeMap::new()).unwrap_or_else(|errors| panic!("{errors:#?}"))
}

/// The request that an effect builds for an order, or the error.
fn request_of(effect: &str, order: &str) -> String {
    let app = app_with_effect(effect);
    let command = json!({ "tenant_id": "acme", "payload": { "order": order } });
    let effect = app.effects.iter().find(|(name, _)| name.as_str() == "e").expect("the effect").1;
    match effect.request(&command, &mut Gas::new(10_000)) {
        Ok(request) => format!("{request:?}"),
        Err(error) => error.to_string(),
    }
}

/// The key for the limits of an effect and an order, or the error.
fn limits_key(key: &str, order: &str) -> String {
    let mut files = shop_files();
    files.push(file(
        "effects/e.yaml",
        &format!("effect: e\nbuiltin: {{}}\nlimits: {{ {key} in_flight_max: 2 }}\n"),
    ));
    let app = App::load(&files, &BTreeMap::new()).unwrap_or_else(|errors| panic!("{errors:#?}"));
    let effect = app.effects.iter().find(|(name, _)| name.as_str() == "e").expect("the effect").1;
    let limits = effect.limits.as_ref().expect("limits");
    assert_eq!(limits.each, CallLimits { in_flight_max: Some(2), rate: None });
    let command = json!({ "tenant_id": "acme", "payload": { "order": order, "cents": 5 } });
    limits.key(&command, &mut Gas::new(10_000)).unwrap_or_else(|error| error.to_string())
}

#[test]
fn the_key_of_limits_is_an_expression() {
    assert_eq!(limits_key("", "o-1"), "");
    assert_eq!(limits_key("key: = command.tenant_id,", "o-1"), "acme");
    assert_eq!(limits_key("key: command.payload.cents,", "o-1"), "5");
    let order = "key: \"= command.tenant_id + ':' + command.payload.order\",";
    assert_eq!(limits_key(order, "o-1"), "acme:o-1");
    assert!(limits_key(order, &"x".repeat(256)).contains("261 bytes; at most 256 are allowed"));
    assert!(limits_key("key: = command.payload,", "o-1").contains("must be a string or a number"));
    assert!(limits_key("key: = command.payload.card,", "o-1").contains("card"));
}

#[test]
fn each_provider_has_its_own_request() {
    let nats = "nats: { subject: \"= 'mail.' + command.payload.order\", headers: { X: = command.tenant_id }, body: [1] }";
    assert_eq!(
        request_of(nats, "o-1"),
        r#"Nats(NatsRequest { subject: "mail.o-1", headers: [("x", "acme")], secret_headers: [], body: Some(Array [Number(1)]) })"#
    );
    let builtin = "builtin: { status: \"= command.payload.order == 'bad' ? 422 : 201\", delay_ms: 5 }";
    assert_eq!(
        request_of(builtin, "o-1"),
        "Builtin(BuiltinRequest { status: 201, body: Null, delay_ms: 5 })"
    );
    assert!(request_of(builtin, "bad").contains("422"));
    let odd = "builtin: { status: = command.payload.order }";
    assert!(request_of(odd, "o-1").contains("the status is \"o-1\", but must be a number from 100 to 599"));
}

#[test]
fn effects_of_one_host_or_subject_have_one_upstream() {
    let http = |url: &str| format!("http: {{ method: GET, url: \"{url}\" }}");
    for (provider, upstream) in [
        (http("https://me:pw@Pay.test/x?y#z"), Some("pay.test:443")),
        (http("http://[::1]/x"), Some("[::1]:80")),
        (http("http://[::1]:8080"), Some("[::1]:8080")),
        (http("= 'http://' + command.payload.host"), Some("e")),
        ("nats: { subject: pay.card }".into(), Some("nats:pay.card")),
        ("nats: { subject: \"= 'pay.' + command.payload.card\" }".into(), Some("e")),
        ("nats: { subject: pay.card }\nupstream: bank".into(), Some("bank")),
        ("nats: { subject: pay.card }\nupstream: = command.tenant_id".into(), Some("e")),
        ("builtin: {}".into(), None),
    ] {
        let mut files = shop_files();
        let egress = "egress:\n  - pay.test:443\n  - \"[::1]:80\"\n  - \"[::1]:8080\"\n  - nats:pay.>\n";
        for file in files.iter_mut().filter(|file| file.path == "app.yaml") {
            file.text = file.text.replace("egress:\n", egress);
        }
        files.push(file("effects/e.yaml", &format!("effect: e\n{provider}\n")));
        let app = App::load(&files, &BTreeMap::new()).unwrap_or_else(|errors| panic!("{errors:#?}"));
        let effect = app.effects.iter().find(|(name, _)| name.as_str() == "e").expect("the effect").1;
        assert_eq!(effect.upstream(), upstream, "{provider}");
    }
}

#[test]
fn a_request_contains_only_the_names_of_secrets() {
    let mut files = shop_files();
    let headers = "{ Authorization: \"Bearer ${secret:a_1}-${secret:b}!\", x: plain }";
    let effect =
        format!("effect: e\nhttp: {{ method: GET, url: http://127.0.0.1:7070/x, headers: {headers} }}\n");
    files.push(file("effects/e.yaml", &effect));
    let app = App::load(&files, &BTreeMap::new()).unwrap_or_else(|errors| panic!("{errors:#?}"));
    let effect = app.effects.iter().find(|(name, _)| name.as_str() == "e").expect("the effect").1;
    let [header] = effect.secret_headers() else { panic!("{:?}", effect.secret_headers()) };
    let secrets = header.parts.iter().filter(|part| matches!(part, SecretPart::Secret(_)));
    assert_eq!(secrets.map(ToString::to_string).collect::<Vec<_>>(), ["${secret:a_1}", "${secret:b}"]);
    let request = effect.request(&json!({}), &mut Gas::new(1_000)).expect("a request");
    let EffectRequest::Http(request) = request else { panic!("{request:?}") };
    assert_eq!(request.headers, [("x".to_owned(), "plain".to_owned())]);
    assert_eq!(request.secret_headers[0], *header);
}

#[test]
fn only_targets_in_egress_are_allowed() {
    let mut files = shop_files();
    let egress =
        "app: shop\nvars: { services: \"https://a.test\" }\negress: [\"a.test:443\", \"nats:pay.*\"]\n";
    for file in files.iter_mut().filter(|file| file.path == "app.yaml") {
        file.text = egress.to_owned();
    }
    let app = App::load(&files, &BTreeMap::new()).expect("loads");
    assert!(
        app.egress.allows("http", "a.test:443").is_ok() && app.egress.allows("http", "nats:pay.*").is_err()
    );
    for (subject, is_allowed) in
        [("pay.card", true), ("pay.card.x", false), ("pay", false), ("a.test:443", false)]
    {
        assert_eq!(app.egress.allows_subject(subject), is_allowed, "{subject}");
    }
}

/// A saga that sets these timers and reacts to `late`.
fn timers(timers: &str) -> String {
    format!(
        "saga: s\ncorrelate: {{ order.order_placed: event.aggregate_id }}\nstarts_on: [order.order_placed]\non_event:\n  order.order_placed: {{ timers: [{timers}] }}\n  late.fired: {{ complete: true }}\n  signal.now: {{ complete: true }}\n"
    )
}

#[test]
fn a_saga_can_wait_for_timers_and_signals() {
    assert_eq!(errors_with("sagas/s.yaml", &timers("{ name: late, after: 2h 30m }")), [""; 0]);
    assert_eq!(errors_with("sagas/s.yaml", &timers("{ name: late, at: = event.payload.until }")), [""; 0]);
}

#[test]
fn errors_in_manifests_are_reported() {
    for (path, text, expected) in [
        (
            "effects/e.yaml",
            "effect: e\nhttp: { method: FETCH, url: http://127.0.0.1:7070/x }\n",
            "unknown method `FETCH`",
        ),
        (
            "effects/e.yaml",
            "effect: e\nhttp: { method: GET, url: \"${var:servces}\" }\n",
            "unknown variable `${var:servces}` (did you mean `${var:services}`?)",
        ),
        (
            "effects/e.yaml",
            "effect: e\nhttp: { method: GET, url: http://127.0.0.1:7070/x }\ntimeout_ms: soon\n",
            "integer",
        ),
        (
            "effects/e.yaml",
            "effect: e\nhttp: { method: GET, url: http://127.0.0.1:7070/x, headers: { Idempotency-Key: mine } }\n",
            "cannot be set: the name is invalid or reserved",
        ),
        (
            "effects/e.yaml",
            "effect: e\nhttp: { method: GET, url: http://127.0.0.1:7070/x }\nretry: { total_ms_max: 0 }\n",
            "@0: expected an integer from 1 to 2592000000",
        ),
        (
            "effects/e.yaml",
            "effect: e\nbuiltin: {}\nupstream: nobody\n",
            "@nobody: `builtin` calls no service, so it cannot have an `upstream`",
        ),
        ("effects/e.yaml", "effect: e\nbuiltin: {}\nlimits: {}\n", "`limits` sets no limit"),
        (
            "effects/e.yaml",
            "effect: e\nbuiltin: {}\nlimits: { in_flight_max: 0 }\n",
            "@0: expected an integer from 1 to 10000",
        ),
        (
            "effects/e.yaml",
            "effect: e\nbuiltin: {}\nlimits: { per_second: 0.5 }\n",
            "@0.5: expected an integer from 1 to 10000",
        ),
        (
            "effects/e.yaml",
            "effect: e\nbuiltin: {}\nlimits: { in_flight_max: 1, burst: 2 }\n",
            "@2: `burst` requires `per_second`",
        ),
        (
            "effects/e.yaml",
            "effect: e\nbuiltin: {}\nlimits: { key: = event.id, in_flight_max: 1 }\n",
            "event",
        ),
        (
            "effects/e.yaml",
            "effect: e\nbuiltin: {}\nlimits: { per_hour: 1, in_flight_max: 1 }\n",
            "unknown field `per_hour` in this limits (allowed: key, in_flight_max, per_second, per_minute, burst, scope)",
        ),
        (
            "effects/e.yaml",
            "effect: e\nbuiltin: {}\nlimits: { per_second: 1, per_minute: 2 }\n",
            "@2: only one of",
        ),
        (
            "effects/e.yaml",
            "effect: e\nworker: {}\nlimits: { in_flight_max: 2 }\n",
            "write `at_once` in `worker`",
        ),
        ("effects/e.yaml", "effect: e\nworker: { key: = command.tenant_id }\n", "`key` requires `at_once`"),
        (
            "effects/e.yaml",
            "effect: e\nworker: { at_once: 1, key: account }\n",
            "`key` must be an expression",
        ),
        ("effects/e.yaml", "effect: e\nworker: { head_start: 31d }\n", "is not between"),
        (
            "effects/e.yaml",
            "effect: e\nhttp: { method: GET, url: \"http://x/${secret:k}\" }\n",
            "@\"http://x/${secret:k}\": a secret cannot be used here (secrets are allowed only in `headers`",
        ),
        (
            "effects/e.yaml",
            "effect: e\nhttp: { method: GET, url: http://127.0.0.1:7070/x, headers: { a: \"= '${secret:k}'\" } }\n",
            "a secret cannot be used in an expression",
        ),
        (
            "effects/e.yaml",
            "effect: e\nhttp: { method: GET, url: http://127.0.0.1:7070/x, headers: { a: \"${secret:My Key}\" } }\n",
            "the name of the secret is invalid",
        ),
        (
            "effects/e.yaml",
            "effect: e\nhttp: { method: GET, url: http://127.0.0.1:7070/x, headers: { a: \"${secret:k\" } }\n",
            "the name of the secret is invalid",
        ),
        (
            "effects/e.yaml",
            "effect: e\nbuiltin: { body: [\"${secret:k}\"] }\n",
            "a secret cannot be used here",
        ),
        ("effects/e.yaml", "effect: e\n", "the effect does not say how it is carried out"),
        (
            "effects/e.yaml",
            "effect: e\nhttp: { method: GET, url: http://127.0.0.1:7070/x }\nbuiltin: {}\n",
            "only one of `http`, `nats`, `worker` and `builtin`",
        ),
        (
            "effects/e.yaml",
            "effect: e\nnats: { subject: x, headers: { Nats-Msg-Id: mine } }\n",
            "header `Nats-Msg-Id` cannot be set",
        ),
        (
            "app.yaml",
            "app: shop\nvars: { services: x, services_host: x }\negress: [\"nats:*.acme.>\"]\n",
            "`*.acme.>` overlaps `tenant.>`, which effects must not use",
        ),
        (
            "app.yaml",
            "app: shop\nvars: { services: x, services_host: x }\negress: [\"nats:a..b\"]\n",
            "`a..b` is not a valid subject filter",
        ),
        (
            "sagas/s.yaml",
            "saga: s\ncorrelate: {}\nstarts_on: []\non_event: { nonsense: {} }\n",
            "not a valid trigger",
        ),
        (
            "sagas/s.yaml",
            "saga: s\ncorrelate: { order.order_placed: event.aggregate_id }\nstarts_on: []\non_event:\n  order.order_placed: { work: [{ name: x, effect: { name: ship_parcel }, command: {} }] }\n",
            "one of `command`, `effect`, `read` and `saga`",
        ),
        ("sagas/s.yaml", &timers("{ name: late, after: soon }"), "@soon: \"soon\" is not a duration"),
        ("sagas/s.yaml", &timers("{ name: late }"), "a timer must have either `after` or `at`"),
        (
            "sagas/s.yaml",
            &timers("{ name: lat, after: 5m }"),
            "no timer is named `late` (did you mean `lat`?)",
        ),
        (
            "sagas/s.yaml",
            &timers("{ name: late, after: 5m }, { name: x, after: 1s }"),
            "nothing reacts to timer `x`",
        ),
        (
            "sagas/s.yaml",
            &timers("{ name: late, after: 5m }").replace("complete: true", "cancel: [ltae]"),
            "no timer is named `ltae` (did you mean `late`?)",
        ),
        (
            "aggregates/other.yaml",
            "aggregate: order\ninitial_state: {}\ncommands: {}\nevents: {}\n",
            "already defined",
        ),
        ("misc/x.yaml", "a: 1\n", "unexpected file or folder `misc`"),
        ("app.yaml", "app: 1shop\n", "name has '1' at byte 0"),
        ("aggregates/cart.yaml", "- 1\n", "expected an object, found a list"),
        (
            "aggregates/cart.yaml",
            "aggregate: cart\ninitial_state: {}\nevents: {}\ncommands: { add: { events: [{ type: added }] } }\n",
            "event `added` is not declared by this aggregate",
        ),
        (
            "aggregates/cart.yaml",
            "aggregate: cart\ninitial_state: {}\nevents: { command_refused: { set: {} } }\ncommands: {}\n",
            "aggregates/cart.yaml@command_refused: the event type `command_refused` is reserved",
        ),
    ] {
        let errors = errors_with(path, text).join("\n");
        assert!(errors.contains(expected), "{expected} in\n{errors}");
    }
    assert!(
        App::load(&[], &BTreeMap::new()).expect_err("empty")[0].message.contains("`app.yaml` is missing")
    );
}

#[test]
fn each_partition_has_a_part_of_the_limits_of_an_installation() {
    let text = "effect: e\nbuiltin: {}\nlimits: { scope: installation, in_flight_max: 2, per_second: 10, burst: 6 }\n";
    let app = App::load(&[file("app.yaml", "app: a"), file("effects/e.yaml", text)], &BTreeMap::new())
        .expect("valid");
    let mut limits = app.effects.values().find_map(|effect| effect.limits.clone()).expect("limits");
    assert_eq!(limits.scope, super::LimitScope::Installation);

    limits.divide(3);
    assert_eq!(limits.each, CallLimits { in_flight_max: Some(1), rate: Some(super::Rate::per_second(3, 2)) });
}
