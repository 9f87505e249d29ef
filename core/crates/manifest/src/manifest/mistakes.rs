//! Warnings about manifests that are valid, and can hardly do what their author means. Each needs more than one program.

use super::native::SagaProgram;
use super::parts::Parts;
use super::secret::SecretPart;
use super::trigger::{Trigger, WorkKind, WorkOutcome};
use super::types::{Subject, Types};
use super::{Auth, EffectDef, Egress, ProjectionDef, SagaDef, searchable};
use crate::cel::{Kind, Type};
use crate::program::reader::Reader;
use crate::source::Diagnostic;
use crate::source::yaml::{Node, Span, Yaml};
use cloudlysis_machine::wire::id::Name;

pub(super) fn check(parts: &Parts, types: &Types, warnings: &mut Vec<Diagnostic>) {
    for (file, node, def) in parts.projections.entries() {
        check_first_events(node, def, &mut Reader::new(file, warnings));
    }

    for (file, node, def) in parts.sagas.entries() {
        let reader = &mut Reader::new(file, warnings);
        check_searchable(node, def, &types.of(&Subject::Instance(def.name.clone())), reader);
        check_ids_of_children(node, parts, reader);
        check_state_at_start(node, def, reader);
        check_work_after_compensation(node, def, reader);

        for (work, (kind, span)) in &def.works {
            if let WorkKind::Saga { saga } = kind
                && let Some(child) = parts.sagas.get(saga)
            {
                check_result(def, work, child, *span, reader);
            }
        }
    }
}

/// A program that needs a field of the row fails at the first event, unless another program writes that field.
fn check_first_events(node: &Node, def: &ProjectionDef, reader: &mut Reader<'_>) {
    for (key @ (aggregate, event), source) in &def.on {
        let others = || def.on.iter().filter(|(other, _)| *other != key).map(|(_, other)| &other.project);
        let is_written =
            |field: &&str| others().any(|other| !other.written(&["view", "set"], field).is_empty());
        let Some(field) = source.project.reads.unguarded_fields("view").find(|field| !is_written(field))
        else {
            continue;
        };

        let program = node.field("on").and_then(|on| on.field(&format!("{aggregate}.{event}")));
        let message = format!(
            "`view.{field}` does not exist at the first event of a row, and no other event writes it"
        );
        let help = format!("give it a default, as in `view.?{field}.orValue(0)`");
        reader.warning(program.unwrap_or(node).span, message, Some(help));
    }
}

/// All expressions of a program read the state from before it, also those in `work`.
fn check_state_at_start(node: &Node, def: &SagaDef, reader: &mut Reader<'_>) {
    for (aggregate, event) in &def.starts_on {
        let trigger = Trigger::Event { aggregate: aggregate.clone(), event: event.clone() };
        let program = def.on_event.get(&trigger).and_then(SagaProgram::as_written);
        let program = program.filter(|program| program.always_gives("work"));
        let Some(field) = program.and_then(|program| program.reads.unguarded_fields("state").next()) else {
            continue;
        };

        let message = format!("`state.{field}` does not exist yet when `{trigger}` starts an instance");
        let help = "a program reads the state from before it, also in `work`: take the value from `event`";
        reader.warning(span_of_trigger(node, &trigger), message, Some(help.to_owned()));
    }
}

/// An instance that compensates ignores the `work` and the `timers` of `on_event`.
fn check_work_after_compensation(node: &Node, def: &SagaDef, reader: &mut Reader<'_>) {
    let is_started_by = |section: &str, work: &Name| node.field(section).is_some_and(|all| starts(all, work));

    for (trigger, program) in &def.on_event {
        let (Trigger::Work { work, .. }, Some(program)) = (trigger, program.as_written()) else { continue };
        if let Some(section) = ["work", "timers"].into_iter().find(|section| program.has_section(section))
            && is_started_by("compensation", work)
            && !is_started_by("on_event", work)
            && !is_started_by("migrate", work)
        {
            let message =
                format!("the `{section}` of `{trigger}` is ignored, because `{work}` is a compensation");
            let help =
                "an instance that compensates only changes its state; an `undo` can be a list of steps";
            reader.warning(span_of_trigger(node, trigger), message, Some(help.to_owned()));
        }
    }
}

/// Whether a program in this node has the step.
fn starts(node: &Node, work: &Name) -> bool {
    let mut steps = node.field("work").into_iter().flat_map(Node::items);
    steps.any(|step| step.field("name").and_then(Node::as_text) == Some(work.as_str()))
        || node.entries().iter().map(|(_, value)| value).chain(node.items()).any(|inner| starts(inner, work))
}

fn span_of_trigger(node: &Node, trigger: &Trigger) -> Span {
    node.field("on_event").and_then(|all| all.key(&trigger.to_string())).map_or(node.span, |key| key.span)
}

fn check_searchable(node: &Node, def: &SagaDef, state: &Type, reader: &mut Reader<'_>) {
    let without_list = |field: Type| field.as_list().cloned().unwrap_or(field);
    for path in &def.searchable {
        let field = path.split('.').fold(state.clone(), |parent, name| without_list(parent.field(name)));
        if field.has(Kind::Map) && field.kinds().all(|kind| matches!(kind, Kind::Map | Kind::Null)) {
            let span = node.field(searchable::FIELD).unwrap_or(node).span;
            let help = format!("name one of its fields, as in `{path}.id`");
            reader.warning(
                span,
                format!("`{path}` is an object, so no instance can be found by it"),
                Some(help),
            );
        }
    }
}

/// Without `id`, a child gets one that no event has.
fn check_ids_of_children(node: &Node, parts: &Parts, reader: &mut Reader<'_>) {
    let inner: Vec<&Node> = match &node.value {
        Yaml::Map(entries) => entries.iter().map(|(_, value)| value).collect(),
        Yaml::List(items) => items.iter().collect(),
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => return,
    };
    inner.into_iter().for_each(|inner| check_ids_of_children(inner, parts, reader));

    let Some(Yaml::List(items)) = node.field("work").map(|work| &work.value) else { return };
    for step in items.iter().filter_map(|item| item.field("saga")).filter(|step| step.field("id").is_none()) {
        let Some(name) = step.field("name").map(Node::to_json) else { continue };
        let Some(child) = parts.sagas.defs().find(|def| name == def.name.as_str()) else { continue };

        let waits_for = child.correlate.iter().find(|(event, id)| {
            let reads_payload = id.reads.touches(&["event", "payload"]);
            !child.starts_on.contains(event) && !reads_payload && !child.starts_commands_for(&event.0)
        });
        if let Some(((aggregate, event), _)) = waits_for {
            let message = format!("without `id`, no event `{aggregate}.{event}` reaches this child");
            let help = format!("give it the id that `correlate` of `{}` computes", child.name);
            reader.warning(step.span, message, Some(help));
        }
    }
}

impl SagaDef {
    /// Whether it sends commands to this aggregate type. Then it can choose their ids.
    fn starts_commands_for(&self, kind: &Name) -> bool {
        self.steps().any(|(_, step)| step.command().is_some_and(|(aggregate, _)| aggregate == kind))
    }
}

/// The payload of `WORK.succeeded` is null unless the child has a `result`.
fn check_result(parent: &SagaDef, work: &Name, child: &SagaDef, span: Span, reader: &mut Reader<'_>) {
    let succeeded =
        parent.on_event.get(&Trigger::Work { work: work.clone(), outcome: WorkOutcome::Succeeded });
    let is_read = succeeded
        .and_then(SagaProgram::as_written)
        .is_some_and(|program| program.reads.names(&["event", "payload"]));
    let has_result = child
        .on_event
        .values()
        .any(|program| program.as_written().is_none_or(|program| program.has_section("result")));

    if is_read && !has_result {
        let message = format!(
            "`{work}.succeeded` reads `event.payload`, but the saga `{}` has no `result`",
            child.name
        );
        reader.warning(span, message, Some("add `result` to the case that completes the child".to_owned()));
    }
}

/// Whoever chooses the URL of a call gets its credentials.
pub(super) fn check_shared_secrets(def: &EffectDef, egress: &Egress, url: Span, reader: &mut Reader<'_>) {
    let mut parts = Vec::from_iter(def.secret_headers().iter().flat_map(|header| &header.parts));
    match def.http_options().and_then(|options| options.auth.as_ref()) {
        Some(Auth::Basic { user, password }) => {
            parts.extend(password.iter().chain([user]).flat_map(|credential| &credential.parts))
        }
        Some(Auth::OAuth2(grant)) => parts.extend(&grant.client_secret.parts),
        None => {}
    }

    let shared = parts.into_iter().find(|part| matches!(part, SecretPart::Secret(_)));
    if let Some(secret) = shared.filter(|_| egress.has_public() && def.has_computed_host()) {
        let message =
            format!("this URL can have any public host, and that host gets the rights of `{secret}`");
        let help = "write the host into the URL, use `${tenant_secret:NAME}`, or use `sign`".to_owned();
        reader.warning(url, message, Some(help));
    }
}
