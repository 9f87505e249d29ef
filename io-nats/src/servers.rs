//! Parses the address of the NATS server into the server addresses and the login.

use crate::address::Address;
use async_nats::{ConnectOptions, ServerAddr};
use percent_encoding::percent_decode_str;

/// The URL schemes that we accept.
const SCHEMES: [&str; 2] = ["nats", "tls"];

/// The servers of one cluster. All of them get the same login.
pub(crate) struct Servers {
    /// Without the login, because async-nats logs these addresses.
    pub(crate) addresses: Vec<ServerAddr>,
    pub(crate) login: Option<Login>,
}

#[derive(PartialEq, Eq)]
pub(crate) enum Login {
    Token(String),
    User { name: String, password: String },
}

/// Whether an address is valid.
#[must_use]
pub fn is_usable(address: &Address) -> bool {
    Servers::read(address).is_some()
}

/// The host and the port of each server in a valid address.
#[must_use]
pub fn hosts(address: &Address) -> Vec<(String, u16)> {
    let servers = Servers::read(address).map(|servers| servers.addresses).unwrap_or_default();
    servers.iter().map(|server| (server.host().to_owned(), server.port())).collect()
}

impl Servers {
    /// Parses an address; `None` if it is invalid, or if it has different logins for different servers.
    pub(crate) fn read(address: &Address) -> Option<Self> {
        let mut servers = Self { addresses: Vec::new(), login: None };
        for server in address.as_str().split(',') {
            let server: ServerAddr = server.trim().parse().ok()?;
            let login = Login::of(server.username(), server.password());
            if login.is_some() {
                if servers.login.is_some() && servers.login != login {
                    return None;
                }
                servers.login = login;
            }

            let mut url = server.into_inner();
            let is_nats_url = url.has_host() && SCHEMES.contains(&url.scheme());
            if !is_nats_url || !["", "/"].contains(&url.path()) {
                return None;
            }
            url.set_username("").ok()?;
            url.set_password(None).ok()?;
            servers.addresses.push(ServerAddr::from_url(url).ok()?);
        }
        Some(servers)
    }
}

impl Login {
    fn of(user: Option<&str>, password: Option<&str>) -> Option<Self> {
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        match (user, password) {
            (None, None) => None,
            (Some(token), None) => Some(Self::Token(decoded(token))),
            (user, Some(password)) => {
                Some(Self::User { name: decoded(user.unwrap_or_default()), password: decoded(password) })
            }
        }
    }

    /// Adds the login to the connect options.
    pub(crate) fn add_to(&self, connect: ConnectOptions) -> ConnectOptions {
        match self {
            Self::Token(token) => connect.token(token.clone()),
            Self::User { name, password } => connect.user_and_password(name.clone(), password.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(address: &str) -> Option<Servers> {
        Servers::read(&address.into())
    }

    #[test]
    fn the_login_is_read_and_removed_from_the_addresses() {
        for (address, login) in [
            ("nats://host", None),
            ("host:4222", None),
            ("nats://t%3Dken@host", Some(Login::Token("t=ken".into()))),
            ("nats://shop:p%40ss@host:1", Some(Login::User { name: "shop".into(), password: "p@ss".into() })),
            ("shop:p@ss@host", Some(Login::User { name: "shop".into(), password: "p@ss".into() })),
            ("nats://a, tls://t@b:2 ,nats://t@[::1]:3", Some(Login::Token("t".into()))),
        ] {
            let servers = read(address).unwrap_or_else(|| panic!("{address} is an address"));
            assert!(servers.login == login, "{address}");
            assert!(servers.addresses.iter().all(|server| !server.as_url_str().contains('@')), "{address}");
        }
    }

    #[test]
    fn invalid_addresses_are_refused() {
        for address in [
            "",
            "nats://",
            "http://host",
            "ws://host",
            "nats://host:port",
            "nats://a,,b",
            "nats:/u:p@host",
            "nats://u:1/2@host",
            "nats://t@a,nats://other@b",
            "nats://u:p@a,nats://u:q@b",
        ] {
            assert!(read(address).is_none(), "{address}");
        }
    }
}
