//! The keys of webhook signatures in a secret. Each line is one key, so two lines rotate a key.
//!
//! A line whose words all have [`LISTED_BYTES_MIN`] is also a list of keys, as in earlier releases. No word of a sentence
//! is a key.
//!
//! Limit: a key has at least [`KEY_BYTES_MIN`].

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use thiserror::Error;

const KEY_BYTES_MIN: usize = 12;

const LISTED_BYTES_MIN: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyEncoding {
    /// The key is the text itself.
    Text,
    /// Base64, with or without `whsec_` before it.
    Base64,
}

/// Why a secret has no valid keys. The messages contain no key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum KeyError {
    #[error("the secret is empty")]
    Empty,
    #[error(
        "the key on line {0} has fewer than {KEY_BYTES_MIN} bytes, so it could be guessed: choose a longer one"
    )]
    TooShort(usize),
    #[error("the key on line {0} must be Base64, with or without `whsec_` before it")]
    NotBase64(usize),
}

pub(super) fn parse(secret: &str, encoding: KeyEncoding) -> Result<Vec<Vec<u8>>, KeyError> {
    let mut keys = Vec::new();
    for (number, line) in (1..).zip(secret.lines()) {
        let of_line = match encoding {
            KeyEncoding::Text => text_keys(line.trim()),
            KeyEncoding::Base64 => base64_keys(line).ok_or(KeyError::NotBase64(number))?,
        };
        if of_line.iter().any(|key| key.len() < KEY_BYTES_MIN) {
            return Err(KeyError::TooShort(number));
        }
        keys.extend(of_line);
    }

    if keys.is_empty() { Err(KeyError::Empty) } else { Ok(keys) }
}

fn text_keys(line: &str) -> Vec<Vec<u8>> {
    let mut keys = Vec::from_iter(line.split_whitespace());
    if keys.iter().any(|word| word.len() < LISTED_BYTES_MIN) {
        keys = vec![line];
    } else if keys.len() > 1 {
        keys.push(line);
    }
    keys.into_iter().map(Vec::from).collect()
}

/// Base64 has no spaces, so each word is a key.
fn base64_keys(line: &str) -> Option<Vec<Vec<u8>>> {
    let decode =
        |key: &str| STANDARD_NO_PAD.decode(key.trim_start_matches("whsec_").trim_end_matches('=')).ok();
    line.split_whitespace().map(decode).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(secret: &str) -> Result<Vec<String>, KeyError> {
        let keys = parse(secret, KeyEncoding::Text)?;
        Ok(keys.into_iter().map(|key| String::from_utf8(key).expect("text")).collect())
    }

    #[test]
    fn a_line_is_one_key_unless_it_has_only_long_keys() {
        let [old, new] = ["0123456789abcdef", "fedcba9876543210"];
        let both = format!("{old} {new}");

        assert_eq!(texts("It's a Secret to Everybody").expect("valid"), ["It's a Secret to Everybody"]);
        assert_eq!(texts(&format!("a {old}")).expect("valid"), [format!("a {old}")]);
        assert_eq!(texts(&format!("{old} \r\n\r\n{new}\r\n")).expect("valid"), [old, new]);
        assert_eq!(texts(&both).expect("valid"), [old, new, &both]);
    }

    #[test]
    fn a_key_that_protects_nothing_is_refused() {
        assert_eq!(texts(" \n"), Err(KeyError::Empty));
        assert_eq!(texts("0123456789abcdef\nsecret"), Err(KeyError::TooShort(2)));

        for (secret, error) in [
            ("whsec_", KeyError::TooShort(1)),
            ("whsec_YSBrZXkgdGhhdCBubyBzZWVkIGhhcw== YQ==", KeyError::TooShort(1)),
            ("hush-hush-hush-hush", KeyError::NotBase64(1)),
        ] {
            assert_eq!(parse(secret, KeyEncoding::Base64), Err(error), "{secret}");
        }
    }
}
