//! `egress` of an application: the list of targets that its effects may call.
//!
//! ```yaml
//! egress: ["payments.internal:443", "nats:payments.>"]   # host:port for HTTP, nats:<filter> for NATS services
//! ```
//!
//! `public:https` and `public:http` allow URLs with that scheme on any [public](super::public_address) address and port. Any other
//! entry is one host with one port. Only NATS subjects may have wildcards. An entry that can never match a call is an
//! error, because its author believes that it allows something.
//!
//! Subjects of the platform and of the NATS server can never be allowed: an effect that publishes on them could change the
//! stored events.

use super::public_address::is_public;
use crate::program::reader::Reader;
use crate::source::yaml::{Node, Span};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::subject::Filter;
use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Subjects that effects can never use.
const RESERVED: [&str; 4] = ["tenant.>", "$JS.>", "$SYS.>", "$KV.>"];

/// The prefix of entries that are subjects.
pub(super) const NATS: &str = "nats:";

/// The prefix of entries that allow all public addresses.
const PUBLIC: &str = "public:";

/// Why a URL may be called.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Allowed {
    /// Its host and port are in the list.
    Listed,
    /// Only if the address that is connected is public.
    IfPublic,
}

/// The allowed targets.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Egress {
    targets: BTreeSet<String>,
    subjects: Vec<Filter>,
    /// The schemes that may be used with all public addresses.
    public_schemes: BTreeSet<String>,
}

impl Egress {
    /// Allows these HTTP targets (`host:port`), and no subjects.
    pub fn to(targets: impl IntoIterator<Item = String>) -> Self {
        Self { targets: targets.into_iter().collect_tree(), ..Self::default() }
    }

    /// Also allows all public addresses, with `http` or `https`.
    #[must_use]
    pub fn and_public(mut self, scheme: &str) -> Self {
        self.public_schemes.insert(scheme.to_owned());
        self
    }

    pub(super) fn read(node: &Node, reader: &mut Reader<'_>) -> Self {
        let mut egress = Self::default();
        for item in reader.items(node) {
            let Some(text) = reader.text(item) else { continue };
            if let Some(scheme @ ("http" | "https")) = text.strip_prefix(PUBLIC) {
                egress = egress.and_public(scheme);
                continue;
            }

            match text.strip_prefix(NATS) {
                Some(subject) => egress.add_subject(subject, item.span, reader),
                None => egress.add_target(&text, item.span, reader),
            }
        }
        egress
    }

    fn add_target(&mut self, text: &str, span: Span, reader: &mut Reader<'_>) {
        // A remaining placeholder is already reported as an error.
        if text.contains("${") {
            return;
        }
        match target(text) {
            Ok(target) => {
                self.targets.insert(target);
            }
            Err(TargetError { message, help }) => reader.error(span, message, Some(help)),
        }
    }

    fn add_subject(&mut self, subject: &str, span: Span, reader: &mut Reader<'_>) {
        let filter = match Filter::parse(subject) {
            Ok(filter) => filter,
            Err(error) => {
                reader.error(span, format!("`{subject}` is not a valid subject filter: {error}"), None);
                return;
            }
        };

        let overlaps =
            |reserved: &&str| Filter::parse(reserved).is_ok_and(|reserved| reserved.overlaps(&filter));
        if let Some(reserved) = RESERVED.into_iter().find(overlaps) {
            let message = format!("`{subject}` overlaps `{reserved}`, which effects must not use");
            reader.error(span, message, None);
        }
        self.subjects.push(filter);
    }

    /// Whether HTTP calls with this scheme to this `host:port` are allowed.
    ///
    /// # Errors
    /// The reason why they are not.
    pub fn allows(&self, scheme: &str, target: &str) -> Result<Allowed, String> {
        if self.targets.contains(target) {
            return Ok(Allowed::Listed);
        }
        if !self.public_schemes.contains(&scheme.to_ascii_lowercase()) {
            return Err(format!("{target} is not in the application's egress list"));
        }

        let host = target.rsplit_once(':').map_or(target, |(host, _)| host);
        let may_be_public = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) => is_public(address),
            Err(_) => host.trim_end_matches('.').rsplit('.').next() != Some("localhost"),
        };
        may_be_public.then_some(Allowed::IfPublic).ok_or_else(|| format!("{host} is not a public address"))
    }

    /// Whether it allows all public addresses.
    pub(super) fn has_public(&self) -> bool {
        !self.public_schemes.is_empty()
    }

    /// Whether requests to this subject are allowed.
    #[must_use]
    pub fn allows_subject(&self, subject: &str) -> bool {
        self.subjects.iter().any(|filter| filter.matches(subject))
    }
}

/// Lists the entries, for messages.
impl fmt::Display for Egress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subjects = self.subjects.iter().map(|filter| format!("{NATS}{}", filter.as_str()));
        let public = self.public_schemes.iter().map(|scheme| format!("{PUBLIC}{scheme}"));
        let entries: Vec<String> = self.targets.iter().cloned().chain(public).chain(subjects).collect();
        if entries.is_empty() { f.write_str("nothing") } else { f.write_str(&entries.join(", ")) }
    }
}

/// The reason why a text is not a valid target.
pub(super) struct TargetError {
    pub(super) message: String,
    pub(super) help: String,
}

/// Checks a `host:port`, and returns it in the form that the HTTP client uses for its calls.
pub(super) fn target(text: &str) -> Result<String, TargetError> {
    let invalid = |message: String, help: &str| Err(TargetError { message, help: help.to_owned() });
    if text.is_empty() {
        return invalid("the entry is empty".into(), "use `host:port` or `nats:<filter>`");
    }
    if text.contains("://") {
        return invalid(format!("`{text}` is a URL"), "use `host:port`, for example `example.com:443`");
    }
    if text.contains('*') {
        return invalid(
            format!("`{text}` has a wildcard"),
            "only `nats:` entries can have wildcards; list each host, or write `public:https`",
        );
    }
    if text.contains('/') {
        return invalid(format!("`{text}` has a path or is a range"), "use one host and one port");
    }

    // The colons in an IPv6 address do not separate the port.
    let Some((raw, port)) = text.rsplit_once(':').filter(|(_, port)| !port.contains(']')) else {
        return Err(TargetError {
            message: format!("`{text}` has no port"),
            help: format!("use `{text}:443` for https, or `{text}:80` for http"),
        });
    };
    let number = port.parse::<u16>().ok().filter(|number| *number > 0 && !port.starts_with('+'));
    let Some(number) = number else {
        return invalid(format!("`{port}` is not a valid port"), "use a number from 1 to 65535");
    };
    Ok(format!("{}:{number}", host(raw)?))
}

/// Checks a host name or an IP address, and returns it in the form that the HTTP client uses.
fn host(raw: &str) -> Result<String, TargetError> {
    let invalid = |what: &str, help: &str| {
        Err(TargetError { message: format!("`{raw}` is not a valid {what}"), help: help.to_owned() })
    };

    if let Some(inner) = raw.strip_prefix('[') {
        let address = inner.strip_suffix(']').and_then(|inner| inner.parse::<Ipv6Addr>().ok());
        return match address.map(|address| (address, address.to_ipv4_mapped())) {
            // The client writes these addresses in hexadecimal, unlike the standard library.
            Some((address, Some(_))) => {
                let [.., high, low] = address.segments();
                Ok(format!("[::ffff:{high:x}:{low:x}]"))
            }
            Some((address, None)) => Ok(format!("[{address}]")),
            None => invalid("IPv6 address", "for example `[::1]`"),
        };
    }

    let host = raw.to_ascii_lowercase();
    let name = host.strip_suffix('.').unwrap_or(&host);
    let is_valid_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    };
    if raw.contains(':') {
        return invalid("host", "write an IPv6 address in brackets, for example `[::1]:80`");
    }
    if !name.split('.').all(is_valid_label) {
        let help = "use letters, digits, `-`, `_` and dots; write a name in another script in its `xn--` \
                    form";
        return invalid("host", help);
    }

    // In a URL, a host that ends with a number is read as an IPv4 address.
    let last = name.rsplit('.').next().unwrap_or_default();
    let is_number = last.bytes().all(|b| b.is_ascii_digit()) || last.starts_with("0x");
    if is_number && host.parse::<Ipv4Addr>().is_err() {
        return invalid("IPv4 address", "use four numbers from 0 to 255, for example `10.1.2.3:80`");
    }
    Ok(host)
}
