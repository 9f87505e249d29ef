//! The address of a NATS server as it was written. It may contain a password, which is never logged or displayed.

use std::fmt;

/// One address, or several separated by commas. `Display` and `Debug` hide everything before an `@`.
#[derive(Clone, PartialEq, Eq)]
pub struct Address(String);

impl Address {
    /// Replaces the hidden part.
    pub const HIDDEN: &str = "***";

    /// The full address, for connecting.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for Address {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for Address {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&without_credentials(&self.0))
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", without_credentials(&self.0))
    }
}

/// The scheme with its `://`; empty if there is none.
fn scheme(address: &str) -> String {
    address.split_once("://").map_or_else(String::new, |(scheme, _)| format!("{scheme}://"))
}

/// Replaces the login of each address by [`Address::HIDDEN`].
fn without_credentials(text: &str) -> String {
    let mut shown: Vec<String> = Vec::new();
    // Index of the first part that may belong to a password with commas in it. Hiding too much is better than showing half a
    // password.
    let mut password_start = 0;
    for part in text.split(',') {
        if part.contains("://") {
            password_start = shown.len();
        }
        let Some((before, host)) = part.rsplit_once('@') else {
            shown.push(part.to_owned());
            continue;
        };

        // The parts from `password_start` to this `@` are one address, of which only the scheme and the host are shown.
        let scheme = scheme(shown.get(password_start).map_or(before, String::as_str));
        shown.truncate(password_start);
        shown.push(format!("{scheme}{}@{host}", Address::HIDDEN));
        password_start = shown.len();
    }
    shown.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_before_the_host_are_not_shown() {
        for (written, shown) in [
            ("nats://host:4222", "nats://host:4222"),
            ("nats://a:1,b:2, c", "nats://a:1,b:2, c"),
            ("", ""),
            ("nats://token@host", "nats://***@host"),
            ("u:s3cret@host:1", "***@host:1"),
            ("nats://u:s3cret@a:1,nats://v:s3cret@b:2", "nats://***@a:1,nats://***@b:2"),
            ("u:s3cret@a:1,v:s3cret@b:2", "***@a:1,***@b:2"),
            ("nats://a:1,nats://v:s3cret@b:2", "nats://a:1,nats://***@b:2"),
            ("nats://u:s3@cret@host", "nats://***@host"),
            ("nats://u:s3/cret@host", "nats://***@host"),
            ("nats://u:s3,cr,et@host,nats://b", "nats://***@host,nats://b"),
            ("nats:/u:s3cret@host", "***@host"),
        ] {
            let address = Address::from(written);
            assert_eq!(address.to_string(), shown);
            assert_eq!(format!("{address:?}"), format!("{shown:?}"));
            assert_eq!(address.as_str(), written);
        }
    }
}
