//! The signatures of the first, second and fourth delivery are from the Python packages `standardwebhooks`, `stripe` and
//! `slack_sdk`. The others are from Python's `hmac`.

use super::*;
use cloudlysis_core::manifest::{App, SourceFile};
use std::collections::BTreeMap;
use std::time::Duration;

const KEY: &str = "whsec_c2VjcmV0LW9mLXRoZS1zZW5kZXItMDE=";
const OTHER_KEY: &str = "whsec_YW5vdGhlci1rZXktb2YtdGhlLXNlbmRlcg==";
const BODY: &str = r#"{"id":"evt_1","name":"Zoë"}"#;
const SIGNED_AT_S: u64 = 1_800_000_000;

/// The fields of `verify`, and the headers.
const DELIVERIES: [(&str, &[(&str, &str)]); 5] = [
    (
        "scheme: standard_webhooks",
        &[
            ("webhook-id", "msg_1"),
            ("webhook-timestamp", "1800000000"),
            ("webhook-signature", "v1a,AAAA v1,AAAA v1,nn00XLvLLC9T5klvzOcyQKxDyQEaOO3pVr8eYTFAz4o="),
        ],
    ),
    (
        "scheme: stripe",
        &[(
            "stripe-signature",
            "t=1800000000,v1=00,v1=d40a07ff1dce9c1e714007719a980fd24091b51d629941229facec9bdef92463,v0=00",
        )],
    ),
    (
        "scheme: github",
        &[("x-hub-signature-256", "sha256=e0b220e1d7e267b51aaa2feb41a5fc7490103533eaf729d5ce1bf957b61741e4")],
    ),
    (
        "scheme: hmac, header: X-Sig, prefix: v0=, timestamp_header: X-Time, signed: 'v0:{timestamp}:{body}'",
        &[
            ("x-time", "1800000000"),
            ("x-sig", "v0=f447dd6fccf8a71f8f255aca2662cccd2406e7094b250179930a5a9c3d41b918"),
        ],
    ),
    (
        "scheme: hmac, header: X-Sig, algorithm: sha1, encoding: base64",
        &[("x-sig", "vOxJJwngnkiI6c8GBBPZ+Z2JgbU=")],
    ),
];

fn verification(fields: &str) -> Verify {
    let webhook = format!(
        "webhook: hook\nid: = body.id\nverify: {{ secret: '${{secret:key}}', {fields} }}\n\
         cases: [{{ command: {{ aggregate: order, id: o-1, name: cancel }} }}]"
    );
    let order = "aggregate: order\ninitial_state: {}\ncommands: { cancel: { events: [{ type: cancelled }] } }\nevents: { cancelled: {} }";
    let files =
        [("app.yaml", "app: shop"), ("aggregates/order.yaml", order), ("webhooks/hook.yaml", &webhook)];
    let files = files.map(|(path, text)| SourceFile { path: path.to_owned(), text: text.to_owned() });

    let app = App::load(&files, &BTreeMap::new()).expect("valid manifests");
    app.webhooks.into_values().next().expect("a webhook").verify.clone()
}

fn check(
    fields: &str,
    keys: &str,
    headers: &[(&str, &str)],
    body: &str,
    now_s: u64,
) -> Result<(), SignatureError> {
    let parse = |(name, value): &(&str, &str)| {
        (name.parse().expect("a name"), value.as_bytes().try_into().expect("a value"))
    };
    let mut headers = HeaderMap::from_iter(headers.iter().map(parse));
    let verification = verification(fields);
    rename_svix_headers(&verification.scheme, &mut headers);
    let bytes_of = |key: &str| match verification.scheme {
        Scheme::StandardWebhooks => base64(key.trim_start_matches("whsec_")).expect("Base64"),
        Scheme::Stripe | Scheme::GitHub | Scheme::MicrosoftGraph | Scheme::Hmac(_) => key.into(),
    };

    let keys = Vec::from_iter(keys.split_whitespace().map(bytes_of));
    verify(&verification, &keys, &headers, body.as_bytes(), UNIX_EPOCH + Duration::from_secs(now_s))
}

#[test]
fn a_signature_is_valid_with_any_of_the_keys_and_only_for_its_body() {
    for (fields, headers) in DELIVERIES {
        let with = |keys: &str, body: &str| check(fields, keys, headers, body, SIGNED_AT_S);
        for keys in [KEY.to_owned(), format!("{OTHER_KEY} {KEY}"), format!("{KEY} {OTHER_KEY}")] {
            assert_eq!(with(&keys, BODY), Ok(()), "{fields}");
        }
        for (keys, body) in [(OTHER_KEY, BODY), (" ", BODY), (KEY, &format!("{BODY}\n")), (KEY, "")] {
            assert_eq!(with(keys, body), Err(SignatureError::Mismatch), "{fields}");
        }
    }
}

#[test]
fn no_header_can_be_left_out_or_changed() {
    for (fields, headers) in DELIVERIES {
        for (at, (name, value)) in headers.iter().enumerate() {
            let mut changed = headers.to_vec();
            for other in ["", "ä", &value.replace(['0', '1'], "2").to_lowercase()] {
                changed[at].1 = other.to_owned().leak();
                assert!(
                    check(fields, KEY, &changed, BODY, SIGNED_AT_S).is_err(),
                    "{fields}: {name}: {other}"
                );
            }

            changed.remove(at);
            let missing = SignatureError::MissingHeader((*name).to_owned());
            assert_eq!(check(fields, KEY, &changed, BODY, SIGNED_AT_S), Err(missing));
        }
    }
}

#[test]
fn a_signed_time_must_be_within_the_tolerance_on_both_sides() {
    for (fields, headers) in [DELIVERIES[0], DELIVERIES[1], DELIVERIES[3]] {
        for now_s in [SIGNED_AT_S - 300, SIGNED_AT_S + 300] {
            assert_eq!(check(fields, KEY, headers, BODY, now_s), Ok(()));
        }
        for now_s in [SIGNED_AT_S - 301, SIGNED_AT_S + 301] {
            assert_eq!(
                check(fields, KEY, headers, BODY, now_s),
                Err(SignatureError::OutOfTime { tolerance_s: 300 })
            );
            assert_eq!(check(&format!("{fields}, tolerance: 6m"), KEY, headers, BODY, now_s), Ok(()));
        }
    }
}

fn signature_of(text: &str) -> String {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, KEY.as_bytes()), text.as_bytes());
    data_encoding::HEXLOWER.encode(tag.as_ref())
}

#[test]
fn every_prefix_can_match() {
    let signature = signature_of(BODY);
    for prefix in ["", "v1,", "sha256=", "HMAC-SHA256 ", "a, b;c=", "signature=\"", "0", "§"] {
        let fields = format!("scheme: hmac, header: X-Sig, prefix: '{prefix}'");
        for header in [format!("{prefix}{signature}"), format!("{prefix}00ff, {prefix}{signature}")] {
            assert_eq!(check(&fields, KEY, &[("x-sig", &header)], BODY, 0), Ok(()), "{header}");
        }
    }
}

#[test]
fn a_signed_time_can_have_each_usual_form() {
    let fields = "scheme: hmac, header: X-Sig, prefix: h1=, timestamp_header: X-Sig, timestamp_prefix: ts=";
    let at = |time: &str, now_s| {
        let header = format!("ts={time};h1={}", signature_of(&format!("{time}.{BODY}")));
        check(fields, KEY, &[("x-sig", &header)], BODY, now_s)
    };

    for time in ["1800000000", "1800000000.25", "1800000000123", "2027-01-15T09:00:00.5+01:00"] {
        assert_eq!(at(time, SIGNED_AT_S), Ok(()), "{time}");
        assert_eq!(
            at(time, SIGNED_AT_S + 301),
            Err(SignatureError::OutOfTime { tolerance_s: 300 }),
            "{time}"
        );
    }
    assert_eq!(at("NaN", SIGNED_AT_S), Err(SignatureError::UnreadableTime));
}

#[test]
fn the_headers_of_svix_replace_all_standard_ones() {
    let (_, standard) = DELIVERIES[0];
    let mut headers = Vec::from_iter(SVIX_HEADERS.into_iter().zip(standard.iter().map(|(_, value)| *value)));
    headers.push(("webhook-id", "not-signed"));
    assert_eq!(check("scheme: svix", KEY, &headers, BODY, SIGNED_AT_S), Ok(()));

    headers[0] = ("webhook-id", "msg_1");
    let missing = SignatureError::MissingHeader("webhook-id".to_owned());
    assert_eq!(check("scheme: svix", KEY, &headers, BODY, SIGNED_AT_S), Err(missing));
}

#[test]
fn each_notification_of_microsoft_graph_needs_a_key() {
    let with = |states: &[Option<&str>]| {
        let value = Vec::from_iter(states.iter().map(|state| serde_json::json!({ "clientState": state })));
        check("scheme: microsoft_graph", KEY, &[], &serde_json::json!({ "value": value }).to_string(), 0)
    };

    assert_eq!(with(&[Some(KEY), Some(KEY)]), Ok(()));
    for states in [&[][..], &[Some("")], &[Some(KEY), Some(OTHER_KEY)], &[Some(KEY), None]] {
        assert_eq!(with(states), Err(SignatureError::Mismatch), "{states:?}");
    }
}
