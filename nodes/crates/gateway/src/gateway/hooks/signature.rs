//! Checks the signature of a delivery, over its raw body.
//!
//! | scheme | header | signed text | key |
//! |---|---|---|---|
//! | `standard_webhooks` | `webhook-signature: v1,BASE64 …` | `ID.TIME.BODY` | Base64, after `whsec_` |
//! | `stripe` | `stripe-signature: t=TIME,v1=HEX,…` | `TIME.BODY` | the text |
//! | `github` | `x-hub-signature-256: sha256=HEX` | `BODY` | the text |
//! | `hmac` | as the manifest says | as the manifest says | the text |
//!
//! One signature must match one key. They are compared in constant time. The time is checked last, so only a sender with
//! a key learns that it is the reason.
//!
//! Limit: the first [`SIGNATURES_MAX`] signatures of a header count.

use crate::gateway::admission::SignatureError;
use axum::http::HeaderMap;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use cloudlysis_core::manifest::{HmacAlgorithm, HmacScheme, Scheme, SignatureEncoding, Verify};
use ring::hmac;
use std::time::{SystemTime, UNIX_EPOCH};

const SIGNATURES_MAX: usize = 8;

/// What the headers of a delivery claim.
struct Claim<'h> {
    algorithm: hmac::Algorithm,
    before_body: String,
    signatures: Vec<Vec<u8>>,
    /// Seconds since 1970.
    timestamp: Option<&'h str>,
}

/// `keys` are separated by white space.
pub(super) fn verify(
    verify: &Verify,
    keys: &str,
    headers: &HeaderMap,
    body: &[u8],
    now: SystemTime,
) -> Result<(), SignatureError> {
    let claim = Claim::read(&verify.scheme, headers)?;
    let signed = [claim.before_body.as_bytes(), body].concat();

    let mut is_valid = false;
    for key in keys.split_whitespace() {
        let key = hmac::Key::new(claim.algorithm, &key_bytes(&verify.scheme, key)?);
        let mut signatures = claim.signatures.iter().take(SIGNATURES_MAX);
        is_valid |= signatures.any(|signature| hmac::verify(&key, &signed, signature).is_ok());
    }
    if !is_valid {
        return Err(SignatureError::Mismatch);
    }

    let Some(timestamp) = claim.timestamp else { return Ok(()) };
    let now_s = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let tolerance_s = verify.tolerance_ms / 1_000;
    match timestamp.parse::<u64>() {
        Ok(signed_s) if signed_s.abs_diff(now_s) <= tolerance_s => Ok(()),
        Ok(_) | Err(_) => Err(SignatureError::OutOfTime { tolerance_s }),
    }
}

fn key_bytes(scheme: &Scheme, key: &str) -> Result<Vec<u8>, SignatureError> {
    match scheme {
        Scheme::Stripe | Scheme::GitHub | Scheme::Hmac(_) => Ok(key.as_bytes().to_vec()),
        Scheme::StandardWebhooks => {
            base64(key.strip_prefix("whsec_").unwrap_or(key)).filter(|key| !key.is_empty()).ok_or_else(|| {
                SignatureError::NoKey(
                    "`verify.secret`: a key must be Base64, with or without `whsec_`".into(),
                )
            })
        }
    }
}

impl<'h> Claim<'h> {
    fn read(scheme: &Scheme, headers: &'h HeaderMap) -> Result<Self, SignatureError> {
        let header = |name: &str| {
            let value = headers.get(name).and_then(|value| value.to_str().ok());
            value.ok_or_else(|| SignatureError::MissingHeader(name.to_owned()))
        };
        let signature = header(scheme.signature_header())?;

        Ok(match scheme {
            Scheme::StandardWebhooks => {
                let timestamp = header("webhook-timestamp")?;
                Self {
                    algorithm: hmac::HMAC_SHA256,
                    before_body: format!("{}.{timestamp}.", header("webhook-id")?),
                    signatures: signature
                        .split(' ')
                        .filter_map(|part| base64(part.strip_prefix("v1,")?))
                        .collect(),
                    timestamp: Some(timestamp),
                }
            }
            Scheme::Stripe => {
                let values =
                    |name| signature.split(',').filter_map(move |part| part.trim().strip_prefix(name));
                let timestamp = values("t=").next().ok_or(SignatureError::Mismatch)?;
                Self {
                    algorithm: hmac::HMAC_SHA256,
                    before_body: format!("{timestamp}."),
                    signatures: values("v1=").filter_map(hex).collect(),
                    timestamp: Some(timestamp),
                }
            }
            Scheme::GitHub => Self {
                algorithm: hmac::HMAC_SHA256,
                before_body: String::new(),
                signatures: Vec::from_iter(signature.strip_prefix("sha256=").and_then(hex)),
                timestamp: None,
            },
            Scheme::Hmac(scheme) => {
                Self::of_hmac(scheme, signature, scheme.timestamp_header.as_deref().map(header).transpose()?)
            }
        })
    }

    fn of_hmac(scheme: &HmacScheme, signature: &str, timestamp: Option<&'h str>) -> Self {
        let algorithm = match scheme.algorithm {
            HmacAlgorithm::Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            HmacAlgorithm::Sha256 => hmac::HMAC_SHA256,
            HmacAlgorithm::Sha512 => hmac::HMAC_SHA512,
        };
        let decode = match scheme.encoding {
            SignatureEncoding::Hex => hex,
            SignatureEncoding::Base64 => base64,
        };

        // A sender that changes its key may send a list.
        let signatures =
            signature.split(',').filter_map(|part| decode(part.trim().strip_prefix(&scheme.prefix)?));
        let before_body = scheme.before_body(timestamp.unwrap_or_default());
        Self { algorithm, before_body, signatures: signatures.collect(), timestamp }
    }
}

fn base64(text: &str) -> Option<Vec<u8>> {
    STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

fn hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| u8::try_from(char::from(byte).to_digit(16)?).ok();
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
    pairs.iter().map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?)).collect()
}

#[cfg(test)]
mod tests;
