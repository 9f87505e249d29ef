//! Ids and names: types for tenants, entities, commands and manifest names, with their limits.
//!
//! | type | who chooses it | may contain | length |
//! |---|---|---|---|
//! | [`TenantId`] | operators | `[A-Za-z0-9_-]`, or nothing (the default tenant) | 0–64 |
//! | [`Name`] | authors of manifests | a letter, then `[A-Za-z0-9_-]` | 1–64 |
//! | [`EntityId`] | applications | anything but control characters | 1–128 characters |
//! | [`CommandId`] | callers, or derived | anything but control characters | 1–64 bytes, escaped at most 96 |
//!
//! With these limits, the longest composed key fits into the store; a test in `keys` checks it.

use super::token;
use crate::time::Wall;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest, Sha256};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use thiserror::Error;

/// The reason why a string is not a valid id of its kind.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum IdError {
    #[error("{what} is empty")]
    Empty {
        /// The kind of id.
        what: &'static str,
    },
    /// Too many bytes.
    #[error("{what} is {bytes} bytes long; at most {bytes_max} are allowed")]
    TooLong {
        /// The kind of id.
        what: &'static str,
        /// Its length.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// Too many characters.
    #[error("{what} has {characters} characters; at most {characters_max} are allowed")]
    TooManyCharacters {
        /// The kind of id.
        what: &'static str,
        /// Its length.
        characters: usize,
        /// The limit.
        characters_max: usize,
    },
    /// The id is within the limit, but its escaped form for subjects and keys is not.
    #[error("{what} is {bytes} bytes long after escaping; at most {bytes_max} are allowed")]
    TooLongEscaped {
        /// The kind of id.
        what: &'static str,
        /// Its escaped length.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// A character that this kind of id does not allow.
    #[error("{what} has {character:?} at byte {at}; allowed are {allowed}")]
    Character {
        /// The kind of id.
        what: &'static str,
        /// The first character that is not allowed.
        character: char,
        /// Its byte offset.
        at: usize,
        /// The characters that are allowed.
        allowed: &'static str,
    },
}

/// The longest id of a kind.
#[derive(Clone, Copy)]
enum Length {
    Bytes { bytes_max: usize, escaped_bytes_max: usize },
    Characters { characters_max: usize },
}

impl Length {
    fn check(self, what: &'static str, raw: &str) -> Result<(), IdError> {
        match self {
            Self::Bytes { bytes_max, .. } if raw.len() > bytes_max => {
                Err(IdError::TooLong { what, bytes: raw.len(), bytes_max })
            }
            Self::Characters { characters_max } if raw.len() > characters_max => {
                let characters = raw.chars().count();
                if characters > characters_max {
                    return Err(IdError::TooManyCharacters { what, characters, characters_max });
                }
                Ok(())
            }
            Self::Bytes { .. } | Self::Characters { .. } => Ok(()),
        }
    }
}

struct Rules {
    what: &'static str,
    bytes_min: usize,
    length: Length,
    allowed: &'static str,
    allows: fn(usize, char) -> bool,
}

impl Rules {
    fn check(&self, raw: &str) -> Result<(), IdError> {
        let what = self.what;
        if raw.len() < self.bytes_min {
            return Err(IdError::Empty { what });
        }
        self.length.check(what, raw)?;

        // Every kind of id allows plain characters after the first one. So in a plain id, only the first needs a check.
        let unchecked = if token::is_all_plain(raw) { &raw[..raw.len().min(1)] } else { raw };
        if let Some((at, character)) = unchecked.char_indices().find(|(at, c)| !(self.allows)(*at, *c)) {
            return Err(IdError::Character { what, character, at, allowed: self.allowed });
        }

        if let Length::Bytes { escaped_bytes_max: bytes_max, .. } = self.length
            && let bytes = token::escaped_len(raw)
            && bytes > bytes_max
        {
            return Err(IdError::TooLongEscaped { what, bytes, bytes_max });
        }
        Ok(())
    }

    /// Like [`check`](Self::check), but faster, for a string that needs no escaping.
    #[inline]
    fn accepts_plain(&self, raw: &str) -> bool {
        let starts_well = raw.bytes().next().is_some_and(|first| (self.allows)(0, char::from(first)));
        starts_well && self.length.check(self.what, raw).is_ok()
    }
}

/// Deserializes a string with a parser, and makes no copy of it.
pub(super) struct Parsed<T, E>(pub(super) fn(&str) -> Result<T, E>);

impl<T, E: fmt::Display> serde::de::Visitor<'_> for Parsed<T, E> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<D: serde::de::Error>(self, raw: &str) -> Result<T, D> {
        self.0(raw).map_err(D::custom)
    }
}

macro_rules! id {
    ($(#[$doc:meta])* $id:ident, $rules:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $id(Arc<str>);

        impl $id {
            const RULES: Rules = $rules;

            /// Parses and checks an id.
            ///
            /// # Errors
            /// [`IdError`] with the kind of id and the first problem.
            pub fn parse(raw: &str) -> Result<Self, IdError> {
                Self::RULES.check(raw)?;
                Ok(Self(raw.into()))
            }

            /// The id as text, not escaped.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// The escaped form: see [`token`](super::token).
            #[must_use]
            pub fn token(&self) -> String {
                token::escape(&self.0)
            }

            /// Reads the id back from its token.
            #[must_use]
            pub fn from_token(text: &str) -> Option<Self> {
                // A plain token is the id itself, except for `_`, which stands for the empty id.
                if text.len() > 1 && token::is_all_plain(text) {
                    return Self::RULES.accepts_plain(text).then(|| Self(text.into()));
                }
                Self::parse(&token::unescape(text)?).ok()
            }
        }

        impl fmt::Display for $id {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
        impl fmt::Debug for $id {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", &self.0)
            }
        }
        impl FromStr for $id {
            type Err = IdError;
            fn from_str(raw: &str) -> Result<Self, IdError> {
                Self::parse(raw)
            }
        }
        impl Serialize for $id {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }
        impl<'de> Deserialize<'de> for $id {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_str(Parsed(Self::parse))
            }
        }
    };
}

id! {
    /// The owner of the data. The default tenant has the empty id, which is `_` in subjects and keys.
    TenantId,
    Rules {
        what: "tenant id",
        bytes_min: 0,
        length: Length::Bytes { bytes_max: 64, escaped_bytes_max: 64 },
        allowed: "letters, digits, `_` and `-`",
        allows: |_, c| c.is_ascii_alphanumeric() || c == '_' || c == '-',
    }
}

id! {
    /// A name from a manifest: an aggregate type, command, event type, saga, effect, view or work item.
    Name,
    Rules {
        what: "name",
        bytes_min: 1,
        length: Length::Bytes { bytes_max: 64, escaped_bytes_max: 64 },
        allowed: "a letter, then letters, digits, `_` and `-`",
        allows: |at, c| c.is_ascii_alphabetic() || (at > 0 && (c.is_ascii_digit() || c == '_' || c == '-')),
    }
}

id! {
    /// An id that the application chooses: of an aggregate, of a view row, or the correlation id of a saga instance.
    EntityId,
    Rules {
        what: "id",
        bytes_min: 1,
        length: Length::Characters { characters_max: 128 },
        allowed: "all characters except control characters",
        allows: |_, c| !c.is_control(),
    }
}

id! {
    /// Identifies one command permanently: the same id always gets the same response.
    CommandId,
    Rules {
        what: "command id",
        bytes_min: 1,
        length: Length::Bytes { bytes_max: 64, escaped_bytes_max: 96 },
        allowed: "all characters except control characters",
        allows: |_, c| !c.is_control(),
    }
}

id! {
    /// One of several projection nodes of a partition.
    ReplicaName,
    Rules {
        what: "replica name",
        bytes_min: 1,
        length: Length::Bytes { bytes_max: 48, escaped_bytes_max: 48 },
        allowed: "letters, digits, `_` and `-`",
        allows: |_, c| c.is_ascii_alphanumeric() || c == '_' || c == '-',
    }
}

impl TenantId {
    /// The tenant of an installation that does not use tenants.
    #[must_use]
    pub fn default_tenant() -> Self {
        Self("".into())
    }

    /// The tenant that a user names. `_` is the default tenant, like the empty string. Earlier releases could create a tenant
    /// whose id is `_`; its name is its token, `=5F`.
    ///
    /// # Errors
    /// [`IdError`] if no tenant can have this name.
    pub fn of_name(name: &str) -> Result<Self, IdError> {
        Self::from_token(name).map_or_else(|| Self::parse(name), Ok)
    }

    /// A name for [`of_name`](Self::of_name). Earlier releases read it in the same way, or refuse it.
    #[must_use]
    pub fn in_requests(&self) -> &str {
        if self.as_str() == "_" { "=5F" } else { self.as_str() }
    }
}

/// Derives a 128-bit id from `parts`: the same parts always give the same id.
///
/// Each part is hashed with its length, so `["ab", "c"]` and `["a", "bc"]` give different ids.
#[must_use]
pub fn derive_hex(parts: &[&str]) -> String {
    let digest = hash_of_parts(parts.iter().map(|part| part.as_bytes()));
    hex(&digest[..16])
}

/// Two lowercase hexadecimal digits for each byte.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    let digit = |value: u8| b"0123456789abcdef"[usize::from(value)];
    let digits = bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]);
    String::from_utf8(digits.collect()).expect("digits are ASCII")
}

/// The hash of parts with their lengths.
pub(super) fn hash_of_parts<'p>(parts: impl IntoIterator<Item = &'p [u8]>) -> [u8; 32] {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

/// The longest idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;

impl CommandId {
    /// The id for the idempotency key of a caller. It is the key itself, or a hash of a key that is too long for an id.
    ///
    /// # Errors
    /// [`IdError`] if the key is empty, has a control character, or is longer than [`IDEMPOTENCY_KEY_BYTES_MAX`].
    pub fn of_idempotency_key(key: &str) -> Result<Self, IdError> {
        let length = Length::Bytes { bytes_max: IDEMPOTENCY_KEY_BYTES_MAX, escaped_bytes_max: usize::MAX };
        Rules { length, ..Self::RULES }.check(key)?;
        Ok(Self::parse(key).unwrap_or_else(|_| Self(format!("k-{}", derive_hex(&[key])).into())))
    }

    /// The id for one that a client has chosen. One with the form of a derived id is replaced by its hash, so a client never
    /// has the id of a saga, a schedule or a webhook.
    #[must_use]
    pub fn of_client(self) -> Self {
        if Self::is_derived(self.as_str()) {
            Self(format!("k-{}", derive_hex(&[self.as_str()])).into())
        } else {
            self
        }
    }

    /// An id that is different for each caller. It is used only in keys and message ids, where no client can choose it.
    #[must_use]
    pub fn for_caller(&self, caller: &str) -> Self {
        Self::derive(&["caller", caller, self.as_str()])
    }

    /// The id of a work item that was caused by `parts`. The same causes give the same id, also after a restart.
    #[must_use]
    pub fn derive(parts: &[&str]) -> Self {
        Self(format!("w-{}", derive_hex(parts)).into())
    }

    /// Like [`derive`](Self::derive), but the id begins with a time, which must depend on `parts` alone. Ids from about the
    /// same time are neighbours in every ordered table, so rows that are written together are on the same page.
    #[must_use]
    pub fn derive_at(began_at: Option<Wall>, parts: &[&str]) -> Self {
        match began_at {
            Some(at) => Self(format!("w-{:012x}{}", at.as_ms(), derive_hex(parts)).into()),
            None => Self::derive(parts),
        }
    }

    /// Whether a text has the form of a derived id.
    #[must_use]
    pub fn is_derived(text: &str) -> bool {
        let is_hash =
            |digits: &str| digits.len() >= 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        text.strip_prefix("w-").is_some_and(is_hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_problem() {
        let message = |result: Result<EntityId, IdError>| result.expect_err("refused").to_string();
        assert_eq!(message(EntityId::parse("")), "id is empty");
        assert_eq!(
            message(EntityId::parse(&"x".repeat(5_000))),
            "id has 5000 characters; at most 128 are allowed"
        );
        assert_eq!(
            message(EntityId::parse("a\0b")),
            "id has '\\0' at byte 1; allowed are all characters except control characters"
        );
        assert_eq!(
            CommandId::parse(&".".repeat(50)).expect_err("refused").to_string(),
            "command id is 150 bytes long after escaping; at most 96 are allowed"
        );
        assert!(EntityId::parse(&"𠮷".repeat(128)).is_ok());
        assert_eq!(
            message(EntityId::parse(&"𠮷".repeat(129))),
            "id has 129 characters; at most 128 are allowed"
        );
        assert!(TenantId::parse("a.b").is_err());
        assert!(TenantId::parse("").is_ok());
        assert!(Name::parse("1st").is_err());
        assert!(Name::parse("order_placed").is_ok());
    }

    #[test]
    fn ids_with_subject_syntax_are_accepted_and_escaped() {
        for raw in ["o.1", "*", ">", "a b", "x=y", "ü", "tenant.>"] {
            let id = EntityId::parse(raw).expect("legal");
            assert_eq!(EntityId::from_token(&id.token()), Some(id));
        }
    }

    proptest::proptest! {
        #[test]
        fn a_plain_token_follows_the_rules_of_its_id(text in "[a-b0-1_-]{2,140}") {
            assert_eq!(TenantId::from_token(&text), TenantId::parse(&text).ok());
            assert_eq!(Name::from_token(&text), Name::parse(&text).ok());
            assert_eq!(EntityId::from_token(&text), EntityId::parse(&text).ok());
            assert_eq!(CommandId::from_token(&text), CommandId::parse(&text).ok());
        }
    }

    #[test]
    fn derived_ids_depend_on_the_boundaries_between_parts() {
        assert_ne!(derive_hex(&["ab", "c"]), derive_hex(&["a", "bc"]));
        assert_ne!(derive_hex(&["a", ""]), derive_hex(&["a"]));
        assert_eq!(CommandId::derive(&["a", "b"]), CommandId::derive(&["a", "b"]));
        assert!(CommandId::parse(CommandId::derive(&["a"]).as_str()).is_ok());
    }

    #[test]
    fn derived_ids_sort_by_start_time() {
        let at = |ms| CommandId::derive_at(Some(Wall::from_ms(ms)), &["a"]);
        let in_order = [0, 9, 10, 255, 1_795_238_040_123, 253_402_300_799_999, u64::MAX].map(at);
        assert!(in_order.is_sorted(), "{in_order:?}");
        assert!(in_order.iter().all(|id| CommandId::parse(id.as_str()).is_ok()));
        assert_eq!(CommandId::derive_at(None, &["a"]), CommandId::derive(&["a"]));
        assert!(CommandId::is_derived(CommandId::derive_at(Some(Wall::from_ms(7)), &["a"]).as_str()));
        assert!(CommandId::is_derived(CommandId::derive(&["a"]).as_str()) && !CommandId::is_derived("w-1"));
        assert_ne!(at(7), CommandId::derive_at(Some(Wall::from_ms(7)), &["b"]));
    }

    #[test]
    fn deserialisation_validates() {
        assert!(serde_json::from_str::<TenantId>("\"a.b\"").is_err());
        assert_eq!(serde_json::from_str::<Name>("\"order\"").expect("legal").as_str(), "order");
    }
}
