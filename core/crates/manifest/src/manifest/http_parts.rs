//! Reads the fields of `http` that say how a request is encoded, authenticated and signed.
//!
//! ```yaml
//! http:
//!   query: { expand: [customer] }
//!   form: { amount: 900 }                  # or `text`, or `body`
//!   idempotency_header: PayPal-Request-Id
//!   auth: { bearer: "${tenant_secret:stripe_key}" }     # or `basic`, or `oauth2`
//!   tls: { certificate: "${secret:bank_client}", ca: "${secret:bank_ca}" }
//!   sign: { scheme: standard_webhooks, secret: "${tenant_secret:hook}" }
//! ```
//!
//! Credentials cannot be expressions, and this crate knows only the names of their [secrets](super::secret).

use super::encoding::{self, BodyFormat, Lists};
use super::http_options::{Auth, HttpOptions, OAuth2, SIGNATURE_HEADERS};
use super::request::{INPUTS, check_url, is_valid_header_name};
use super::secret::{Credential, SecretHeader, SecretPart};
use super::verify::read_header_name;
use crate::program::dag::ValueTemplate;
use crate::program::reader::{Fields, Reader};
use crate::program::{Expected, Gas, Inputs, ProgramError};
use crate::source::yaml::{Node, Span, Yaml};
use serde_json::Value;
use std::sync::Arc;

/// The parts of an HTTP request that a NATS request does not have.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct HttpParts {
    pub(super) options: Arc<HttpOptions>,
    pub(super) query: Option<ValueTemplate>,
    query_lists: Lists,
    /// `form` or `text`.
    pub(super) content: Option<ValueTemplate>,
}

impl HttpParts {
    /// Returns them, and the header of a bearer token. `http` is the node of the fields.
    pub(super) fn read(
        http: &Node,
        fields: &mut Fields<'_>,
        reader: &mut Reader<'_>,
    ) -> (Self, Option<SecretHeader>) {
        let query = fields.optional("query").map(|node| read_fields_template(node, reader));
        let form = fields.optional("form").map(|node| read_fields_template(node, reader));
        let text = fields.optional("text").map(|node| read_text_template(node, reader));
        let lists = fields.optional("lists").and_then(|node| read_lists(node, reader));
        check_combinations(http, reader);

        let form_lists = lists.unwrap_or(Lists::Indexed);
        let format = match (&form, &text, literal_header(http, "content-type")) {
            (Some(_), ..) => BodyFormat::Form(form_lists),
            (None, Some(_), _) => BodyFormat::Text,
            (None, None, Some(content_type)) => BodyFormat::of_content_type(content_type, form_lists),
            (None, None, None) => BodyFormat::Json,
        };

        let mut options = HttpOptions { format, ..HttpOptions::default() };
        let mut bearer = None;
        if let Some(node) = fields.optional("idempotency_header") {
            options.idempotency_header = read_idempotency_header(node, http, reader);
        }
        if let Some(node) = fields.optional("idempotency_format") {
            options.sends_key_as_uuid =
                reader.one_of(node, "format", ["text", "uuid"].into_iter()) == Some("uuid");
        }
        if let Some(node) = fields.optional("response_headers") {
            let names = reader.items(node).iter();
            options.response_headers = names.filter_map(|name| read_header_name(name, reader)).collect();
        }
        if let Some(node) = fields.optional("auth") {
            refuse_header(http, "authorization", "auth", reader);
            (options.auth, bearer) = read_auth(node, reader);
        }
        if let Some(node) = fields.optional("tls") {
            (options.certificate, options.ca) = read_tls(node, reader);
        }
        if let Some(node) = fields.optional("sign") {
            SIGNATURE_HEADERS.iter().for_each(|name| refuse_header(http, name, "sign", reader));
            options.signing_keys = read_sign(node, reader);
        }

        let query_lists = lists.unwrap_or(Lists::Repeated);
        (Self { options: Arc::new(options), query, query_lists, content: form.or(text) }, bearer)
    }

    /// Adds the parameters of `query` to a URL.
    pub(super) fn url(
        &self,
        url: String,
        inputs: &Inputs<'_>,
        gas: &mut Gas,
    ) -> Result<String, ProgramError> {
        let Some(template) = &self.query else { return Ok(url) };
        let query = template.run(inputs, gas)?;
        let fields = encoding::fields_of(&query, "query").map_err(|error| error.at(template.location()))?;
        Ok(encoding::with_query(url, fields, self.query_lists))
    }

    /// The value of `form` or `text`, or else that of `body`. It fits the format.
    pub(super) fn body(
        &self,
        body: Option<Value>,
        inputs: &Inputs<'_>,
        gas: &mut Gas,
    ) -> Result<Option<Value>, ProgramError> {
        let Some(template) = &self.content else {
            if let (BodyFormat::Form(_), Some(form)) =
                (self.options.format, body.as_ref().filter(|body| !body.is_string()))
            {
                encoding::fields_of(form, "body")?;
            }
            return Ok(body);
        };

        let content = template.run(inputs, gas)?;
        let checked = match self.options.format {
            BodyFormat::Form(_) => encoding::fields_of(&content, "form").map(drop),
            BodyFormat::Text | BodyFormat::Json if content.is_string() => Ok(()),
            BodyFormat::Text | BodyFormat::Json => Err(ProgramError::output("`text` must be a string")),
        };
        checked.map_err(|error| error.at(template.location()))?;
        Ok(Some(content))
    }
}

fn read_fields_template(node: &Node, reader: &mut Reader<'_>) -> ValueTemplate {
    let is_expression = matches!(&node.value, Yaml::Text(text) if text.starts_with('='));
    if !is_expression && !matches!(node.value, Yaml::Map(_)) {
        reader.error(node.span, format!("expected an object or an expression, found {}", node.kind()), None);
    }
    ValueTemplate::compile(node, &INPUTS, Expected::Value, reader)
}

fn read_text_template(node: &Node, reader: &mut Reader<'_>) -> ValueTemplate {
    reader.check_text(node);
    ValueTemplate::compile(node, &INPUTS, Expected::Value, reader)
}

fn read_lists(node: &Node, reader: &mut Reader<'_>) -> Option<Lists> {
    let style = reader.one_of(node, "style of lists", ["indexed", "repeated"].into_iter())?;
    Some(if style == "indexed" { Lists::Indexed } else { Lists::Repeated })
}

/// Refuses fields that contradict each other.
fn check_combinations(http: &Node, reader: &mut Reader<'_>) {
    let text_of = |name| {
        http.field(name).map(Node::to_json).and_then(|value| value.as_str().map(str::to_ascii_lowercase))
    };

    if let Some(form) = http.field("form").filter(|_| text_of("method").as_deref() == Some("get")) {
        reader.error(form.span, "a `GET` request cannot have a `form`".into(), Some("use `query`".into()));
    }
    if let Some(tls) =
        http.field("tls").filter(|_| text_of("url").is_some_and(|url| url.starts_with("http://")))
    {
        reader.error(tls.span, "`tls` has no effect, because the URL begins with `http://`".into(), None);
    }
    if let Some(second) = ["body", "form", "text"].iter().filter_map(|name| http.field(name)).nth(1) {
        reader.error(second.span, "only one of `body`, `form` and `text` is allowed".into(), None);
    }
}

fn header<'n>(http: &'n Node, name: &str) -> Option<(Span, &'n Node)> {
    let Yaml::Map(headers) = &http.field("headers")?.value else { return None };
    headers.iter().find(|(key, _)| key.text.eq_ignore_ascii_case(name)).map(|(key, value)| (key.span, value))
}

fn literal_header<'n>(http: &'n Node, name: &str) -> Option<&'n str> {
    let Yaml::Text(text) = &header(http, name)?.1.value else { return None };
    (!text.starts_with('=')).then_some(text)
}

/// Adds an error if `headers` has a header that `field` sets.
fn refuse_header(http: &Node, name: &str, field: &str, reader: &mut Reader<'_>) {
    if let Some((span, _)) = header(http, name) {
        reader.error(
            span,
            format!("header `{name}` is set by `{field}`"),
            Some("remove one of the two".into()),
        );
    }
}

fn read_idempotency_header(node: &Node, http: &Node, reader: &mut Reader<'_>) -> Option<String> {
    let name = reader.text(node)?.to_ascii_lowercase();
    let is_taken = ["host", "content-length", "content-type", "authorization"].contains(&name.as_str());
    if !is_valid_header_name(&name) || is_taken {
        reader.error(
            node.span,
            format!("header `{name}` cannot be set: the name is invalid or reserved"),
            None,
        );
    }
    refuse_header(http, &name, "idempotency_header", reader);
    Some(name)
}

fn read_auth(node: &Node, reader: &mut Reader<'_>) -> (Option<Auth>, Option<SecretHeader>) {
    let mut fields = Fields::of(node, "authentication", reader);
    let kinds = (fields.optional("bearer"), fields.optional("basic"), fields.optional("oauth2"));
    fields.finish(reader);

    match kinds {
        (Some(token), None, None) => (None, read_bearer(token, reader)),
        (None, Some(basic), None) => (read_basic(basic, reader), None),
        (None, None, Some(grant)) => (read_oauth2(grant, reader).map(Auth::OAuth2), None),
        (..) => {
            reader.error(
                node.span,
                "`auth` needs exactly one of `bearer`, `basic` and `oauth2`".into(),
                None,
            );
            (None, None)
        }
    }
}

fn read_bearer(node: &Node, reader: &mut Reader<'_>) -> Option<SecretHeader> {
    let mut parts = Credential::read_secret("auth.bearer", node, reader)?.parts;
    if matches!(parts.first(), Some(SecretPart::Text(text)) if text.to_ascii_lowercase().starts_with("bearer "))
    {
        reader.error(
            node.span,
            "`auth.bearer` adds the word `Bearer` itself".into(),
            Some("remove it".into()),
        );
    }

    parts.insert(0, SecretPart::Text("Bearer ".to_owned()));
    Some(SecretHeader { name: "authorization".to_owned(), parts })
}

fn read_basic(node: &Node, reader: &mut Reader<'_>) -> Option<Auth> {
    let mut fields = Fields::of(node, "basic authentication", reader);
    let user = fields.required("user", reader).and_then(|node| read_user(node, reader));
    let password =
        fields.optional("password").and_then(|node| Credential::read("auth.basic.password", node, reader));
    fields.finish(reader);
    Some(Auth::Basic { user: user?, password })
}

fn read_user(node: &Node, reader: &mut Reader<'_>) -> Option<Credential> {
    let user = Credential::read("auth.basic.user", node, reader)?;
    if user.parts.iter().any(|part| matches!(part, SecretPart::Text(text) if text.contains(':'))) {
        reader.error(
            node.span,
            "`auth.basic.user` cannot contain a colon".into(),
            Some("use `password`".into()),
        );
    }
    Some(user)
}

fn read_oauth2(node: &Node, reader: &mut Reader<'_>) -> Option<OAuth2> {
    let mut fields = Fields::of(node, "OAuth2 client", reader);
    let token_url = fields.required("token_url", reader).and_then(|node| read_token_url(node, reader));
    let client_id = fields
        .required("client_id", reader)
        .and_then(|node| Credential::read("auth.oauth2.client_id", node, reader));
    let client_secret = fields
        .required("client_secret", reader)
        .and_then(|node| Credential::read_secret("auth.oauth2.client_secret", node, reader));
    let client_auth = fields
        .optional("client_auth")
        .and_then(|node| reader.one_of(node, "way to authenticate", ["basic", "form"].into_iter()));

    let mut parameters = Vec::new();
    for name in ["scope", "audience", "resource"] {
        parameters
            .extend(fields.optional(name).and_then(|node| read_plain(node, reader)).map(|text| (name, text)));
    }
    fields.finish(reader);

    Some(OAuth2 {
        token_url: token_url?,
        client_id: client_id?,
        client_secret: client_secret?,
        has_credentials_in_form: client_auth == Some("form"),
        parameters,
    })
}

/// Reads a string that is sent as it is written.
fn read_plain(node: &Node, reader: &mut Reader<'_>) -> Option<String> {
    let text = reader.text(node)?;
    if text.starts_with('=') || SecretPart::is_in(&text) {
        reader.error(node.span, "an expression or a secret cannot be used here".into(), None);
        return None;
    }
    Some(text)
}

fn read_token_url(node: &Node, reader: &mut Reader<'_>) -> Option<String> {
    // A remaining placeholder is already reported as an error.
    let url = read_plain(node, reader).filter(|url| !url.contains("${"))?;
    if let Err(error) = check_url(&url) {
        reader.error(node.span, error.message, Some(error.help));
        return None;
    }
    Some(url)
}

fn read_tls(node: &Node, reader: &mut Reader<'_>) -> (Option<Credential>, Option<Credential>) {
    let mut fields = Fields::of(node, "TLS settings", reader);
    let certificate = fields
        .optional("certificate")
        .and_then(|node| Credential::read_secret("tls.certificate", node, reader));
    let ca = fields.optional("ca").and_then(|node| Credential::read_secret("tls.ca", node, reader));
    fields.finish(reader);
    (certificate, ca)
}

fn read_sign(node: &Node, reader: &mut Reader<'_>) -> Option<Credential> {
    let mut fields = Fields::of(node, "signature", reader);
    if let Some(scheme) = fields.required("scheme", reader) {
        reader.one_of(scheme, "scheme", ["standard_webhooks"].into_iter());
    }

    let keys = fields
        .required("secret", reader)
        .and_then(|node| Credential::read_secret("sign.secret", node, reader));
    fields.finish(reader);
    keys
}
