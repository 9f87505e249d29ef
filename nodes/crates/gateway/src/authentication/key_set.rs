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
use cloudlysis_core::access::grants::names_issuer;
use cloudlysis_core::wire::id::Name;
use cloudlysis_io_nats::task;
use cloudlysis_process::probes::Findings;
use cloudlysis_process::token::digest;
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

/// The usable keys of a JWK set.
pub(super) struct Keys(Vec<Key>);

pub(super) struct Key {
    /// The normalised JWK.
    json: Value,
    pub(super) decoding: DecodingKey,
}

impl Key {
    /// Whether the field `issuer` of this key allows a token with these claims. Entra ID restricts keys with it.
    pub(super) fn may_sign(&self, claims: &Value) -> bool {
        self.json["issuer"].as_str().is_none_or(|issuer| names_issuer(claims, issuer))
    }
}

/// `None` if the key is unknown, too weak, or not for signatures.
fn usable_key(json: &Value) -> Option<Key> {
    let normalised = normalised(json);
    let key = DecodingKey::from_jwk(&Jwk::deserialize(&normalised).ok()?).ok()?;

    let is_weak = match key.kind() {
        DecodingKeyKind::SecretOrDer(bytes) => {
            key.family() == AlgorithmFamily::Hmac && bytes.len() < SECRET_BYTES_MIN
        }
        DecodingKeyKind::RsaModulusExponent { n, .. } => n.len() * 8 < RSA_BITS_MIN,
    };
    let verifies = json["key_ops"].as_array().is_none_or(|uses| uses.contains(&"verify".into()));
    let is_for_signatures = json["use"].as_str().is_none_or(|text| text == "sig");
    (verifies && is_for_signatures && !is_weak).then_some(Key { json: normalised, decoding: key })
}

/// A JWK in the form that `jsonwebtoken` accepts.
fn normalised(json: &Value) -> Value {
    let mut json = json.clone();
    // RFC 7515 forbids padding, but some issuers write it.
    for field in ["n", "e", "x", "y", "k"] {
        if let Some(Value::String(text)) = json.get_mut(field) {
            text.truncate(text.trim_end_matches('=').len());
        }
    }
    // RFC 9864 gives this algorithm a name for each curve.
    if json["alg"] == "Ed25519" {
        json["alg"] = "EdDSA".into();
    }
    json
}

impl Keys {
    /// Keys for encryption and keys of unknown types are skipped (RFC 7517, 5).
    pub(super) fn parse(set: &Value) -> Result<Self, String> {
        let all = set["keys"].as_array().ok_or("not a JWK set: it has no list `keys`")?;
        Ok(Self(all.iter().filter_map(usable_key).collect()))
    }

    pub(super) fn check_not_empty(&self) -> Result<(), String> {
        if self.0.is_empty() {
            return Err(format!(
                "`keys` has no key for signatures; an RSA key needs {RSA_BITS_MIN} bits, and a shared secret {SECRET_BYTES_MIN} bytes"
            ));
        }
        Ok(())
    }

    /// The keys that can have this id. If the token or a key has no id, that key is included.
    fn with_id<'k>(&'k self, id: Option<&'k str>) -> impl Iterator<Item = &'k Key> {
        self.0
            .iter()
            .filter(move |key| id.zip(key.json["kid"].as_str()).is_none_or(|(wanted, id)| wanted == id))
    }

    /// The keys to try for a token: those that fit its key id and its algorithm.
    pub(super) fn suitable<'k>(&'k self, header: &'k Header) -> impl Iterator<Item = &'k Key> {
        let fits =
            |json: &Value| json["alg"].as_str().is_none_or(|name| name.parse().ok() == Some(header.alg));
        self.with_id(header.kid.as_deref()).filter(move |key| fits(&key.json)).take(TRIED_MAX)
    }
}

impl PartialEq for Keys {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().map(|key| &key.json).eq(other.0.iter().map(|key| &key.json))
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
    /// The digests of the key ids for which requests have waited. If `keys` does not have one of them, the issuer does not.
    absent: BTreeSet<[u8; 32]>,
}

/// The requests that wait for the next load.
#[derive(Default)]
struct Waiting {
    /// The number of started loads.
    loads: u64,
    /// The number of requests, by the digest of their key id.
    by_id: BTreeMap<[u8; 32], usize>,
}

pub(super) struct KeySet {
    issuer: Name,
    /// Whether the lack of these keys can keep the gateway from becoming ready.
    is_required: bool,
    state: watch::Sender<State>,
    waiting: Mutex<Waiting>,
    wanted: Notify,
}

impl KeySet {
    /// Starts the task that calls `load` again and again, until the set is dropped.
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
        task::spawn(async move {
            while let Some(set) = weak.upgrade() {
                // Only the requests that wait now get their response from this load. Later ones wait for the next.
                let asked = {
                    let mut waiting = set.waiting.lock().unwrap_or_else(PoisonError::into_inner);
                    waiting.loads += 1;
                    std::mem::take(&mut waiting.by_id)
                };
                let Loaded { keys, pause, age_max } = load().await;

                // Without keys, the next load follows right after the pause.
                let has_keys = keys.as_ref().is_ok_and(|keys| !keys.0.is_empty());
                let wait_max = if has_keys { age_max.saturating_sub(pause) } else { Duration::ZERO };
                set.state.send_modify(|state| set.store(state, keys, asked));

                tokio::time::sleep(pause).await;
                drop(tokio::time::timeout(wait_max, set.wanted.notified()).await);
            }
        });
        set
    }

    /// Records the result of a load. `asked` has the key ids for which requests have waited.
    fn store(&self, state: &mut State, keys: Result<Keys, String>, asked: BTreeMap<[u8; 32], usize>) {
        state.loads += 1;
        let previous_error = state.error.take();
        let keys = keys.and_then(|keys| match keys.check_not_empty() {
            Ok(()) => Ok(keys),
            Err(error) => {
                // The issuer has withdrawn its keys, so the empty set replaces them. `None` could make a
                // running gateway unready.
                if state.keys.is_some() {
                    state.keys = Some(Arc::new(keys));
                }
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
                // This includes ids that were found. That does no harm: `keys` is searched before `absent`.
                state.absent.extend(asked.into_keys());

                // Replacing equal keys would invalidate the remembered tokens.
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

    /// The keys, if they include this id. If that is not known yet, waits for the next load.
    pub(super) async fn keys_with_id(&self, id: Option<&str>) -> Result<Arc<Keys>, AuthenticationError> {
        let hashed = digest(id.unwrap_or_default());

        // The response by the loads so far; `None` if only another load can tell.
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
            // The issuer may have the key by now, so a refusal also requests a load.
            return found.inspect_err(|_| self.refresh());
        }

        let loads_started = self.join_waiting(hashed)?;

        self.refresh();
        // A load that is in progress may have begun before the issuer had the key, so only a later one counts.
        let state = state.wait_for(|state| state.loads > loads_started || find(state).is_some()).await;
        state.ok().and_then(|state| find(&state)).unwrap_or(Err(AuthenticationError::KeysUnavailable))
    }

    /// Counts a request as waiting for the key id with this digest. Returns the number of loads that have started.
    fn join_waiting(&self, hashed: [u8; 32]) -> Result<u64, AuthenticationError> {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let for_all_ids: usize = waiting.by_id.values().sum();
        let for_this_id = waiting.by_id.get(&hashed).copied().unwrap_or(0);
        if for_all_ids >= WAITING_MAX || for_this_id >= WAITING_MAX / 2 {
            return Err(AuthenticationError::KeysUnavailable);
        }

        *waiting.by_id.entry(hashed).or_default() += 1;
        Ok(waiting.loads)
    }

    /// Whether a load has ever found keys.
    pub(super) fn was_loaded(&self) -> bool {
        self.state.borrow().keys.is_some()
    }

    /// Adds the state of these keys to what `/ready` reports. A new gateway waits for the first load. If that fails, it
    /// waits longer only if it can serve nobody else.
    pub(super) fn report(&self, serves_others: bool, findings: &mut Findings) {
        let state = self.state.borrow();
        let is_awaited = self.is_required && (state.loads == 0 || !serves_others);
        if state.keys.is_none() && is_awaited {
            findings.not_ready.push(format!("issuer {}: no keys yet", self.issuer));
        } else if state.error.is_some() {
            findings.warnings.push(format!("issuer {}: cannot load its keys", self.issuer));
        }
    }
}
