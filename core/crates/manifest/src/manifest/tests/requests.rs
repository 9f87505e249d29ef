//! Forms, queries and credentials of HTTP effects.

use super::{App, BTreeMap, EffectRequest, Gas, errors_with, file, json, shop_files};
use crate::manifest::{Allowed, BodyFormat, Egress, Lists};
use proptest::prelude::*;
use serde_json::Value;

const URL: &str = "http://127.0.0.1:7070/x";

fn effect(fields: &str) -> String {
    format!("effect: e\nhttp: {{ method: POST, url: '{URL}', {fields} }}")
}

/// The end of the URL and the encoded body, or the error.
fn sent(fields: &str, payload: Value) -> String {
    let mut files = shop_files();
    files.push(file("effects/e.yaml", &effect(fields)));
    let app = App::load(&files, &BTreeMap::new()).unwrap_or_else(|errors| panic!("{errors:#?}"));

    let effect = &app.effects[&"e".parse().expect("a name")];
    match effect.request(&json!({ "payload": payload, "tenant_id": "acme" }), &mut Gas::new(100_000)) {
        Ok(EffectRequest::Http(request)) => {
            let body = request.body.map(|body| request.options.format.encode(&body));
            format!("{}{}", request.url.trim_start_matches(URL), body.unwrap_or_default())
        }
        other => format!("{other:?}"),
    }
}

#[test]
fn bodies_and_queries_are_encoded_as_the_manifest_says() {
    let payload = json!({ "a": [1, "x y"], "b": { "c": true, "d": null }, "e": [{ "f": "ü&" }] });
    let indexed = "a%5B0%5D=1&a%5B1%5D=x%20y&b%5Bc%5D=true&e%5B0%5D%5Bf%5D=%C3%BC%26";
    let repeated = "a=1&a=x%20y&b%5Bc%5D=true&e%5B0%5D%5Bf%5D=%C3%BC%26";
    let form_type = "headers: { Content-Type: 'application/x-www-form-urlencoded; charset=utf-8' }";

    for (fields, expected) in [
        ("form: = command.payload", indexed),
        ("form: = command.payload, lists: repeated", repeated),
        ("query: = command.payload", &format!("?{repeated}")),
        ("query: { a: null }", ""),
        ("text: '<a>\"</a>'", "<a>\"</a>"),
        ("body: a=1", "\"a=1\""),
        (&format!("{form_type}, body: = command.payload"), indexed),
        (&format!("{form_type}, body: a=1"), "a=1"),
        ("headers: { content-type: text/xml }, body: '<a/>'", "<a/>"),
        ("headers: { content-type: application/vnd.api+json }, body: a", "\"a\""),
    ] {
        assert_eq!(sent(fields, payload.clone()), expected, "{fields}");
    }
}

#[test]
fn a_value_that_cannot_be_encoded_is_an_error() {
    for (fields, payload, expected) in [
        ("form: = command.payload", json!([1]), "`form` must be an object"),
        ("query: = command.payload", json!("a=1"), "`query` must be an object"),
        ("text: = command.payload", json!({}), "`text` must be a string"),
        ("form: { metadata: = command.payload }", json!({ "x]": 1 }), "contains `[` or `]`"),
    ] {
        let result = sent(fields, payload);
        assert!(result.contains(expected), "{fields}: {result}");
    }
}

#[test]
fn invalid_fields_are_named() {
    let oauth2 = |url: &str| {
        format!("auth: {{ oauth2: {{ token_url: '{url}', client_id: a, client_secret: '${{secret:a}}' }} }}")
    };
    for (fields, expected) in [
        ("body: 1, form: { a: 1 }", "only one of `body`, `form` and `text`"),
        ("form: a=1", "expected an object or an expression"),
        ("query: { key: '${tenant_secret:a}' }", "a secret cannot be used here"),
        ("auth: { bearer: abc }", "`auth.bearer` must be a secret"),
        ("auth: { basic: { user: = command.tenant_id } }", "`auth.basic.user` cannot be an expression"),
        ("auth: { bearer: 'Bearer ${secret:a}' }", "adds the word `Bearer`"),
        ("auth: { basic: { user: 'a:b' } }", "cannot contain a colon"),
        ("tls: { ca: '${secret:a}' }", "`tls` has no effect"),
        ("auth: {}", "exactly one of"),
        ("auth: { bearer: '${tenant_secret:A}' }", "the name of the secret is invalid"),
        ("auth: { bearer: '${secret:a}' }, headers: { Authorization: x }", "is set by `auth`"),
        ("idempotency_header: Host", "invalid or reserved"),
        ("sign: { scheme: stripe, secret: '${secret:a}' }", "unknown scheme"),
        (&oauth2("https://other/token"), "`token_url` cannot be called"),
        (&oauth2("http://127.0.0.1:7070/${secret:a}"), "a secret cannot be used here"),
    ] {
        let errors = errors_with("effects/e.yaml", &effect(fields));
        assert!(matches!(&errors[..], [only] if only.contains(expected)), "{fields}: {errors:?}");
    }
}

#[test]
fn the_rule_for_public_addresses_has_a_scheme_and_leaves_listed_hosts_alone() {
    let egress = Egress::to(["10.0.0.1:443".to_owned()]).and_public("https");
    assert_eq!(egress.allows("https", "10.0.0.1:443"), Ok(Allowed::Listed));
    assert_eq!(egress.allows("HTTPS", "example.com:8443"), Ok(Allowed::IfPublic));
    for (scheme, target) in [
        ("http", "example.com:443"),
        ("https", "10.0.0.1:444"),
        ("https", "[::1]:443"),
        ("https", "a.localhost:443"),
    ] {
        assert!(egress.allows(scheme, target).is_err(), "{scheme} {target}");
    }
}

proptest! {
    #[test]
    fn each_field_of_a_form_is_one_pair(fields in prop::collection::btree_map(".*", ".*", 1..5)) {
        let form = BodyFormat::Form(Lists::Indexed).encode(&json!(fields));
        prop_assert_eq!(form.split('&').count(), fields.len());
        prop_assert!(form.split('&').all(|pair| pair.matches('=').count() == 1));
        prop_assert!(form.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~%&=".contains(&byte)));
    }
}
