//! Mistakes in the manifests of webhooks and workers.

use super::file;
use crate::manifest::App;
use std::collections::BTreeMap;

const INVOICE: &str = "
aggregate: invoice
initial_state: {}
schemas: { commands: { pay: { type: object, required: [cents], properties: { cents: { type: integer } } } } }
commands: { pay: { events: [{ type: paid }] } }
events: { paid: {} }
";

const WEBHOOK: &str = "
webhook: bank
verify: { scheme: stripe, secret: '${tenant_secret:key}' }
cases:
  - when: body.type == 'paid'
    command: { aggregate: invoice, id: = body.invoice, name: pay, payload: { cents: = body.cents } }
";

const EFFECT: &str = "effect: render\nworker: { heartbeat: 30s }\n";

/// The errors and warnings after a text was replaced in all files.
fn findings(from: &str, to: &str) -> Vec<String> {
    let files = [
        ("app.yaml", "app: billing"),
        ("aggregates/invoice.yaml", INVOICE),
        ("webhooks/bank.yaml", WEBHOOK),
        ("effects/render.yaml", EFFECT),
        ("access/worker.yaml", "role: worker\njobs: [render]"),
    ];
    let files = files.map(|(path, text)| file(path, &text.replace(from, to)));

    let found = App::load(&files, &BTreeMap::new()).map_or_else(|errors| errors, |app| app.warnings);
    found.into_iter().map(|finding| finding.message).collect()
}

#[test]
fn each_mistake_is_named() {
    assert_eq!(findings("billing", "billing"), [""; 0]);

    let hmac = |fields: &str| format!("id: = body.id\nverify: {{ scheme: hmac, header: x-sig, {fields},");
    let verify = "verify: { scheme: stripe,";
    for (from, to, message) in [
        ("stripe", "strype", "unknown scheme"),
        ("'${tenant_secret:key}'", "whsec_1", "`verify.secret` must be a secret"),
        ("stripe", "github, tolerance: 5m", "signs no time"),
        ("stripe", "stripe, header: x-sig", "unknown field `header`"),
        ("stripe", "hmac", "needs `header`"),
        ("stripe", "hmac, header: x-sig", "needs `id`"),
        (verify, &hmac("timestamp_header: t, signed: '{body}'"), "need each other"),
        (verify, &hmac("signed: '{body}.x'"), "must end with `{body}`"),
        (verify, &hmac("signed: '{url}{body}'"), "can have only `{timestamp}`"),
        ("cases:", "id: body.id\ncases:", "only one delivery would count"),
        ("cases:", "tenant: = body.account\ncases:", "the path names the tenant"),
        ("cases:", "cases:\n  - command: { aggregate: invoice, id: a, name: pay }", "never reached"),
        ("id: = body.invoice", "id: body.invoice", "`=` is missing"),
        ("body.type", "headers['X-Type']", "never has `X-Type`"),
        ("name: pay", "name: py", "`py`"),
        ("command: { aggregate:", "signal: { saga:", "unknown saga `invoice`"),
        ("cents: = body.cents", "cents: five", "cents"),
        ("= body.cents", "'${secret:key}'", "a secret cannot be used here"),
        ("heartbeat: 30s", "heartbeat: 30", "has no unit"),
        ("heartbeat: 30s", "timeout: 8d", "is not between"),
        ("30s }", "30s }\ntimeout_ms: 5000", "cannot have `timeout_ms`"),
        ("30s }", "30s }\nbuiltin: {}", "only one of"),
        ("worker: { heartbeat: 30s }", "builtin: {}", "unknown job"),
    ] {
        let found = findings(from, to);
        assert!(found.iter().any(|finding| finding.contains(message)), "{to}: {found:?}");
    }
}
