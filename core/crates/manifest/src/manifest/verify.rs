//! `verify` of a webhook: how its sender signs a delivery. The gateway checks the signature.
//!
//! ```yaml
//! verify: { scheme: stripe, secret: "${tenant_secret:stripe_hook}", tolerance: 5m }
//! verify: { scheme: hmac, secret: "${secret:hook}", header: X-Signature, prefix: "sha256=", encoding: base64 }
//! ```

use super::request::is_valid_header_name;
use super::schedule::read_duration;
use super::secret::Credential;
use crate::program::reader::{Fields, Reader};
use crate::source::yaml::Node;

pub(super) const SCHEMES: [&str; 7] =
    ["standard_webhooks", "svix", "stripe", "github", "slack", "microsoft_graph", "hmac"];
pub(super) const ALGORITHMS: [&str; 3] = ["sha1", "sha256", "sha512"];
pub(super) const ENCODINGS: [&str; 2] = ["hex", "base64"];

const SLACK_HEADER: &str = "x-slack-signature";

const TOLERANCE_MS: u64 = 300_000;
const TOLERANCE_MS_MAX: u64 = 7 * 86_400_000;

const BODY: &str = "{body}";
const TIMESTAMP: &str = "{timestamp}";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verify {
    pub scheme: Scheme,
    /// The valid keys.
    pub secret: Credential,
    /// How far a signed time may be from ours, in milliseconds.
    pub tolerance_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Scheme {
    StandardWebhooks,
    Stripe,
    GitHub,
    /// It signs nothing. Each notification in the body has the key as `clientState`.
    MicrosoftGraph,
    Hmac(HmacScheme),
}

/// A signature in one header.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HmacScheme {
    /// In lower case.
    pub header: String,
    /// The text before the signature.
    pub prefix: String,
    pub algorithm: HmacAlgorithm,
    pub encoding: SignatureEncoding,
    /// The header with the signed time, in lower case.
    pub timestamp_header: Option<String>,
    /// The text before the time, if its header has other values too.
    pub timestamp_prefix: String,
    /// The text that is signed before the body. It contains `{timestamp}` if there is such a header.
    before_body: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HmacAlgorithm {
    Sha1,
    Sha256,
    Sha512,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SignatureEncoding {
    Hex,
    Base64,
}

impl Verify {
    pub(super) fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "verification", reader);
        let name = fields.required("scheme", reader);
        let name = name.and_then(|node| reader.one_of(node, "scheme", SCHEMES.into_iter()));
        let secret = fields.required("secret", reader);
        let secret = secret.and_then(|node| Credential::read_secret("verify.secret", node, reader));
        let tolerance = fields.optional("tolerance");
        let scheme = match name? {
            "standard_webhooks" | "svix" => Some(Scheme::StandardWebhooks),
            "stripe" => Some(Scheme::Stripe),
            "github" => Some(Scheme::GitHub),
            "slack" => Some(Scheme::Hmac(HmacScheme::slack())),
            "microsoft_graph" => Some(Scheme::MicrosoftGraph),
            _ => HmacScheme::read(node, &mut fields, reader).map(Scheme::Hmac),
        };
        fields.finish(reader);

        let scheme = scheme?;
        let tolerance_ms = match tolerance {
            Some(node) if !scheme.signs_time() => {
                let message = "this scheme signs no time, so it cannot have a `tolerance`".to_owned();
                reader.error(node.span, message, None);
                return None;
            }
            Some(node) => read_duration(node, 1_000, TOLERANCE_MS_MAX, reader)?,
            None => TOLERANCE_MS,
        };
        Some(Self { scheme, secret: secret?, tolerance_ms })
    }

    /// Whether each tenant has its own key. Then the signature also proves the tenant in the path.
    #[must_use]
    pub fn is_per_tenant(&self) -> bool {
        self.secret.is_per_tenant()
    }
}

impl Scheme {
    const fn signs_time(&self) -> bool {
        match self {
            Self::StandardWebhooks | Self::Stripe => true,
            Self::GitHub | Self::MicrosoftGraph => false,
            Self::Hmac(scheme) => scheme.timestamp_header.is_some(),
        }
    }

    /// The header that has the signature, in lower case.
    #[must_use]
    pub fn signature_header(&self) -> Option<&str> {
        match self {
            Self::StandardWebhooks => Some("webhook-signature"),
            Self::Stripe => Some("stripe-signature"),
            Self::GitHub => Some("x-hub-signature-256"),
            Self::MicrosoftGraph => None,
            Self::Hmac(scheme) => Some(&scheme.header),
        }
    }

    /// Whether the sender is Slack, also if the manifest describes it with `hmac`.
    #[must_use]
    pub fn is_slack(&self) -> bool {
        self.signature_header() == Some(SLACK_HEADER)
    }
}

impl HmacScheme {
    fn slack() -> Self {
        Self {
            header: SLACK_HEADER.to_owned(),
            prefix: "v0=".to_owned(),
            algorithm: HmacAlgorithm::Sha256,
            encoding: SignatureEncoding::Hex,
            timestamp_header: Some("x-slack-request-timestamp".to_owned()),
            timestamp_prefix: String::new(),
            before_body: format!("v0:{TIMESTAMP}:"),
        }
    }

    fn read(node: &Node, fields: &mut Fields<'_>, reader: &mut Reader<'_>) -> Option<Self> {
        let header = fields.optional("header");
        if header.is_none() {
            let help = Some("name the header that has the signature, as in `header: X-Signature`".to_owned());
            reader.error(node.span, "the scheme `hmac` needs `header`".into(), help);
        }
        let header = header.and_then(|node| read_header_name(node, reader));
        let prefix = fields.optional("prefix").and_then(|node| reader.text(node)).unwrap_or_default();

        let algorithm = fields.optional("algorithm");
        let algorithm =
            match algorithm.and_then(|node| reader.one_of(node, "algorithm", ALGORITHMS.into_iter())) {
                Some("sha1") => HmacAlgorithm::Sha1,
                Some("sha512") => HmacAlgorithm::Sha512,
                Some(_) | None => HmacAlgorithm::Sha256,
            };
        let encoding = fields.optional("encoding");
        let encoding = match encoding.and_then(|node| reader.one_of(node, "encoding", ENCODINGS.into_iter()))
        {
            Some("base64") => SignatureEncoding::Base64,
            Some(_) | None => SignatureEncoding::Hex,
        };

        let timestamp = fields.optional("timestamp_header");
        let timestamp_header = timestamp.and_then(|node| read_header_name(node, reader));
        let timestamp_prefix = fields.optional("timestamp_prefix");
        if let Some(node) = timestamp_prefix.filter(|_| timestamp.is_none()) {
            reader.error(node.span, "`timestamp_prefix` needs `timestamp_header`".to_owned(), None);
        }
        let timestamp_prefix = timestamp_prefix.and_then(|node| reader.text(node)).unwrap_or_default();

        let before_body = match fields.optional("signed") {
            Some(node) => read_signed(node, timestamp.is_some(), reader)?,
            None if timestamp.is_some() => format!("{TIMESTAMP}."),
            None => String::new(),
        };
        Some(Self {
            header: header?,
            prefix,
            algorithm,
            encoding,
            timestamp_header,
            timestamp_prefix,
            before_body,
        })
    }

    /// The text that is signed before the body.
    #[must_use]
    pub fn before_body(&self, timestamp: &str) -> String {
        self.before_body.replace(TIMESTAMP, timestamp)
    }
}

/// Reads `signed`, and returns its part before the body.
fn read_signed(node: &Node, has_timestamp: bool, reader: &mut Reader<'_>) -> Option<String> {
    let text = reader.text(node)?;
    let message = match text.strip_suffix(BODY) {
        Some(before) if before.replace(TIMESTAMP, "").contains('{') => {
            "`signed` can have only `{timestamp}` before `{body}`"
        }
        Some(before) if before.contains(TIMESTAMP) == has_timestamp => return Some(before.to_owned()),
        Some(_) => "`{timestamp}` in `signed` and `timestamp_header` need each other",
        None => "`signed` must end with `{body}`",
    };
    reader.error(node.span, message.to_owned(), Some("for example \"v0:{timestamp}:{body}\"".to_owned()));
    None
}

/// Returns the name in lower case.
pub(super) fn read_header_name(node: &Node, reader: &mut Reader<'_>) -> Option<String> {
    let name = reader.text(node)?;
    if !is_valid_header_name(&name) {
        reader.error(node.span, format!("`{name}` is not the name of a header"), None);
        return None;
    }
    Some(name.to_ascii_lowercase())
}
