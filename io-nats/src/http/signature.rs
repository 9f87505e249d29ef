//! Signs a request as the Standard Webhooks specification says, with HMAC-SHA256.
//!
//! The id is the idempotency key, so it is the same in all attempts. The time is that of the attempt.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use ring::hmac;
use std::time::{SystemTime, UNIX_EPOCH};

/// The values of the [headers](cloudlysis_core::manifest::SIGNATURE_HEADERS), with one signature for each of the `keys`.
pub(super) fn headers(keys: &str, id: &str, now: SystemTime, body: &[u8]) -> Result<[String; 3], String> {
    let timestamp = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().to_string();
    let sign = |key: &str| {
        let mut context = hmac::Context::with_key(&parse_key(key)?);
        context.update(format!("{id}.{timestamp}.").as_bytes());
        context.update(body);
        Some(format!("v1,{}", STANDARD.encode(context.sign())))
    };

    let signatures: Option<Vec<String>> = keys.split_whitespace().map(sign).collect();
    let signatures = signatures
        .filter(|signatures| !signatures.is_empty())
        .ok_or("`sign.secret`: a key must be Base64, with or without `whsec_` before it")?;
    Ok([id.to_owned(), timestamp, signatures.join(" ")])
}

fn parse_key(key: &str) -> Option<hmac::Key> {
    let encoded = key.strip_prefix("whsec_").unwrap_or(key).trim_end_matches('=');
    let bytes = STANDARD_NO_PAD.decode(encoded).ok().filter(|bytes| !bytes.is_empty())?;
    Some(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn sign(keys: &str) -> Result<[String; 3], String> {
        headers(
            keys,
            "acme:w-1",
            UNIX_EPOCH + Duration::from_secs(1_800_000_000),
            br#"{"type":"invoice.paid"}"#,
        )
    }

    /// The Python package `standardwebhooks` has computed the expected signatures.
    #[test]
    fn each_key_gives_one_signature() {
        let signatures =
            "v1,YR3570nQcpqjMBK5zb973OAjtgkS6bsP+erwszGFNfU= v1,LBCUVChNNcYIditohFXGbSPZJmSgHtTCbxq5oBSE9Vs=";
        assert_eq!(
            sign("whsec_Zmlyc3Qga2V5 c2Vjb25kIGtleQ=="),
            Ok(["acme:w-1", "1800000000", signatures].map(str::to_owned))
        );
    }

    #[test]
    fn an_invalid_key_is_refused_and_not_shown() {
        for keys in [" ", "whsec_", "whsec_Zmlyc3Qga2V5 hush-hush"] {
            assert!(sign(keys).is_err_and(|error| !error.contains("hush")), "{keys}");
        }
    }
}
