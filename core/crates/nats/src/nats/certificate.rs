//! The names in the certificate of a client, by which `verify_and_map` finds its user.
//!
//! The TLS handshake has verified the certificate before. Only its subject and its alternative names are read here.
//! Attributes of the subject that have no name in `ATTRIBUTES` are left out, as in the original server.
//!
//! Limits: nothing here is recursive, and the names are no larger than the certificate.

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OBJECT_ID: u8 = 0x06;
const OCTET_STRING: u8 = 0x04;
/// UTF-8, printable, teletex and ASCII strings.
const TEXTS: [u8; 4] = [0x0C, 0x13, 0x14, 0x16];
const VERSION: u8 = 0xA0;
const EXTENSIONS: u8 = 0xA3;
/// The kinds of alternative names, in the order in which they are tried: e-mail address, DNS name, URI.
const NAME_KINDS: [u8; 3] = [0x81, 0x82, 0x86];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1D, 0x11];

const DOMAIN_COMPONENT: &str = "DC";
const ATTRIBUTES: [(&[u8], &str); 10] = [
    (&[0x55, 4, 3], "CN"),
    (&[0x55, 4, 5], "SERIALNUMBER"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 9], "STREET"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (&[0x55, 4, 17], "POSTALCODE"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xF2, 0x2C, 0x64, 0x01, 0x19], DOMAIN_COMPONENT),
];

/// A name such as `CN=orders,O=Shop`. Each part is a sorted list of attribute types, in upper case, with their values.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct DistinguishedName(Vec<Vec<(String, String)>>);

/// See the module documentation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Certificate {
    /// In the order in which they are tried.
    alternative_names: Vec<String>,
    subject: DistinguishedName,
}

impl Certificate {
    /// Reads a certificate in DER format. Returns `None` if it is not one.
    #[must_use]
    pub fn parse(der: &[u8]) -> Option<Self> {
        let certificate = content(der, SEQUENCE)?;
        let mut fields = elements(content(certificate, SEQUENCE)?).skip_while(|(tag, _)| *tag == VERSION);

        // The serial number, the algorithm, the issuer and the validity come first.
        let (_, subject) = fields.nth(4)?;
        let extensions = fields.find(|(tag, _)| *tag == EXTENSIONS);

        let names = extensions.and_then(|(_, extensions)| alternative_names(extensions));
        Some(Self {
            alternative_names: names.unwrap_or_default(),
            subject: DistinguishedName::read(subject)?,
        })
    }

    /// The user that the certificate belongs to. An alternative name counts before the subject.
    pub(super) fn select<'u>(&self, users: impl Iterator<Item = &'u str> + Clone) -> Option<&'u str> {
        let user_named = |name: &String| users.clone().find(|user| user == name);
        if let Some(user) = self.alternative_names.iter().find_map(user_named) {
            return Some(user);
        }

        let names: Vec<_> = users.filter_map(|user| Some((user, DistinguishedName::parse(user)?))).collect();
        let find = |is_match: &dyn Fn(&DistinguishedName) -> bool| {
            names.iter().find(|(_, name)| is_match(name)).map(|(user, _)| *user)
        };

        let sorted = self.subject.sorted();
        let without_domain = sorted.without_domain();
        find(&|name| *name == self.subject)
            .or_else(|| find(&|name| name.sorted() == sorted))
            .or_else(|| find(&|name| name.sorted() == without_domain))
    }
}

impl DistinguishedName {
    /// Reads the subject of a certificate.
    fn read(subject: &[u8]) -> Option<Self> {
        let mut parts = Vec::new();
        for (_, attributes) in elements(subject).filter(|(tag, _)| *tag == SET) {
            let mut part = Vec::new();
            for (_, attribute) in elements(attributes) {
                let id = content(attribute, OBJECT_ID)?;
                let Some((_, kind)) = ATTRIBUTES.iter().find(|(known, _)| *known == id) else { continue };

                // Without a value that cannot be read, the name could be that of another user.
                let (_, value) = elements(attribute).nth(1).filter(|(tag, _)| TEXTS.contains(tag))?;
                part.push(((*kind).to_owned(), String::from_utf8(value.to_vec()).ok()?));
            }

            part.sort();
            if !part.is_empty() {
                parts.push(part);
            }
        }

        // The text of a name begins with its last part.
        parts.reverse();
        Some(Self(parts))
    }

    /// Parses the name of a user. Returns `None` if it is not a distinguished name.
    fn parse(text: &str) -> Option<Self> {
        let mut parts = Vec::new();
        for attributes in split_unescaped(text, ',') {
            let mut part = Vec::new();
            for attribute in split_unescaped(attributes, '+') {
                let (kind, value) = attribute.split_once('=')?;
                part.push((kind.trim().to_ascii_uppercase(), unescape(value.trim())?));
            }

            part.sort();
            parts.push(part);
        }
        Some(Self(parts))
    }

    fn sorted(&self) -> Self {
        let mut parts = self.0.clone();
        parts.sort();
        Self(parts)
    }

    fn without_domain(&self) -> Self {
        let parts = self.0.iter().filter(|part| part.iter().any(|(kind, _)| kind != DOMAIN_COMPONENT));
        Self(parts.cloned().collect())
    }
}

/// Splits at each separator that has no backslash before it.
fn split_unescaped(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    text.split(move |letter| {
        let is_separator = letter == separator && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        is_separator
    })
}

/// A backslash is followed by a special character, or by two hexadecimal digits.
fn unescape(value: &str) -> Option<String> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let mut bytes = value.bytes();
    let mut plain = Vec::new();
    while let Some(byte) = bytes.next() {
        if byte != b'\\' {
            plain.push(byte);
            continue;
        }

        let escaped = bytes.next()?;
        plain.push(match digit(escaped) {
            Some(high) => u8::try_from(high * 16 + digit(bytes.next()?)?).ok()?,
            None => escaped,
        });
    }
    String::from_utf8(plain).ok()
}

/// `None` if the certificate has no such extension.
fn alternative_names(extensions: &[u8]) -> Option<Vec<String>> {
    let is_wanted = |extension: &[u8]| content(extension, OBJECT_ID) == Some(ALTERNATIVE_NAMES);
    let (_, extension) =
        elements(content(extensions, SEQUENCE)?).find(|(_, extension)| is_wanted(extension))?;
    let (_, value) = elements(extension).find(|(tag, _)| *tag == OCTET_STRING)?;
    let list = content(value, SEQUENCE)?;

    let of_kind = |kind: u8| elements(list).filter(move |(tag, _)| *tag == kind);
    let names = NAME_KINDS.into_iter().flat_map(of_kind);
    Some(names.filter_map(|(_, name)| String::from_utf8(name.to_vec()).ok()).collect())
}

/// The content of the first element, if it has this tag.
fn content(der: &[u8], expected: u8) -> Option<&[u8]> {
    elements(der).next().filter(|(tag, _)| *tag == expected).map(|(_, content)| content)
}

/// The tag and the content of each element, up to the first one that is incomplete.
fn elements(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, first], rest) = der.split_first_chunk()?;
        let (length, rest) = match first {
            0..=0x7F => (usize::from(first), rest),
            0x81..=0x83 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
                (digits.iter().fold(0, |length, digit| length * 256 + usize::from(*digit)), rest)
            }
            0x80 | 0x84.. => return None,
        };

        let (content, rest) = rest.split_at_checked(length)?;
        der = rest;
        Some((tag, content))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_subject_selects_only_a_user_with_all_its_attributes() {
        let subject = DistinguishedName::parse(r"CN=a\,b,O=Shop,DC=org").expect("a name");
        let certificate = Certificate { alternative_names: Vec::new(), subject };
        let selects = |user: &str| certificate.select([user].into_iter()).is_some();

        for user in [r"CN=a\,b,O=Shop,DC=org", r"dc=org, o=Shop, cn=a\2Cb", r"CN=a\,b,O=Shop"] {
            assert!(selects(user), "{user}");
        }
        for user in [r"CN=a\,b", r"CN=a\,b,O=shop", r"CN=a\,b+O=Shop", "CN=a,b,O=Shop", "a,b", ""] {
            assert!(!selects(user), "{user}");
        }
    }

    proptest! {
        #[test]
        fn any_bytes_can_be_parsed(der in prop::collection::vec(prop::sample::select(&b"\x30\x31\x06\x81\x00\x01\x02\x05"[..]), 0..40)) {
            drop(Certificate::parse(&der));
        }
    }
}
