//! `services` of a simulation: how the service of each effect answers, and what can go wrong with it.

use super::{Collection, duration_field};
use crate::format::{names, step};
use crate::simulation::scenario::RequestFault;
use crate::sources::Location;
use cloudlysis_core::CollectTree;
use cloudlysis_core::cel::Kind;
use cloudlysis_core::manifest::{App, SourceFile, Subject};
use cloudlysis_core::program::dag::{Contract, DagProgram, Section};
use cloudlysis_core::program::reader::{Fields, Reader};
use cloudlysis_core::source::yaml::Node;
use cloudlysis_core::wire::id::Name;
use serde_json::Value;
use std::collections::BTreeMap;

const RESPONSE: Contract = Contract {
    inputs: &["payload", "request", "effects", "n", "tenant_id"],
    sections: &[
        Section::Template("succeeded"),
        Section::Template("failed"),
        Section::Template("status"),
        Section::Template("body"),
    ],
};

const CALLBACK: Contract = Contract {
    inputs: &["payload", "request", "response", "n", "tenant_id"],
    sections: &[
        Section::Template("webhook"),
        Section::Template("body"),
        Section::Template("headers"),
        Section::Template("after"),
    ],
};

#[derive(Clone, Debug)]
pub(in crate::simulation) struct Service {
    pub(crate) response: Option<(DagProgram, Location)>,
    /// Gives the webhook that follows a success.
    pub(crate) callback: Option<(DagProgram, Location)>,
    /// The fields of a response that sagas read. Without `response`, each is a made-up text.
    pub(crate) fields_read: Vec<String>,
    /// The body of the fault `refused`.
    pub(crate) refusal: Value,
    /// How long it remembers an idempotency key.
    pub(crate) keys_ms: u64,
    pub(crate) latency_ms: u64,
    pub(crate) faults: Vec<RequestFault>,
}

/// Changes the services that the file describes.
pub(super) fn read(
    node: &Node,
    services: &mut BTreeMap<Name, Service>,
    file: &SourceFile,
    app: &App,
    reader: &mut Reader<'_>,
) {
    for (key, node) in reader.entries(node) {
        let effect = names::find("effect", &key.text, &app.effects, key.span, reader);
        let Some((effect, _)) = effect else { continue };
        let Some(service) = services.get_mut(&effect) else { continue };

        let mut fields = Fields::of(node, "service", reader);
        if let Some(node) = fields.optional_with_alias("response", "answer") {
            service.response =
                Some((read_program(node, RESPONSE, &effect, app, reader), Location::of(file, node.span)));
        }
        if let Some(node) = fields.optional("callback") {
            check_webhook_names(node, app, reader);
            service.callback =
                Some((read_program(node, CALLBACK, &effect, app, reader), Location::of(file, node.span)));
        }
        if let Some(node) = fields.optional("refusal") {
            service.refusal = node.to_json();
        }
        if let Some(node) = fields.optional("keys") {
            service.keys_ms = read_keys(node, reader).unwrap_or(0);
        }
        service.latency_ms = duration_field("latency", &mut fields, reader).unwrap_or(service.latency_ms);

        let mut faults = |node| -> Vec<RequestFault> {
            reader.items(node).iter().filter_map(|item| names::one_of("fault", item, reader)).collect()
        };
        if let Some(node) = fields.optional("faults") {
            service.faults = faults(node);
        }
        let never = fields.optional("never").map(faults).unwrap_or_default();
        service.faults.retain(|fault| !never.contains(fault));
        fields.finish(reader);
    }
}

/// Checks the names of webhooks that `callback` and its cases have as literals.
fn check_webhook_names(callback: &Node, app: &App, reader: &mut Reader<'_>) {
    let cases = callback.field("cases").map(|cases| reader.items(cases)).unwrap_or_default();
    for node in cases.iter().chain([callback]).filter_map(|case| case.field("webhook")) {
        if let Some(name) = reader.text(node).filter(|name| !name.starts_with('=')) {
            names::find("webhook", &name, &app.webhooks, node.span, reader);
        }
    }
}

/// Compiles `response` or `callback`, and checks its types.
fn read_program(
    node: &Node,
    contract: Contract,
    effect: &Name,
    app: &App,
    reader: &mut Reader<'_>,
) -> DagProgram {
    let inputs = [
        ("payload", app.types.of(&Subject::Call(effect.clone()))),
        ("effects", Collection::Effects.type_of(app)),
        ("n", Kind::Int.into()),
        ("tenant_id", Kind::String.into()),
    ];

    let mut program = DagProgram::compile(node, contract, reader);
    program.infer(&inputs.into_iter().map(|(name, of)| (name.to_owned(), of)).collect_tree(), reader);
    program
}

/// Reads `keys`: how long the service remembers an idempotency key, in milliseconds. `None` after an error.
fn read_keys(node: &Node, reader: &mut Reader<'_>) -> Option<u64> {
    match node.to_json().as_str() {
        Some("remembered") => Some(u64::MAX),
        Some("ignored") => Some(0),
        Some(text) if text.starts_with(|c: char| c.is_ascii_digit()) => step::duration("keys", node, reader),
        Some(_) | None => {
            reader.error(
                node.span,
                "`keys` is `remembered`, `ignored` or a duration such as `10m`".into(),
                None,
            );
            None
        }
    }
}
