//! `webhooks/*.yaml`: signed requests of another service, and the commands or signals that they become.
//!
//! ```yaml
//! webhook: stripe                          # POST /v1/hooks/stripe/TENANT
//! verify: { scheme: stripe, secret: "${tenant_secret:stripe_hook}" }
//! cases:
//!   - when: body.type == 'payment_intent.succeeded'
//!     command: { aggregate: invoice, id: = body.data.object.metadata.invoice, name: record_payment }
//! ```
//!
//! The first case that applies gives one message. Its id derives from the id of the delivery, so its receiver applies a
//! repeated delivery once.
//!
//! The signature always covers the tenant: either each tenant has its own key and path, or the tenant comes from the body.
//!
//! Not here: checking the signature ([`Verify`] describes it), and sending the message.

use super::verify::{Scheme, Verify};
use crate::program::dag::{Expression, ValueTemplate};
use crate::program::reader::{Fields, Reader};
use crate::program::{Expected, Gas, Inputs, Message, ProgramError, shared_definitions};
use crate::source::yaml::{Node, Span, Yaml};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use serde_json::Value;

const INPUTS: [&str; 3] = ["body", "headers", "tenant_id"];

#[derive(Clone, PartialEq, Debug)]
pub struct WebhookDef {
    pub name: Name,
    pub verify: Verify,
    /// The tenant of a delivery, if all tenants have the same key.
    pub(super) tenant: Option<ValueTemplate>,
    /// The id of a delivery, if it is not where the scheme has it.
    pub(super) id: Option<ValueTemplate>,
    pub cases: Vec<WebhookCase>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct WebhookCase {
    pub(super) when: Option<Expression>,
    pub kind: MessageKind,
    /// The type of the aggregate, or the saga.
    pub receiver: Name,
    /// The command or the signal.
    pub name: Name,
    pub(super) id: ValueTemplate,
    pub(super) payload: Option<ValueTemplate>,
    /// The position of `command` or `signal`.
    pub(super) span: Span,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MessageKind {
    Command,
    Signal,
}

/// A request whose signature is valid.
#[derive(Clone, Copy, Debug)]
pub struct WebhookDelivery<'a> {
    pub body: &'a Value,
    /// An object of strings, with names in lower case.
    pub headers: &'a Value,
}

/// What a delivery becomes.
#[derive(Clone, PartialEq, Debug)]
pub struct WebhookMessage {
    pub tenant: TenantId,
    pub kind: MessageKind,
    pub receiver: Name,
    /// The id of the aggregate, or the correlation id of the instance.
    pub id: EntityId,
    pub name: Name,
    pub payload: Value,
    /// The id of the command or the signal. It is the same for each repetition of the delivery.
    pub message_id: CommandId,
}

impl MessageKind {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Signal => "signal",
        }
    }
}

impl WebhookDef {
    pub(super) fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "webhook", reader);
        let name = fields.required("webhook", reader).and_then(|name| reader.name(name));
        let verify = fields.required("verify", reader).and_then(|node| Verify::read(node, reader));
        let tenant = fields.optional("tenant");
        let id = fields.optional("id");
        let cases = fields.required("cases", reader).and_then(|node| read_cases(node, reader));
        shared_definitions::accept(&mut fields);
        fields.finish(reader);

        warn_of_capital_letters(node, reader);

        let verify = verify?;
        if let Some(tenant) = tenant.filter(|_| verify.is_per_tenant()) {
            let message = "with a key for each tenant, the path names the tenant".to_owned();
            reader.error(tenant.span, message, Some("remove `tenant`, or use `${secret:NAME}`".to_owned()));
        }
        if id.is_none() && matches!(verify.scheme, Scheme::Hmac(_) | Scheme::MicrosoftGraph) {
            let message = "a webhook with this scheme needs `id`".to_owned();
            let help =
                "name what is the same when the sender repeats a delivery, such as `id: = body.event_id`";
            reader.error(
                node.field("verify").map_or(node.span, |node| node.span),
                message,
                Some(help.to_owned()),
            );
        }

        // Headers are not signed, so they cannot choose the tenant.
        let tenant = tenant.map(|node| ValueTemplate::compile(node, &["body"], Expected::Name, reader));
        let id = id.and_then(|node| read_delivery_id(node, reader));
        Some(Self { name: name?, verify, tenant, id, cases: cases? })
    }

    /// Its path at a gateway, as OpenAPI writes it.
    #[must_use]
    pub fn path(&self) -> String {
        let tenant = if self.verify.is_per_tenant() { "/{tenant}" } else { "" };
        format!("/v1/hooks/{}{tenant}", self.name)
    }

    /// The message for a delivery; `None` if no case applies. `tenant` applies unless the manifest computes one.
    ///
    /// # Errors
    /// [`ProgramError`] when an expression fails, or an id is invalid.
    pub fn message(
        &self,
        tenant: &TenantId,
        delivery: WebhookDelivery<'_>,
        gas: &mut Gas,
    ) -> Result<Option<WebhookMessage>, ProgramError> {
        // A delivery for which there is no case need not name a tenant.
        let tenant = self.tenant_of(tenant, delivery, gas);
        let tenant_id = Value::from(tenant.as_ref().ok().map(TenantId::as_str));
        let inputs = &[("body", delivery.body), ("headers", delivery.headers), ("tenant_id", &tenant_id)];
        let Some(case) = self.first_case(inputs, gas)? else { return Ok(None) };

        let tenant = tenant?;
        let delivery_id = self.delivery_id(delivery, inputs, gas)?;
        let id = run_id("`id` of the case", &case.id, inputs, gas)?;
        let id =
            EntityId::parse(&id).map_err(|error| invalid(format!("`id` of the case: {error}"), &case.id))?;
        let payload = case.payload.as_ref().map(|payload| payload.run(inputs, gas)).transpose()?;

        Ok(Some(WebhookMessage {
            tenant,
            kind: case.kind,
            receiver: case.receiver.clone(),
            id,
            name: case.name.clone(),
            payload: payload.unwrap_or_default(),
            message_id: CommandId::derive(&["webhook", self.name.as_str(), &delivery_id]),
        }))
    }

    /// The tenant of a delivery and the id that the sender has given to it, if that can be found.
    #[must_use]
    pub fn id_of(
        &self,
        tenant: &TenantId,
        delivery: WebhookDelivery<'_>,
        gas: &mut Gas,
    ) -> Option<(TenantId, String)> {
        let tenant = self.tenant_of(tenant, delivery, gas).unwrap_or_else(|_| tenant.clone());
        let inputs =
            &[("body", delivery.body), ("headers", delivery.headers), ("tenant_id", &tenant.as_str().into())];
        Some((tenant, self.delivery_id(delivery, inputs, gas).ok()?))
    }

    fn first_case(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Result<Option<&WebhookCase>, ProgramError> {
        for case in &self.cases {
            let Some(when) = &case.when else { return Ok(Some(case)) };
            match when.run(inputs, gas)? {
                Value::Bool(true) => return Ok(Some(case)),
                Value::Bool(false) => {}
                Value::Null | Value::Number(_) | Value::String(_) | Value::Array(_) | Value::Object(_) => {
                    return Err(ProgramError::output("`when` must be true or false"));
                }
            }
        }
        Ok(None)
    }

    fn tenant_of(
        &self,
        default: &TenantId,
        delivery: WebhookDelivery<'_>,
        gas: &mut Gas,
    ) -> Result<TenantId, ProgramError> {
        let Some(template) = &self.tenant else { return Ok(default.clone()) };
        let tenant = run_id("`tenant`", template, &[("body", delivery.body)], gas)?;
        TenantId::of_name(&tenant).map_err(|error| invalid(format!("`tenant`: {error}"), template))
    }

    fn delivery_id(
        &self,
        delivery: WebhookDelivery<'_>,
        inputs: &Inputs<'_>,
        gas: &mut Gas,
    ) -> Result<String, ProgramError> {
        if let Some(template) = &self.id {
            return run_id("`id`", template, inputs, gas);
        }

        let (value, place) = match self.verify.scheme.id_header() {
            Some(header) => (&delivery.headers[header], format!("the header `{header}`")),
            None => (&delivery.body["id"], "`id` in its body".to_owned()),
        };
        id_text(value)
            .ok_or_else(|| ProgramError::output(Message::plain(format!("the delivery needs {place}"))))
    }
}

impl Scheme {
    /// The header in which the sender has the id of a delivery.
    #[must_use]
    pub const fn id_header(&self) -> Option<&'static str> {
        match self {
            Self::StandardWebhooks => Some("webhook-id"),
            Self::GitHub => Some("x-github-delivery"),
            Self::Stripe | Self::MicrosoftGraph | Self::Hmac(_) => None,
        }
    }
}

/// Many services have integers as ids.
fn id_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(number) if !number.is_f64() => Some(number.to_string()),
        Value::Null
        | Value::Bool(_)
        | Value::Number(_)
        | Value::String(_)
        | Value::Array(_)
        | Value::Object(_) => None,
    }
}

fn run_id(
    what: &str,
    template: &ValueTemplate,
    inputs: &Inputs<'_>,
    gas: &mut Gas,
) -> Result<String, ProgramError> {
    id_text(&template.run(inputs, gas)?)
        .ok_or_else(|| invalid(format!("{what} must be an integer, or a string that is not empty"), template))
}

/// `detail` must have no value.
fn invalid(detail: String, template: &ValueTemplate) -> ProgramError {
    ProgramError::output(Message::plain(detail)).at(template.location())
}

/// Warns of each `headers['X-Name']`, which no delivery has.
fn warn_of_capital_letters(node: &Node, reader: &mut Reader<'_>) {
    match &node.value {
        Yaml::Map(entries) => entries.iter().for_each(|(_, value)| warn_of_capital_letters(value, reader)),
        Yaml::List(items) => items.iter().for_each(|item| warn_of_capital_letters(item, reader)),
        Yaml::Text(text) => {
            let reads = text.match_indices("headers[").filter(|(at, _)| !text[..*at].ends_with('.'));
            let names = reads.filter_map(|(at, _)| text[at..].split(']').next()?.split(['\'', '"']).nth(1));
            for name in names.filter(|name| name.contains(char::is_uppercase)) {
                let help = format!("names are in lower case: write `{}`", name.to_lowercase());
                reader.warning(node.span, format!("`headers` never has `{name}`"), Some(help));
            }
        }
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => {}
    }
}

fn read_delivery_id(node: &Node, reader: &mut Reader<'_>) -> Option<ValueTemplate> {
    if !reader.text(node)?.starts_with('=') {
        let message = "`id` is not an expression, so only one delivery would count".to_owned();
        reader.error(node.span, message, Some("begin it with `=`, as in `id: = body.event_id`".to_owned()));
        return None;
    }
    Some(ValueTemplate::compile(node, &INPUTS, Expected::Key, reader))
}

fn read_cases(node: &Node, reader: &mut Reader<'_>) -> Option<Vec<WebhookCase>> {
    let items = reader.items(node);
    if items.is_empty() {
        reader.error(node.span, "a webhook needs at least one case".into(), None);
    }
    if let Some(pair) = items.windows(2).find(|pair| pair[0].field("when").is_none()) {
        let message = "this case is never reached: the case before it has no `when`".to_owned();
        reader.error(pair[1].span, message, Some("only the first case that applies is used".to_owned()));
    }

    // All cases are read before the first error counts, so that all errors are reported.
    let cases: Vec<_> = items.iter().map(|item| WebhookCase::read(item, reader)).collect();
    cases.into_iter().collect()
}

impl WebhookCase {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "case", reader);
        let when = fields.optional("when");
        let command = fields.optional("command");
        let signal = fields.optional("signal");
        fields.finish(reader);

        let when = when.map(|node| Expression::compile(node, &INPUTS, Expected::Condition, reader));
        let (kind, receiver_field, message) = match (command, signal) {
            (Some(command), None) => (MessageKind::Command, "aggregate", command),
            (None, Some(signal)) => (MessageKind::Signal, "saga", signal),
            (None, None) | (Some(_), Some(_)) => {
                reader.error(node.span, "a case needs either `command` or `signal`".into(), None);
                return None;
            }
        };

        let mut fields = Fields::of(message, kind.as_str(), reader);
        let receiver = fields.required(receiver_field, reader).and_then(|node| reader.name(node));
        let name = fields.required("name", reader).and_then(|node| reader.name(node));
        let id = fields.required("id", reader);
        let id = id.map(|node| ValueTemplate::compile(node, &INPUTS, Expected::Key, reader));
        let payload = fields.optional("payload");
        let payload = payload.map(|node| ValueTemplate::compile(node, &INPUTS, Expected::Value, reader));
        fields.finish(reader);

        let when = match when {
            Some(compiled) => Some(compiled?),
            None => None,
        };
        Some(Self { when, kind, receiver: receiver?, name: name?, id: id?, payload, span: message.span })
    }
}
