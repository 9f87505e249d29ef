//! The signatures and bodies of webhooks. No delivery is accepted without the key, and an accepted body can be stored.
//!
//! An input is the value of all signature headers, that of all time headers, and the body, separated by NUL bytes.

use cloudlysis_core::json::{PAYLOAD_DEPTH_MAX, is_deeper_than};
use cloudlysis_core::manifest::{App, SourceFile};
use cloudlysis_gateway::gateway::hooks::offline;
use std::collections::BTreeMap;
use std::sync::LazyLock;

const KEY: &str = "a key that no seed has";

const SCHEMES: [&str; 7] = [
    "microsoft_graph",
    "hmac, header: x-sig, prefix: h1=, timestamp_header: x-sig, timestamp_prefix: ts=",
    "standard_webhooks",
    "stripe",
    "github",
    "hmac, header: x-sig, prefix: v0=, timestamp_header: x-time",
    "hmac, header: x-sig, encoding: base64, algorithm: sha1",
];

const AGGREGATE: &str =
    "aggregate: a\ninitial_state: {}\ncommands: { c: { events: [{ type: e }] } }\nevents: { e: {} }";

static APP: LazyLock<App> = LazyLock::new(|| {
    let file = |path: String, text: String| SourceFile { path, text };
    let mut files =
        vec![file("app.yaml".into(), "app: a".into()), file("aggregates/a.yaml".into(), AGGREGATE.into())];
    for (nth, scheme) in SCHEMES.iter().enumerate() {
        let verify = format!("verify: {{ secret: '${{secret:key}}', scheme: {scheme} }}");
        let cases = "cases: [{ command: { aggregate: a, id: a, name: c } }]";
        files.push(file(
            format!("webhooks/{nth}.yaml"),
            format!("webhook: w{nth}\nid: = body.id\n{verify}\n{cases}"),
        ));
    }
    App::load(&files, &BTreeMap::new()).expect("valid manifests")
});

pub fn run(data: &[u8]) {
    let [signature, time, body] = crate::parts(data);
    for webhook in APP.webhooks.values() {
        let headers = [
            (webhook.verify.scheme.signature_header().unwrap_or("x-none"), signature),
            ("webhook-id", b"m-1"),
            ("webhook-timestamp", time),
            ("x-time", time),
        ];
        assert!(!offline::is_signed(&webhook.verify, KEY, &headers, body));
    }

    for content_type in ["application/json", "application/x-www-form-urlencoded"] {
        assert!(
            !offline::body(content_type, body).is_ok_and(|body| is_deeper_than(&body, PAYLOAD_DEPTH_MAX))
        );
    }
}
