//! Checks the signature of a delivery, over its raw body.
//!
//! | scheme | header | signed text |
//! |---|---|---|
//! | `standard_webhooks`, `svix` | `webhook-signature: v1,BASE64 …`, or `svix-signature` | `ID.TIME.BODY` |
//! | `stripe` | `stripe-signature: t=TIME,v1=HEX,…` | `TIME.BODY` |
//! | `github` | `x-hub-signature-256: sha256=HEX` | `BODY` |
//! | `slack` | `x-slack-signature: v0=HEX` | `v0:TIME:BODY` |
//! | `hmac` | as the manifest says | as the manifest says |
//! | `microsoft_graph` | none: the body has the key itself | |
//!
//! One signature must match one key. They are compared in constant time. The time is checked last, so only a sender with
//! a key learns that it is the reason.
//!
//! Limit: the first [`SIGNATURES_MAX`] signatures of a header count.

use crate::gateway::admission::SignatureError;
use axum::http::HeaderMap;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use cloudlysis_core::manifest::{
    HmacAlgorithm, HmacScheme, SIGNATURE_HEADERS, Scheme, SignatureEncoding, Verify,
};
use cloudlysis_core::source::repair;
use cloudlysis_core::time::Wall;
use cloudlysis_process::context::header_text;
use ring::hmac;
use serde::Deserialize;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const SIGNATURES_MAX: usize = 8;

/// The characters between the values of a header.
const SEPARATORS: [char; 4] = [',', ';', ' ', '"'];

/// From here on, a signed time is in milliseconds. In seconds, it would be after the year 5000.
const MILLISECONDS_FROM: f64 = 1e11;

/// The names that Svix has for the [`SIGNATURE_HEADERS`].
const SVIX_HEADERS: [&str; 3] = ["svix-id", "svix-timestamp", "svix-signature"];

/// What the headers of a delivery claim.
struct Claim<'h> {
    algorithm: hmac::Algorithm,
    before_body: String,
    signatures: Vec<Vec<u8>>,
    timestamp: Option<&'h str>,
}

/// Gives the headers of Svix their standard names. It replaces all three, so that the id of a delivery is the signed one.
pub(super) fn rename_svix_headers(scheme: &Scheme, headers: &mut HeaderMap) {
    if *scheme != Scheme::StandardWebhooks || headers.contains_key("webhook-signature") {
        return;
    }

    for (standard, of_svix) in SIGNATURE_HEADERS.into_iter().zip(SVIX_HEADERS) {
        match headers.get(of_svix).cloned() {
            Some(value) => headers.insert(standard, value),
            None if headers.contains_key("svix-signature") => headers.remove(standard),
            None => None,
        };
    }
}

pub(super) fn verify(
    verify: &Verify,
    keys: &[Vec<u8>],
    headers: &HeaderMap,
    body: &[u8],
    now: SystemTime,
) -> Result<(), SignatureError> {
    let Some(claim) = Claim::read(&verify.scheme, headers)? else { return verify_client_states(keys, body) };
    let signed = [claim.before_body.as_bytes(), body].concat();

    let mut is_valid = false;
    for key in keys {
        let key = hmac::Key::new(claim.algorithm, key);
        let mut signatures = claim.signatures.iter().take(SIGNATURES_MAX);
        is_valid |= signatures.any(|signature| hmac::verify(&key, &signed, signature).is_ok());
    }
    if !is_valid {
        return Err(SignatureError::Mismatch);
    }

    let Some(timestamp) = claim.timestamp else { return Ok(()) };
    let signed_s = since_1970(timestamp).ok_or(SignatureError::UnreadableTime)?.as_secs();
    let now_s = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let tolerance_s = verify.tolerance_ms / 1_000;
    if signed_s.abs_diff(now_s) <= tolerance_s {
        Ok(())
    } else {
        Err(SignatureError::OutOfTime { tolerance_s })
    }
}

/// Reads seconds, milliseconds or RFC 3339.
fn since_1970(timestamp: &str) -> Option<Duration> {
    let Ok(number) = timestamp.parse::<f64>() else {
        return Wall::of_rfc3339(timestamp).map(|time| Duration::from_millis(time.as_ms()));
    };
    Duration::try_from_secs_f64(if number < MILLISECONDS_FROM { number } else { number / 1_000.0 }).ok()
}

/// Each notification of Microsoft Graph must have a key.
fn verify_client_states(keys: &[Vec<u8>], body: &[u8]) -> Result<(), SignatureError> {
    #[derive(Deserialize)]
    struct Notifications {
        value: Vec<Notification>,
    }

    #[derive(Deserialize)]
    struct Notification {
        #[serde(rename = "clientState")]
        client_state: String,
    }

    // Their HMACs are compared, which takes constant time.
    let blind = hmac::Key::new(hmac::HMAC_SHA256, b"clientState");
    let tags = Vec::from_iter(keys.iter().map(|key| hmac::sign(&blind, key)));
    let has_key = |Notification { client_state }: &Notification| {
        tags.iter().any(|tag| hmac::verify(&blind, client_state.as_bytes(), tag.as_ref()).is_ok())
    };

    match serde_json::from_str(&repair::document(repair::text(body, "?").trim_start_matches('\u{feff}'), "?"))
    {
        Ok(Notifications { value }) if !value.is_empty() && value.iter().all(has_key) => Ok(()),
        Ok(_) | Err(_) => Err(SignatureError::Mismatch),
    }
}

impl<'h> Claim<'h> {
    /// `None` if the scheme has no signature.
    fn read(scheme: &Scheme, headers: &'h HeaderMap) -> Result<Option<Self>, SignatureError> {
        let header = |name: &str| {
            header_text(headers, name).ok_or_else(|| SignatureError::MissingHeader(name.to_owned()))
        };
        let signature = scheme.signature_header().map(header).transpose()?.unwrap_or_default();

        Ok(Some(match scheme {
            Scheme::MicrosoftGraph => return Ok(None),
            Scheme::StandardWebhooks => {
                let timestamp = header("webhook-timestamp")?;
                Self {
                    algorithm: hmac::HMAC_SHA256,
                    before_body: format!("{}.{timestamp}.", header("webhook-id")?),
                    signatures: values(signature, "v1,").filter_map(base64).collect(),
                    timestamp: Some(timestamp),
                }
            }
            Scheme::Stripe => {
                let timestamp = values(signature, "t=").next().ok_or(SignatureError::Mismatch)?;
                Self {
                    algorithm: hmac::HMAC_SHA256,
                    before_body: format!("{timestamp}."),
                    signatures: values(signature, "v1=").filter_map(hex).collect(),
                    timestamp: Some(timestamp),
                }
            }
            Scheme::GitHub => Self {
                algorithm: hmac::HMAC_SHA256,
                before_body: String::new(),
                signatures: values(signature, "sha256=").filter_map(hex).collect(),
                timestamp: None,
            },
            Scheme::Hmac(scheme) => {
                Self::of_hmac(scheme, signature, scheme.timestamp_header.as_deref().map(header).transpose()?)
            }
        }))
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

        let timestamp = timestamp.map(|header| match scheme.timestamp_prefix.as_str() {
            "" => header,
            prefix => values(header, prefix).next().unwrap_or_default(),
        });
        let before_body = scheme.before_body(timestamp.unwrap_or_default());
        let signatures = values(signature, &scheme.prefix).filter_map(decode).collect();
        Self { algorithm, before_body, signatures, timestamp }
    }
}

/// The values after a prefix in a header. A sender that changes its key sends several. The prefix can contain separators.
fn values<'h>(header: &'h str, prefix: &str) -> impl Iterator<Item = &'h str> {
    let starts = header.match_indices(SEPARATORS).map(|(at, _)| at + 1);
    let rests =
        [0].into_iter().chain(starts).filter_map(move |at| header[at..].strip_prefix(prefix.trim_start()));
    rests.filter_map(|rest| rest.split(SEPARATORS).next()).filter(|value| !value.is_empty())
}

fn base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_end_matches('=');
    STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text)).ok()
}

fn hex(text: &str) -> Option<Vec<u8>> {
    data_encoding::HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()
}

#[cfg(test)]
mod tests;
