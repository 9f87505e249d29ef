//! `effects` of a test: how services answer.
//!
//! ```yaml
//! effects:
//!   charge: { succeeded: { charge: c-1 } } # the body of the response; the status is one that means success for the effect
//!   ship: { failed: { reason: no_stock } } # the same for a refusal
//!   refund: [{ status: 503 }, { status: 200, body: {} }]
//!   screen: { status: 200, body_lost: true } # the body is too large, or is not text
//! ```

use super::{first_byte, names};
use cloudlysis_core::effect::Responded;
use cloudlysis_core::manifest::{App, EffectDef, StatusClass};
use cloudlysis_core::program::reader::{Fields, Reader};
use cloudlysis_core::source::yaml::{Node, Yaml};
use cloudlysis_core::wire::id::Name;
use serde_json::Value;
use std::collections::BTreeMap;

/// How a service answers the calls of an effect.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Responses {
    /// Every call gets this response.
    Always(Responded),
    /// One call after the other.
    InTurn(Vec<Responded>),
}

pub(crate) fn read(node: &Node, app: &App, reader: &mut Reader<'_>) -> BTreeMap<Name, Responses> {
    let mut all = BTreeMap::new();
    for (key, value) in reader.entries(node) {
        let Some((name, def)) = names::find("effect", &key.text, &app.effects, key.span, reader) else {
            continue;
        };
        let responses = match &value.value {
            Yaml::List(items) => {
                let responses: Vec<_> = items.iter().filter_map(|item| respond(item, def, reader)).collect();
                Some(Responses::InTurn(responses))
            }
            Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) | Yaml::Map(_) => {
                respond(value, def, reader).map(Responses::Always)
            }
        };
        all.extend(responses.map(|responses| (name, responses)));
    }
    all
}

/// Reads one response in one of the three forms in the header. `None` after an error, which `reader` has.
fn respond(node: &Node, def: &EffectDef, reader: &mut Reader<'_>) -> Option<Responded> {
    let mut fields = Fields::of(node, "response", reader);
    let succeeded = fields.optional("succeeded");
    let failed = fields.optional("failed");
    let status = fields.optional("status");
    let body = fields.optional("body");
    let body_lost = fields.optional("body_lost").filter(|node| reader.flag(node));
    fields.finish(reader);

    if let Some(lost) = body_lost.filter(|_| status.is_none() || body.is_some() || def.worker().is_some()) {
        let help = "for example `{ status: 200, body_lost: true }`".to_owned();
        reader.error(
            lost.span,
            "`body_lost` is for a call, with `status` and without `body`".into(),
            Some(help),
        );
        return None;
    }
    if let (Some(body), None) = (body, status) {
        reader.error(body.span, "`body` requires `status`".into(), None);
        return None;
    }
    let (status, body) = match (succeeded, failed, status) {
        (Some(body), None, None) => {
            (usual_status(def, StatusClass::Succeeded, node, reader)?, body.to_json())
        }
        (None, Some(body), None) => (usual_status(def, StatusClass::Failed, node, reader)?, body.to_json()),
        (None, None, Some(status)) => {
            let status = reader.integer(status, 100, 599)?;
            (u16::try_from(status).unwrap_or(u16::MAX), body.map_or(Value::Null, Node::to_json))
        }
        (..) => {
            // A node that is no object has its error already.
            if matches!(node.value, Yaml::Map(_)) {
                let help = "for example `{ succeeded: {} }` or `{ status: 503 }`".to_owned();
                let message = "a response has one of `succeeded`, `failed` and `status`".to_owned();
                reader.error(first_byte(node), message, Some(help));
            }
            return None;
        }
    };
    if let Some(error) = refused_result(def, status, &body) {
        reader.error(
            first_byte(node),
            format!("a worker cannot complete the job with this result: {error}"),
            None,
        );
    }
    Some(if body_lost.is_some() { with_lost_body(def, status) } else { Responded::new(status, body) })
}

/// A success keeps its `headers` if the effect has `response_headers`.
fn with_lost_body(def: &EffectDef, status: u16) -> Responded {
    let has_headers = !def.response_headers().is_empty() && def.meaning(status) == StatusClass::Succeeded;
    let body = if has_headers { serde_json::json!({ "headers": {}, "body": null }) } else { Value::Null };
    Responded { body_lost: true, ..Responded::new(status, body) }
}

/// Why the runner would refuse this as the result of a job.
pub(crate) fn refused_result(def: &EffectDef, status: u16, body: &Value) -> Option<String> {
    let is_result = def.worker().is_some() && def.meaning(status) == StatusClass::Succeeded;
    let schema = def.response.as_ref().filter(|_| is_result)?;
    schema.check("result", body).err().map(|error| error.to_string())
}

/// A status with this meaning for the effect: 200 or 422 if one of them has it, or else the lowest.
pub(crate) fn status_with(def: &EffectDef, meaning: StatusClass) -> Option<u16> {
    [200, 422].into_iter().chain(100..600).find(|status| def.meaning(*status) == meaning)
}

fn usual_status(def: &EffectDef, meaning: StatusClass, node: &Node, reader: &mut Reader<'_>) -> Option<u16> {
    let status = status_with(def, meaning);
    if status.is_none() {
        let message = format!("no status has this meaning for effect `{}`", def.name);
        reader.error(first_byte(node), message, Some("write the response with `status`".into()));
    }
    status
}
