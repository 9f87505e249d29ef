//! `clients` and `given` of a simulation: what is sent, how often, and when.

use super::duration_field;
use crate::format::{first_byte, names, step};
use crate::named::Named as _;
use crate::simulation::Simulation;
use crate::simulation::scenario::{Message, MessageKind, MessageType, REQUESTS_MAX};
use crate::sources::Location;
use cloudlysis_core::cel::Variables;
use cloudlysis_core::manifest::{App, SourceFile};
use cloudlysis_core::program::dag::ValueTemplate;
use cloudlysis_core::program::payload::PayloadSchema;
use cloudlysis_core::program::reader::{Fields, Reader};
use cloudlysis_core::program::{Expected, is_free_name};
use cloudlysis_core::source::yaml::{Node, Span, Yaml};
use serde_json::Value;

/// What the expressions of every client can read.
const VARIABLES: [&str; 4] = ["id", "n", "now", "tenant_id"];

/// One kind of request.
#[derive(Clone, Debug)]
pub(in crate::simulation) struct Client {
    pub(crate) sends: MessageType,
    pub(crate) location: Option<Location>,
    pub(crate) choose: Vec<(String, Choice)>,
    pub(crate) id: Id,
    pub(crate) payload: Payload,
    pub(crate) caller: Option<ValueTemplate>,
    /// It sends from one request to this many.
    pub(crate) times: u64,
    /// The probability that it sends any.
    pub(crate) chance: f64,
    pub(crate) after_ms: u64,
    /// The longest random delay, in addition to `after_ms`.
    pub(crate) within_ms: u64,
    /// What follows each accepted request.
    pub(crate) then: Vec<Client>,
}

#[derive(Clone, Debug)]
pub(in crate::simulation) enum Choice {
    OneOf(Vec<Value>),
    /// A whole number; both ends are included.
    Between(i64, i64),
}

#[derive(Clone, Debug)]
pub(in crate::simulation) enum Id {
    /// The id of the request that it follows, or else a new one.
    Implied,
    /// One of the few texts that generated payloads contain too.
    Shared,
    Written(Box<ValueTemplate>),
}

#[derive(Clone, Debug)]
pub(in crate::simulation) enum Payload {
    None,
    Generated(PayloadSchema),
    Written(ValueTemplate),
}

/// The most requests that these clients send for one tenant.
pub(super) fn requests_max(clients: &[Client]) -> u64 {
    let each = clients
        .iter()
        .map(|client| requests_max(&client.then).saturating_add(1).saturating_mul(client.times));
    each.fold(0, u64::saturating_add)
}

/// Reads a list of clients. `inherited` are the variables of the request that they follow.
pub(super) fn read(
    node: &Node,
    inherited: Option<&[&str]>,
    file: &SourceFile,
    simulation: &Simulation,
    reader: &mut Reader<'_>,
) -> Vec<Client> {
    reader
        .items(node)
        .iter()
        .filter_map(|node| read_client(node, inherited, file, simulation, reader))
        .collect()
}

/// Compiles a template, and checks it. The types of chosen values are unknown.
fn read_template(
    node: &Node,
    variables: &[&str],
    expected: Expected,
    reader: &mut Reader<'_>,
) -> ValueTemplate {
    let mut template = ValueTemplate::compile(node, variables, expected, reader);
    template.infer(&Variables::new(), reader);
    template
}

/// Reads one client with its followers. `inherited` is `None` at the top level, where only `VARIABLES` are known.
fn read_client(
    node: &Node,
    inherited: Option<&[&str]>,
    file: &SourceFile,
    simulation: &Simulation,
    reader: &mut Reader<'_>,
) -> Option<Client> {
    let mut fields = Fields::of(node, "client", reader);
    let sends = message_type(node, &mut fields, &simulation.app, reader);

    let mut variables = inherited.unwrap_or(&VARIABLES).to_vec();
    let mut choose = Vec::new();
    for (key, value) in fields.optional("choose").map(|node| reader.entries(node)).unwrap_or_default() {
        check_variable(&key.text, key.span, node, reader);
        variables.push(&key.text);
        choose.extend(read_choice(value, reader).map(|choice| (key.text.clone(), choice)));
    }

    let id = fields.optional("id").map(|node| {
        // Only for its error: an id must be text.
        reader.text(node);
        Id::Written(Box::new(read_template(node, &variables, Expected::Key, reader)))
    });
    let payload = fields
        .optional("payload")
        .map(|node| Payload::Written(read_template(node, &variables, Expected::Value, reader)));
    let caller = caller_field(sends.as_ref(), &mut fields, reader)
        .map(|node| read_template(node, &variables, Expected::Key, reader));

    let times = fields.optional("times").and_then(|node| reader.integer(node, 1, REQUESTS_MAX)).unwrap_or(1);
    let chance = fields.optional("chance").map_or(Some(1.0), |node| read_chance(node, reader));
    let after_ms = duration_field("after", &mut fields, reader).unwrap_or(0);
    let within_ms = duration_field("within", &mut fields, reader).unwrap_or(1_000);
    let then = fields.optional("then").map(|node| read(node, Some(&variables), file, simulation, reader));
    fields.finish(reader);

    let sends = sends?;
    let generated = || simulation.schema_of(&sends).cloned().map_or(Payload::None, Payload::Generated);
    Some(Client {
        payload: payload.unwrap_or_else(generated),
        sends,
        location: Some(Location::of(file, node.span)),
        choose,
        caller,
        id: id.unwrap_or(Id::Implied),
        times,
        chance: chance?,
        after_ms,
        within_ms,
        then: then.unwrap_or_default(),
    })
}

/// The field `caller`, which must be a string. Signals have none.
fn caller_field<'n>(
    sends: Option<&MessageType>,
    fields: &mut Fields<'n>,
    reader: &mut Reader<'_>,
) -> Option<&'n Node> {
    let node = fields.optional("caller")?;
    if sends.is_some_and(|sends| sends.kind == MessageKind::Signal) {
        reader.error(node.span, "a signal has no `caller`".into(), None);
    }
    reader.text(node).map(|_| node)
}

/// A variable in `choose` needs a free name, and the client must read it.
fn check_variable(name: &str, span: Span, client: &Node, reader: &mut Reader<'_>) {
    if !is_free_name(name) || VARIABLES.contains(&name) {
        let help = "use letters, digits and `_`, and no name that expressions already know".to_owned();
        reader.error(span, format!("`{name}` cannot be the name of a variable"), Some(help));
    }
    if !is_read(name, &client.to_json()) {
        let help = format!("an expression begins with `=`: write `= {name}`");
        reader.error(span, format!("no expression reads `{name}`"), Some(help));
    }
}

fn read_chance(node: &Node, reader: &mut Reader<'_>) -> Option<f64> {
    let chance = node.to_json().as_f64().filter(|chance| (0.0..=1.0).contains(chance));
    if chance.is_none() {
        reader.error(node.span, "`chance` must be a number from 0 to 1".into(), None);
    }
    chance
}

/// Whether an expression in a value mentions a variable.
fn is_read(variable: &str, value: &Value) -> bool {
    match value {
        Value::String(text) => text.starts_with('=') && text.contains(variable),
        Value::Array(items) => items.iter().any(|item| is_read(variable, item)),
        Value::Object(fields) => fields.iter().any(|(name, value)| match name.as_str() {
            // These are expressions without `=`.
            "if" | "for" => value.to_string().contains(variable),
            _ => is_read(variable, value),
        }),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

fn read_choice(node: &Node, reader: &mut Reader<'_>) -> Option<Choice> {
    let value = node.to_json();
    match (&value, value["min"].as_i64(), value["max"].as_i64()) {
        (Value::Array(values), ..) if !values.is_empty() => Some(Choice::OneOf(values.clone())),
        (Value::Object(fields), Some(min), Some(max)) if fields.len() == 2 && min <= max => {
            Some(Choice::Between(min, max))
        }
        _ => {
            let help = "for example `[tea, cups]` or `{ min: 1, max: 5 }`".to_owned();
            reader.error(
                node.span,
                "a choice is a list of values, or a range of integers".into(),
                Some(help),
            );
            None
        }
    }
}

/// Reads the field `command`, `signal` or `event`.
fn message_type(
    node: &Node,
    fields: &mut Fields<'_>,
    app: &App,
    reader: &mut Reader<'_>,
) -> Option<MessageType> {
    let written: Vec<_> =
        MessageKind::ALL.iter().filter_map(|kind| Some((*kind, fields.optional(kind.name())?))).collect();
    let [(kind, value)] = written[..] else {
        // A node that is no object has its error already.
        if matches!(node.value, Yaml::Map(_)) {
            reader.error(
                first_byte(node),
                "a request has one of `command`, `signal` and `event`".into(),
                None,
            );
        }
        return None;
    };

    let (owner, name) = match kind {
        MessageKind::Command => names::command(value, app, reader),
        MessageKind::Signal => names::signal(value, app, reader),
        MessageKind::Event => names::event(value, app, reader),
    }?;

    if kind == MessageKind::Event && !app.aggregates[&owner].commands.is_empty() {
        let help = "send the command that causes this event".to_owned();
        reader.error(
            value.span,
            format!("`{owner}` has commands, so only it can append its events"),
            Some(help),
        );
    }
    Some(MessageType { kind, owner, name })
}

/// Reads a request without expressions.
pub(in crate::simulation) fn literal_message(
    node: &Node,
    fields: &mut Fields<'_>,
    app: &App,
    reader: &mut Reader<'_>,
) -> Option<Message> {
    let of = message_type(node, fields, app, reader);
    let id = fields.required("id", reader).and_then(|node| names::id(node, reader));
    let payload = fields.optional("payload").map_or(Some(Value::Null), |node| step::payload(node, reader));
    let caller = caller_field(of.as_ref(), fields, reader).and_then(|node| reader.text(node));
    Some(Message { of: of?, id: id?, payload: payload?, caller })
}
