//! Pages for callers who may not read every row: compiles their rules, and hides the position at which a page ends.
//!
//! A long search can end at a row that the caller must not know. Its position is then encrypted, with a key that only this process
//! has. The cursor also has the last position that the caller knows. After a restart the search continues from there, which is slower
//! but gives the same rows.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cloudlysis_core::access::{self, RowRule};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_process::random::random;
use cloudlysis_proto::query::RowRules;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Beyond this number, all compiled rules are forgotten.
const COMPILED_MAX: usize = 4_096;
/// A position is padded to the first size that it fits. So a cursor shows only whether the id is unusually long.
const SIZES: [Size; 2] = [
    Size { prefix: "cursor.", position_bytes: 608 },
    Size { prefix: "long-cursor.", position_bytes: cloudlysis_core::query::CURSOR_BYTES_MAX },
];

struct Size {
    prefix: &'static str,
    position_bytes: usize,
}

impl Size {
    /// The sealed position and the known one, if the cursor has this size. The first is longer than every id, so that an id
    /// cannot be mistaken for a cursor.
    fn split<'c>(&self, cursor: &'c str) -> Option<(&'c str, &'c str)> {
        let sealed_bytes = NONCE_LEN + self.position_bytes + MAX_TAG_LEN;
        cursor.strip_prefix(self.prefix)?.split_at_checked(base64::encoded_len(sealed_bytes, false)?)
    }
}

#[derive(Debug)]
pub(super) struct CallerRules {
    rules: Vec<Arc<RowRule>>,
    caller: Value,
    claims: Value,
}

impl CallerRules {
    pub(super) fn in_tenant(&self, tenant: &TenantId) -> access::RowRules<'_> {
        let Self { rules, caller, claims } = self;
        access::RowRules { rules, caller, claims, tenant: tenant.as_str().into() }
    }
}

#[derive(Debug, Default)]
pub(super) struct CompiledRules(Mutex<HashMap<String, Arc<RowRule>>>);

impl CompiledRules {
    /// Parses the rules, the caller and its claims. Each rule is compiled only once. `None` if one of them is invalid.
    pub(super) fn compile(&self, RowRules { rules, caller, claims }: &RowRules) -> Option<CallerRules> {
        let mut compiled = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if compiled.len() > COMPILED_MAX {
            compiled.clear();
        }

        let rules = rules.iter().map(|source| {
            if !compiled.contains_key(source) {
                compiled.insert(source.clone(), Arc::new(RowRule::parse(source)?));
            }
            compiled.get(source).cloned()
        });
        Some(CallerRules {
            rules: rules.collect::<Option<_>>()?,
            caller: caller.parse().ok()?,
            claims: claims.parse().ok()?,
        })
    }
}

#[derive(Debug)]
pub(super) struct Cursors(LessSafeKey);

impl Cursors {
    pub(super) fn new() -> Self {
        Self(LessSafeKey::new(
            UnboundKey::new(&CHACHA20_POLY1305, &random::<32>()).expect("a key of this length"),
        ))
    }

    /// The cursor for a position. `scope` names the tenant and the view; `known` is the last position that the caller knows.
    pub(super) fn seal(&self, scope: &str, known: &str, position: &str) -> String {
        if position == known {
            return known.to_owned();
        }

        let [usual, long] = &SIZES;
        let size = if position.len() <= usual.position_bytes { usual } else { long };

        let nonce = random::<NONCE_LEN>();
        let mut sealed = position.as_bytes().to_vec();
        sealed.resize(size.position_bytes, 0);
        self.0
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(scope), &mut sealed)
            .expect("an id is short");
        format!("{}{}{known}", size.prefix, URL_SAFE_NO_PAD.encode([&nonce[..], &sealed].concat()))
    }

    /// Whether another process has sealed the cursor.
    pub(super) fn is_foreign(&self, scope: &str, cursor: &str) -> bool {
        let (known, position) = self.open(scope, cursor);
        let is_sealed = known != cursor;
        // `open` returns the known position if it cannot decrypt the real one.
        is_sealed && known == position
    }

    /// The last position that the caller knows, and the real one. Both are empty at the beginning.
    pub(super) fn open<'c>(&self, scope: &str, cursor: &'c str) -> (&'c str, String) {
        let (sealed, known) = SIZES.iter().find_map(|size| size.split(cursor)).unwrap_or(("", cursor));
        let position = self.decrypt(scope, sealed).unwrap_or_else(|| known.to_owned());
        (known, position)
    }

    fn decrypt(&self, scope: &str, sealed: &str) -> Option<String> {
        let mut bytes = URL_SAFE_NO_PAD.decode(sealed).ok()?;
        let (nonce, encrypted) = bytes.split_first_chunk_mut()?;
        let padded =
            self.0.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(scope), encrypted).ok()?;
        Some(std::str::from_utf8(padded).ok()?.trim_end_matches('\0').to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn only_the_same_process_and_view_can_read_a_position(known in "(cursor\\.)?\\PC{0,20}", position in "secret(\\PC{0,30}|[a-z]{600,2394})") {
            let cursors = Cursors::new();
            let (cursor, from_known) = (cursors.seal("a", &known, &position), (known.as_str(), known.clone()));
            prop_assert!(!cursor.contains("secret"));
            prop_assert_eq!(cursors.open("a", &cursor), (known.as_str(), position));
            for opened in [cursors.open("b", &cursor), Cursors::new().open("a", &cursor), cursors.open("a", &known)] {
                prop_assert_eq!(&opened, &from_known);
            }
        }
    }
}
