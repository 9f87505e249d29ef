//! The secrets of effects: read from files or the environment, and inserted into request headers.
//!
//! A secret is a file with its name in the directory of secrets, or else the environment variable
//! `CLOUDLYSIS_SECRETS__NAME`. The file has priority, because it can be replaced while a node runs. A value is cached for
//! one second, so a new one is used after one second at the latest. One newline at the end of a file is not part of the
//! secret.

use cloudlysis_core::manifest::{SecretHeader, SecretName, SecretPart};
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use thiserror::Error;

/// The environment variable of a secret consists of this prefix and the name in capitals.
pub const ENVIRONMENT_PREFIX: &str = "CLOUDLYSIS_SECRETS__";

/// Size of the longest secret, in bytes.
const SECRET_BYTES_MAX: u64 = 16 << 10;

/// How long a value is cached.
const FRESH_FOR: Duration = Duration::from_secs(1);

/// A secret value. `Debug` prints `***`, and there is no `Display`.
#[derive(Clone)]
struct Secret(Arc<str>);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Why a secret cannot be used. The messages never contain the value.
#[derive(Debug, Error)]
pub enum SecretError {
    /// There is no such file and no such environment variable.
    #[error("secret `{name}` is missing: create a file with this name in --secrets-dir, or set {variable}")]
    Missing { name: SecretName, variable: String },
    /// The file exists but cannot be read.
    #[error("secret `{name}`: {}: {source}", path.display())]
    Unreadable { name: SecretName, path: PathBuf, source: io::Error },
    /// The value is not valid in a header.
    #[error(
        "secret `{0}` cannot be used in a header: it must be one line of 1 to 16384 visible ASCII characters"
    )]
    Unfit(SecretName),
}

#[derive(Debug, Error)]
#[error("header `{header}`: {source}")]
pub struct HeaderError {
    pub header: String,
    pub source: SecretError,
}

/// Reads and caches secrets.
#[derive(Clone, Debug)]
pub struct Secrets {
    dir: Option<PathBuf>,
    /// The cache. It has at most as many entries as the manifests have secrets.
    cache: Arc<Mutex<BTreeMap<SecretName, (Instant, Secret)>>>,
}

impl Secrets {
    /// Reads from this directory and from the environment; without a directory, from the environment only.
    #[must_use]
    pub fn new(dir: Option<&Path>) -> Self {
        Self { dir: dir.map(Path::to_owned), cache: Arc::default() }
    }

    /// Checks that every secret in these headers can be read.
    ///
    /// # Errors
    /// The first header whose secret cannot be used.
    pub fn check(&self, headers: &[SecretHeader]) -> Result<(), HeaderError> {
        headers.iter().try_for_each(|header| self.fill(header).map(drop))
    }

    /// The value of a header, with its secrets inserted.
    ///
    /// # Errors
    /// If one of its secrets cannot be used.
    pub(crate) fn fill(&self, header: &SecretHeader) -> Result<String, HeaderError> {
        let mut out = String::new();
        for part in &header.parts {
            match part {
                SecretPart::Text(text) => out.push_str(text),
                SecretPart::Secret(name) => {
                    let secret = self.get(name);
                    let secret =
                        secret.map_err(|source| HeaderError { header: header.name.clone(), source })?;
                    out.push_str(&secret.0);
                }
            }
        }
        Ok(out)
    }

    fn get(&self, name: &SecretName) -> Result<Secret, SecretError> {
        let now = Instant::now();
        // Values are replaced as a whole, so the cache is intact even after a panic.
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((at, secret)) = cache.get(name)
            && now.duration_since(*at) < FRESH_FOR
        {
            return Ok(secret.clone());
        }

        let secret = self.load(name)?;
        cache.insert(name.clone(), (now, secret.clone()));
        Ok(secret)
    }

    fn load(&self, name: &SecretName) -> Result<Secret, SecretError> {
        let variable = format!("{ENVIRONMENT_PREFIX}{}", name.as_str().to_ascii_uppercase());
        let from_file = self.dir.as_ref().map(|dir| read_file(&dir.join(name.as_str()), name)).transpose()?;
        let value = match from_file.flatten() {
            Some(value) => value,
            None => {
                std::env::var(&variable).map_err(|_| SecretError::Missing { name: name.clone(), variable })?
            }
        };

        let fits = (1..=SECRET_BYTES_MAX).contains(&(value.len() as u64));
        if fits && value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') {
            Ok(Secret(value.into()))
        } else {
            Err(SecretError::Unfit(name.clone()))
        }
    }
}

/// The content of a file without one final newline; `None` if the file does not exist.
fn read_file(path: &Path, name: &SecretName) -> Result<Option<String>, SecretError> {
    let unreadable = |source| SecretError::Unreadable { name: name.clone(), path: path.to_owned(), source };
    let file = match std::fs::File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unreadable(error)),
    };

    let mut value = Vec::new();
    // Reading one byte and one line end more than the limit is enough to notice a value that is too long.
    file.take(SECRET_BYTES_MAX + 3).read_to_end(&mut value).map_err(unreadable)?;
    let value = String::from_utf8(value).map_err(|_| SecretError::Unfit(name.clone()))?;
    let line = value.strip_suffix('\n').map(|line| line.strip_suffix('\r').unwrap_or(line));
    Ok(Some(line.unwrap_or(&value).to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(secret: &str) -> SecretHeader {
        let name = SecretName::parse(secret).expect("a name");
        let parts = vec![SecretPart::Text("Bearer ".into()), SecretPart::Secret(name)];
        SecretHeader { name: "authorization".into(), parts }
    }

    #[test]
    fn a_changed_file_is_used_after_one_second() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("token");
        std::fs::write(&file, "one\r\n").expect("written");
        let secrets = Secrets::new(Some(dir.path()));
        assert_eq!(secrets.fill(&header("token")).expect("a value"), "Bearer one");
        std::fs::write(&file, "two").expect("written");
        let age = |by: Duration| {
            let mut cache = secrets.cache.lock().expect("nobody panicked");
            cache.values_mut().for_each(|(at, _)| *at = at.checked_sub(by).expect("not that long ago"));
        };
        assert_eq!(secrets.fill(&header("token")).expect("a value"), "Bearer one");
        age(FRESH_FOR);
        assert_eq!(secrets.fill(&header("token")).expect("a value"), "Bearer two");
        std::fs::remove_file(&file).expect("removed");
        age(FRESH_FOR);
        let error = secrets.fill(&header("token")).expect_err("it is gone").to_string();
        assert!(
            error.contains("secret `token` is missing") && error.contains("CLOUDLYSIS_SECRETS__TOKEN"),
            "{error}"
        );
    }

    #[test]
    fn a_secret_that_is_invalid_in_a_header_is_refused_and_not_shown() {
        let dir = tempfile::tempdir().expect("a directory");
        let secrets = Secrets::new(Some(dir.path()));
        for value in ["", "\n", "hush\nhush", "h\u{fc}sh", &"x".repeat(20_000)] {
            std::fs::write(dir.path().join("token"), value).expect("written");
            let error = secrets.check(&[header("token")]).expect_err("unfit").to_string();
            assert!(
                error.contains("header `authorization`: secret `token` cannot be used in a header"),
                "{error}"
            );
            assert!(!error.contains("hush"), "{error}");
        }
        std::fs::create_dir(dir.path().join("folder")).expect("made");
        let error = secrets.check(&[header("folder")]).expect_err("a directory");
        assert!(matches!(error.source, SecretError::Unreadable { .. }), "{error}");
    }

    #[test]
    fn debug_output_does_not_contain_secrets() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("token"), "hush-hush").expect("written");
        let secrets = Secrets::new(Some(dir.path()));
        assert_eq!(secrets.fill(&header("token")).expect("a value"), "Bearer hush-hush");
        let shown = format!("{secrets:?}");
        assert!(shown.contains("***") && !shown.contains("hush"), "{shown}");
    }
}
