//! The credentials that a gateway accepts: JWTs, the key sets of their issuers, and API keys. Nobody is accepted without
//! a secret, and an accepted token has the claims that the grants require.
//!
//! An input is a key set, the header of a JWT and its claims, separated by NUL bytes. The target signs the token, because
//! the fuzzer cannot. The first part is also sent as the header `authorization`.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cloudlysis_core::access::grants::Grants;
use cloudlysis_core::access::{Caller, Credential};
use cloudlysis_core::manifest::SourceFile;
use cloudlysis_gateway::authentication::offline;
use ring::hmac;
use serde_json::Value;
use std::sync::LazyLock;

/// The key sets of the seeds contain this secret.
const SECRET: &[u8] = b"the secret of the fuzzed issuer.";
const WRONG_SECRET: &[u8] = b"a secret that no key set contains";
const API_KEY: &str = "clk_ci_fuzz";
const GRANTS_FILE: &str = r#"
issuers:
  staff: { issuer: id, audience: shop, algorithms: [HS256, RS256, PS256, ES256, EdDSA], keys: 'file:unused' }
keys:
  - { name: ci, sha256: '3763828f2f06f9225f96398b744f1fbef6e5f1e8e33e1ef9182badab6403d122' }
grants:
  - { issuer: staff, when: '"clerk" in claims.roles', roles: [clerk], tenants: = claims.tenants }
  - { key: ci, roles: [operator], tenants: [acme] }
"#;

static GRANTS: LazyLock<Grants> = LazyLock::new(|| {
    let file = SourceFile { path: "grants.yaml".to_owned(), text: GRANTS_FILE.to_owned() };
    Grants::load(&file, None).expect("valid grants")
});

pub fn run(data: &[u8]) {
    let [first, header, claims] = crate::parts(data);
    let Ok(key_set) = serde_json::from_slice::<Value>(first) else {
        check_api_key(first);
        return;
    };

    let forged = signed(header, claims, WRONG_SECRET);
    assert_eq!(authenticate(&key_set, forged.as_bytes()), None);

    if let Some(caller) = authenticate(&key_set, signed(header, claims, SECRET).as_bytes()) {
        let header: Value = serde_json::from_slice(header).expect("an accepted header is JSON");
        assert_eq!(header["alg"], "HS256");
        check_claims(&caller, &serde_json::from_slice(claims).expect("accepted claims are JSON"));
    }
}

fn authenticate(key_set: &Value, authorization: &[u8]) -> Option<Caller> {
    let rights = offline::authenticate(GRANTS.clone(), key_set.clone(), authorization).ok()?;
    Some(rights.caller.clone())
}

/// The value of `authorization` for a JWT.
fn signed(header: &[u8], claims: &[u8], secret: &[u8]) -> String {
    let message = format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims));
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), message.as_bytes());
    format!("Bearer {message}.{}", URL_SAFE_NO_PAD.encode(signature))
}

fn check_api_key(authorization: &[u8]) {
    let Some(caller) = authenticate(&Value::Null, authorization) else { return };
    assert!(matches!(caller.credential, Credential::Key(_)));
    assert!(authorization.trim_ascii_end().ends_with(API_KEY.as_bytes()));
}

fn check_claims(caller: &Caller, claims: &Value) {
    let subject = claims["sub"].as_str().expect("a subject");
    assert!(!subject.is_empty() && !subject.contains(char::is_control));
    assert_eq!(*caller.name, format!("staff:{subject}"));

    let audience = &claims["aud"];
    assert!(audience == "shop" || audience.as_array().is_some_and(|all| all.contains(&"shop".into())));
    assert_eq!(claims["iss"], "id");

    // Times in 2023 and in 2286, so that the result does not depend on the clock.
    assert!(claims["exp"].as_f64().is_some_and(|expires| expires > 1.7e9));
    assert!(claims["nbf"].as_f64().is_none_or(|begins| begins < 1e10));
}
