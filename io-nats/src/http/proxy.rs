//! An HTTP proxy for the calls of effects. Each connection is a tunnel (`CONNECT`, RFC 9110, section 9.3.6).
//!
//! Calls without TLS use a tunnel too. Otherwise a 403 of the proxy would look like a refusal of the service, and a saga would
//! compensate.

use super::SetupError;
use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Clone)]
pub struct Proxy(Arc<Matcher>);

/// Its URL can contain a password.
impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").finish_non_exhaustive()
    }
}

impl Proxy {
    /// `None` if the URL is empty. `bypass` has the hosts, domains and address ranges that are called directly.
    ///
    /// # Errors
    /// If the URL is not that of a proxy without TLS, or an entry of `bypass` is invalid.
    pub fn parse(url: &str, bypass: &str) -> Result<Option<Self>, SetupError> {
        if url.is_empty() {
            return Ok(None);
        }

        let matcher = Matcher::builder().all(url).build_strict().ok();
        let proxy = matcher.and_then(|matcher| matcher.intercept(&Uri::from_static("http://service")));
        if proxy.is_none_or(|proxy| proxy.uri().scheme_str() != Some("http")) {
            let message = "`proxy.url` must have the form http://user:password@host:port, with special characters in percent-encoding";
            return Err(SetupError(message.into()));
        }

        // The library ignores an entry that it cannot read.
        if let Some(entry) = bypass.split(',').map(str::trim).find(|entry| !is_host_or_range(entry)) {
            let message = format!(
                "`proxy.bypass`: `{entry}` must be a host, a domain such as .internal, or a range such as 10.0.0.0/8, without a port"
            );
            return Err(SetupError(message.into()));
        }

        Ok(Some(Self(Arc::new(Matcher::builder().all(url).no(bypass).build_lossy()))))
    }

    /// `None` if this origin is called directly.
    pub(super) fn for_origin(&self, origin: &Uri) -> Option<Intercept> {
        self.0.intercept(origin)
    }
}

fn is_host_or_range(entry: &str) -> bool {
    let (host, bits) = entry.split_once('/').unwrap_or((entry, "0"));
    match host.parse::<IpAddr>() {
        Ok(address) => bits.parse::<u8>().is_ok_and(|bits| bits <= if address.is_ipv4() { 32 } else { 128 }),
        Err(_) => entry.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)),
    }
}
