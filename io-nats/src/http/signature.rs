//! Signs a request as the Standard Webhooks specification says, with HMAC-SHA256.
//!
//! The id is the idempotency key, so it is the same in all attempts. The time is that of the attempt.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use std::time::{SystemTime, UNIX_EPOCH};

/// The values of the [headers](cloudlysis_core::manifest::SIGNATURE_HEADERS), with one signature for each of the `keys`.
pub(super) fn headers(keys: &[Vec<u8>], id: &str, now: SystemTime, body: &[u8]) -> [String; 3] {
    let timestamp = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().to_string();
    let sign = |key: &Vec<u8>| {
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
        context.update(format!("{id}.{timestamp}.").as_bytes());
        context.update(body);
        format!("v1,{}", STANDARD.encode(context.sign()))
    };

    let signatures = Vec::from_iter(keys.iter().map(sign));
    [id.to_owned(), timestamp, signatures.join(" ")]
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// The Python package `standardwebhooks` has computed the expected signatures.
    #[test]
    fn each_key_gives_one_signature() {
        let signatures =
            "v1,YR3570nQcpqjMBK5zb973OAjtgkS6bsP+erwszGFNfU= v1,LBCUVChNNcYIditohFXGbSPZJmSgHtTCbxq5oBSE9Vs=";
        let keys = ["first key", "second key"].map(Vec::from);
        let now = UNIX_EPOCH + Duration::from_secs(1_800_000_000);

        assert_eq!(
            headers(&keys, "acme:w-1", now, br#"{"type":"invoice.paid"}"#),
            ["acme:w-1", "1800000000", signatures]
        );
    }
}
