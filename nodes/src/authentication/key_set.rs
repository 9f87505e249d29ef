//! The public keys of one issuer, and when they are loaded again.
//!
//! ```text
//! load ─► pause ─► wait until a token has an unknown key, or the keys are old ─► load ─► …
//! ```
//!
//! One task loads, so no flood of tokens can shorten the pause. If a load fails, the previous keys stay in use. A set
//! without keys is no such failure: the issuer has withdrawn them.
//!
//! A token with an unknown key id waits for the next load. So a new key is not refused because someone else has just caused a
//! load. If that load does not have the id, later tokens with it are refused at once. Limits: [`WAITING_MAX`] waiting requests,
//! half of them for one id; further ones are told to retry.

use super::AuthenticationError;
use crate::probes::Findings;
use crate::token::digest;
use cloudlysis_core::wire::id::Name;
use futures_util::future::BoxFuture;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, DecodingKeyKind, Header};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};

const WAITING_MAX: usize = 256;
/// Ids that the issuer does not have are remembered up to this number.
const ABSENT_MAX: usize = 4_096;
/// A token without a key id is tried with this number of keys.
const TRIED_MAX: usize = 8;
/// RFC 7518, 3.2.
const SECRET_BYTES_MIN: usize = 32;
const RSA_BITS_MIN: usize = 2_048;

/// The usable keys of a JWK set, each with its JSON.
pub(super) struct Keys(Vec<(Value, DecodingKey)>);

impl Keys {
    /// Keys for encryption and keys of unknown types are skipped (RFC 7517, 5).
    pub(super) fn parse(set: &Value) -> Result<Self, String> {
        let usable = |json: &Value| {
            let mut unpadded = json.clone();
            // RFC 7515 forbids padding, but some issuers write it.
            for field in ["n", "e", "x", "y", "k"] {
                if let Some(Value::String(text)) = unpadded.get_mut(field) {
                    text.truncate(text.trim_end_matches('=').len());
                }
            }
            // RFC 9864 gives this algorithm a name for each curve.
            if unpadded["alg"] == "Ed25519" {
                unpadded["alg"] = "EdDSA".into();
            }
            let key = DecodingKey::from_jwk(&Jwk::deserialize(&unpadded).ok()?).ok()?;
            let is_weak = match key.kind() {
                DecodingKeyKind::SecretOrDer(bytes) => {
                    key.family() == AlgorithmFamily::Hmac && bytes.len() < SECRET_BYTES_MIN
                }
                DecodingKeyKind::RsaModulusExponent { n, .. } => n.len() * 8 < RSA_BITS_MIN,
            };
            let verifies = json["key_ops"].as_array().is_none_or(|uses| uses.contains(&"verify".into()));
            (verifies && json["use"].as_str().is_none_or(|text| text == "sig") && !is_weak)
                .then_some((unpadded, key))
        };
        let all = set["keys"].as_array().ok_or("not a JWK set: it has no list `keys`")?;
        Ok(Self(all.iter().filter_map(usable).collect()))
    }

    pub(super) fn check_not_empty(&self) -> Result<(), String> {
        if self.0.is_empty() {
            return Err(format!(
                "`keys` has no key for signatures; an RSA key needs {RSA_BITS_MIN} bits, and a shared secret {SECRET_BYTES_MIN} bytes"
            ));
        }
        Ok(())
    }

    fn with_id<'k>(&'k self, id: Option<&'k str>) -> impl Iterator<Item = &'k (Value, DecodingKey)> {
        self.0
            .iter()
            .filter(move |(json, _)| id.zip(json["kid"].as_str()).is_none_or(|(wanted, id)| wanted == id))
    }

    pub(super) fn suitable<'k>(&'k self, header: &'k Header) -> impl Iterator<Item = &'k DecodingKey> {
        let fits =
            |json: &Value| json["alg"].as_str().is_none_or(|name| name.parse().ok() == Some(header.alg));
        self.with_id(header.kid.as_deref())
            .filter(move |(json, _)| fits(json))
            .map(|(_, key)| key)
            .take(TRIED_MAX)
    }
}

impl PartialEq for Keys {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().map(|(json, _)| json).eq(other.0.iter().map(|(json, _)| json))
    }
}

/// The result of one load, and the times until the next.
pub(super) struct Loaded {
    pub(super) keys: Result<Keys, String>,
    /// No load starts during this time.
    pub(super) pause: Duration,
    /// After this time, a load starts even if no token needs it.
    pub(super) age_max: Duration,
}

#[derive(Default)]
struct State {
    /// Replaced only if the keys differ. Remembered tokens are valid as long as this value exists.
    keys: Option<Arc<Keys>>,
    error: Option<String>,
    /// The number of finished loads.
    loads: u64,
    /// By the digest of the id.
    absent: BTreeSet<[u8; 32]>,
}

/// The requests that wait for the next load.
#[derive(Default)]
struct Waiting {
    /// The number of started loads.
    loads: u64,
    by_id: BTreeMap<[u8; 32], usize>,
}

pub(super) struct KeySet {
    issuer: Name,
    /// Whether the gateway is not ready without these keys.
    is_required: bool,
    state: watch::Sender<State>,
    waiting: Mutex<Waiting>,
    wanted: Notify,
}

impl KeySet {
    pub(super) fn start(
        issuer: Name,
        is_required: bool,
        load: impl Fn() -> BoxFuture<'static, Loaded> + Send + 'static,
    ) -> Arc<Self> {
        let set = Arc::new(Self {
            issuer,
            is_required,
            state: watch::Sender::default(),
            waiting: Mutex::default(),
            wanted: Notify::new(),
        });
        let weak = Arc::downgrade(&set);
        tokio::spawn(async move {
            while let Some(set) = weak.upgrade() {
                let asked = {
                    let mut waiting = set.waiting.lock().unwrap_or_else(PoisonError::into_inner);
                    waiting.loads += 1;
                    std::mem::take(&mut waiting.by_id)
                };
                let Loaded { keys, pause, age_max } = load().await;
                let has_keys = keys.as_ref().is_ok_and(|keys| !keys.0.is_empty());
                let more = if has_keys { age_max.saturating_sub(pause) } else { Duration::ZERO };
                set.state.send_modify(|state| set.store(state, keys, asked));
                tokio::time::sleep(pause).await;
                drop(tokio::time::timeout(more, set.wanted.notified()).await);
            }
        });
        set
    }

    fn store(&self, state: &mut State, keys: Result<Keys, String>, asked: BTreeMap<[u8; 32], usize>) {
        state.loads += 1;
        let previous_error = state.error.take();
        let keys = keys.and_then(|keys| match keys.check_not_empty() {
            Ok(()) => Ok(keys),
            Err(error) => {
                // A gateway that was ready stays ready, because it can have other issuers.
                state.keys = state.keys.take().map(|_| Arc::new(keys));
                Err(error)
            }
        });
        match keys {
            Err(error) => {
                if previous_error.as_ref() != Some(&error) {
                    tracing::warn!(issuer = %self.issuer, error, "cannot load the keys of an issuer");
                }
                state.error = Some(error);
            }
            Ok(keys) => {
                if state.absent.len() > ABSENT_MAX {
                    state.absent.clear();
                }
                // The set is read only for ids that `keys` does not have.
                state.absent.extend(asked.into_keys());
                if state.keys.as_deref() != Some(&keys) {
                    tracing::info!(issuer = %self.issuer, keys = keys.0.len(), "loaded the keys of an issuer");
                    state.keys = Some(Arc::new(keys));
                }
            }
        }
    }

    /// Loads the keys again after the current pause.
    pub(super) fn refresh(&self) {
        self.wanted.notify_one();
    }

    /// The keys, as soon as they include this id.
    pub(super) async fn with(&self, id: Option<&str>) -> Result<Arc<Keys>, AuthenticationError> {
        let hashed = digest(id.unwrap_or_default());
        let find = |state: &State| match state.keys.as_ref().filter(|keys| keys.with_id(id).next().is_some())
        {
            Some(keys) => Some(Ok(Arc::clone(keys))),
            None if state.error.is_some() => Some(Err(AuthenticationError::KeysUnavailable)),
            None => state.absent.contains(&hashed).then_some(Err(AuthenticationError::Invalid(
                "`kid` of the token is not a key of its issuer",
            ))),
        };
        let mut state = self.state.subscribe();
        let found = find(&state.borrow());
        if let Some(found) = found {
            return found.inspect_err(|_| self.refresh());
        }
        let started = {
            let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            if waiting.by_id.values().sum::<usize>() >= WAITING_MAX
                || waiting.by_id.get(&hashed) >= Some(&(WAITING_MAX / 2))
            {
                return Err(AuthenticationError::KeysUnavailable);
            }
            *waiting.by_id.entry(hashed).or_default() += 1;
            waiting.loads
        };
        self.refresh();
        let state = state.wait_for(|state| state.loads > started || find(state).is_some()).await;
        state.ok().and_then(|state| find(&state)).unwrap_or(Err(AuthenticationError::KeysUnavailable))
    }

    pub(super) fn report(&self, findings: &mut Findings) {
        let state = self.state.borrow();
        if state.keys.is_none() && self.is_required {
            findings.not_ready.push(format!("issuer {}: no keys yet", self.issuer));
        } else if state.error.is_some() {
            findings.warnings.push(format!("issuer {}: cannot load its keys", self.issuer));
        }
    }
}
