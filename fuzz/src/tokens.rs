//! Short strings that clients send: nkeys and their signatures, escaped ids, the subjects of acknowledgements, and times.
//! What is accepted can be written and read again. Nkeys are compared with the library that clients use.
//!
//! See [`credentials`](crate::credentials) for JWTs and API keys, and [`queries`](crate::queries) for positions in views.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cloudlysis_core::Wall;
use cloudlysis_core::wire::jetstream::AckSubject;
use cloudlysis_core::wire::token;
use cloudlysis_nats_core::nats::nkey::PublicKey;
use nkeys::{KeyPair, KeyPairType};
use std::sync::LazyLock;

static USER: LazyLock<KeyPair> =
    LazyLock::new(|| KeyPair::new_from_raw(KeyPairType::User, [7; 32]).expect("any bytes are a seed"));

pub fn run(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };

    check_escaping(text);
    check_nkey(text);
    if let Some(signature) = text.strip_prefix("signature ") {
        check_signature(signature);
    }
    if let Some(subject) = AckSubject::parse(text) {
        assert_eq!(AckSubject::parse(&subject.to_string()), Some(subject));
    }
    if let Some(time) = Wall::of_rfc3339(text) {
        assert_eq!(Wall::of_rfc3339(&time.rfc3339()), Some(time));
    }
}

fn check_escaping(text: &str) {
    let escaped = token::escape(text);
    assert_eq!(escaped.len(), token::escaped_len(text));
    assert_eq!(token::unescape(&escaped).as_deref(), Some(text));

    if let Some(id) = token::unescape(text) {
        assert_eq!(token::escape(&id), text, "an id has only one token");
    }
}

fn check_nkey(text: &str) {
    let is_user = |key: KeyPair| key.key_pair_type() == KeyPairType::User && key.public_key() == text;
    // The library panics if a key has another length.
    let is_valid = text.len() == 56 && KeyPair::from_public_key(text).is_ok_and(is_user);
    assert_eq!(PublicKey::decode(text).is_ok(), is_valid);
}

/// The text is used as a nonce that the user signs, and as a forged signature of itself.
fn check_signature(text: &str) {
    let key = PublicKey::decode(&USER.public_key()).expect("the key of a user");
    let signature = USER.sign(text.as_bytes()).expect("the pair has a private key");

    assert!(key.has_signed(text, &URL_SAFE_NO_PAD.encode(signature)));
    assert!(!key.has_signed(text, text));
}
