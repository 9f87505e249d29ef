//! The shorthands of a saga: one rule in `correlate` for all events of a type, and flat steps with their compensations.
//!
//! ```yaml
//! correlate: { order: event.aggregate_id }
//! on_event:
//!   order.placed:
//!     work:
//!       command: stock.reserve
//!       id: = event.payload.sku
//!       undo: { command: stock.release, id: = state.sku }
//!   order.cancelled, reserve.refused: { compensate: true }
//! ```

use super::{Expansion, entry, node_at, string_at};
use crate::source::identifiers::reads_of;
use crate::source::suggest::closest;
use crate::source::yaml::{Key, Node, Span, Yaml};
use cloudlysis_machine::CollectTree;
use std::collections::{BTreeMap, BTreeSet};

const TARGETS: [&str; 4] = ["command", "effect", "saga", "read"];
/// The fields that stand beside a target that is a string.
const ARGUMENTS: [&str; 2] = ["id", "payload"];
const UNDO: &str = "undo";
const COMPENSATION: &str = "compensation";
/// The fields of `event` that an `undo` may read. All others would seem to be those of the trigger above it.
const FIELDS_IN_UNDO: [&str; 3] = ["item", "in_doubt", "tenant_id"];

pub(super) fn expand(root: &mut Node, expansion: &mut Expansion) {
    expansion.report_misspelt(root, &["correlate"], "saga");

    // Steps come before the copies of their programs, so that a mistake is found once.
    let mut requests = Vec::new();
    for work in work_sections(root.field_mut("on_event"), expansion) {
        requests.extend(expand_work(work, expansion));
    }
    for work in work_sections(root.field_mut(COMPENSATION), expansion) {
        expand_compensation(work, expansion);
    }
    add_compensations(root, requests, expansion);

    if let Some(on_event) = root.field_mut("on_event") {
        expansion.split_triggers(on_event);
    }
    expand_correlate(root, expansion);
}

/// The `work` of each case of these programs.
fn work_sections<'n>(programs: Option<&'n mut Node>, expansion: &mut Expansion) -> Vec<&'n mut Node> {
    let mut cases = Vec::new();
    for (_, program) in programs.map(Node::entries_mut).unwrap_or_default() {
        match if program.field("cases").is_some() { program.field_mut("cases") } else { Some(program) } {
            Some(Node { value: Yaml::List(several), .. }) => cases.extend(several),
            case => cases.extend(case),
        }
    }

    for key in cases.iter().filter_map(|case| case.key(UNDO)) {
        let help = "write it inside `work`, beside the `command` or the `effect` that it undoes";
        expansion.error(key.span, "`undo` belongs to a step".to_owned(), help);
    }
    cases.into_iter().filter_map(|case| case.field_mut("work")).collect()
}

/// One place that requests a step.
struct Request {
    step: Key,
    undo: Option<(Key, Node)>,
}

/// Rewrites a step or a list of steps, and removes their `undo`.
fn expand_work(work: &mut Node, expansion: &mut Expansion) -> Vec<Request> {
    if matches!(work.value, Yaml::Map(_)) {
        *work = node_at(work.span, Yaml::List(vec![work.clone()]));
    }
    if work.as_text().is_some_and(|text| !text.starts_with('=')) {
        let help = "write `{ command: AGGREGATE.NAME, id: = … }` or `{ effect: NAME }`, or a list of them";
        expansion.error(work.span, "expected a step, found a string".to_owned(), help);
    }
    let Yaml::List(items) = &mut work.value else { return Vec::new() };

    let mut requests = Vec::new();
    for item in items {
        expand_target(item, expansion);
        let mut undo = item.remove(UNDO);
        if let Some((_, work)) = &mut undo {
            if let Some(span) = read_of_outcome(work) {
                let help = "keep the value with `set`, and read it from `state`. To read the outcome of the step, use `compensation`";
                expansion.error(
                    span,
                    "an `undo` runs later, and cannot read the event of this trigger".to_owned(),
                    help,
                );
            }
            expand_compensation(work, expansion);
        }

        let step = item.field("name").and_then(Node::as_key);
        requests.extend(step.map(|step| Request { step, undo }));
    }
    requests
}

/// The first expression in a compensation that reads `event`, which there is the outcome of its step.
pub(super) fn read_of_outcome(node: &Node) -> Option<Span> {
    let reads = |node: &Node, is_expression: bool| {
        let source = node.as_text().filter(|text| is_expression || text.starts_with('='))?;
        let is_allowed = |field: Option<&str>| field.is_some_and(|field| FIELDS_IN_UNDO.contains(&field));
        (!reads_of("event", source).all(is_allowed)).then_some(node.span)
    };

    // The condition and the lists of a loop are expressions even without `=`.
    let lists = node.field("for").into_iter().flat_map(Node::entries).map(|(_, list)| list);
    let mut bare = lists.chain(node.field("if"));
    let mut inner = node.items().iter().chain(node.entries().iter().map(|(_, value)| value));

    reads(node, false)
        .or_else(|| bare.find_map(|expression| reads(expression, true)))
        .or_else(|| inner.find_map(read_of_outcome))
}

fn expand_compensation(work: &mut Node, expansion: &mut Expansion) {
    for (key, _) in expand_work(work, expansion).into_iter().filter_map(|request| request.undo) {
        expansion.error(key.span, "a compensation cannot be undone".to_owned(), "remove this `undo`");
    }
}

/// Makes an object of a target that is a string, and gives the step the name of its target if it has none.
fn expand_target(item: &mut Node, expansion: &mut Expansion) {
    let Some((kind, target)) = TARGETS.iter().find_map(|kind| Some((*kind, item.field(kind)?))) else {
        return expansion.report_misspelt(item, &TARGETS, "work item");
    };

    match target.as_key().filter(|_| kind != "read") {
        Some(written) => {
            let names = names_in(kind, &written, expansion);
            let arguments = ARGUMENTS.into_iter().filter_map(|name| item.remove(name));
            let fields = names.into_iter().chain(arguments).collect();
            *item.field_mut(kind).expect("it was found above") = node_at(written.span, Yaml::Map(fields));
        }
        None => {
            if let Some(key) = ARGUMENTS.iter().find_map(|name| item.key(name)) {
                let message = format!("`{}` belongs inside `{kind}` here", key.text);
                expansion.error(
                    key.span,
                    message,
                    "it stands beside a target that is a string, such as `command: order.confirm`",
                );
            }
        }
    }

    let default =
        item.field(kind).and_then(|target| target.field("name")).filter(|_| item.field("name").is_none());
    if let Some(name) = default.cloned() {
        item.push(entry("name", name));
    }
}

/// The fields that a target such as `stock.reserve` or `charge_card` stands for.
fn names_in(kind: &str, target: &Key, expansion: &mut Expansion) -> Vec<(Key, Node)> {
    let field = |name: &str, part: &Key| entry(name, string_at(part.span, &part.text));
    if target.text.starts_with('=') {
        let help = "write a step for each target, and choose among them with `if` or with cases";
        expansion.error(target.span, "this name must be a constant".to_owned(), help);
        return Vec::new();
    }
    if kind != "command" {
        return vec![field("name", target)];
    }

    if let [aggregate, name] = &target.split('.')[..] {
        return vec![field("aggregate", aggregate), field("name", name)];
    }
    let message = format!("`{}` does not have the form `aggregate.command`", target.text);
    expansion.error(target.span, message, "for example `command: order.confirm`");
    Vec::new()
}

/// Moves each `undo` to the section `compensation`.
fn add_compensations(root: &mut Node, requests: Vec<Request>, expansion: &mut Expansion) {
    let mut by_step = BTreeMap::<String, Vec<Request>>::new();
    for request in requests {
        by_step.entry(request.step.text.clone()).or_default().push(request);
    }

    for (step, requests) in by_step {
        let Some((key, work)) = requests.iter().find_map(|request| request.undo.clone()) else { continue };
        let expected = Some(work.to_json());
        let other =
            requests.iter().find(|request| request.undo.as_ref().map(|(_, work)| work.to_json()) != expected);
        if let Some(Request { step: name, undo }) = other {
            let span = undo.as_ref().map_or(name.span, |(key, _)| key.span);
            let help = format!(
                "a step without `name` is named after its command or effect. Give one of them another `name`, \
                 or write the `undo` once, as `compensation.{step}.work`"
            );
            expansion.error(span, format!("each request of the step `{step}` needs the same `undo`"), help);
        }

        let Some(section) = root.section(COMPENSATION, work.span) else { return };
        if section.field(&step).is_some() {
            let message = format!("the step `{step}` also has an entry in `{COMPENSATION}`");
            expansion.error(key.span, message, "remove one of them");
            continue;
        }
        let program = node_at(work.span, Yaml::Map(vec![entry("work", work)]));
        section.push((Key { span: key.span, text: step }, program));
    }
}

/// Replaces the rule for a type of aggregates by one for each of its events that has no rule of its own.
fn expand_correlate(root: &mut Node, expansion: &mut Expansion) {
    let reactions =
        root.field("on_event").into_iter().flat_map(Node::entries).map(|(trigger, _)| trigger.clone());
    let starts = root.field("starts_on").into_iter().flat_map(Node::items).filter_map(Node::as_key);
    let triggers = Vec::from_iter(reactions.chain(starts));
    if let Some(rule) = root.field("correlate").filter(|rule| rule.as_text().is_some()) {
        let help = "name the type of aggregates, as in `correlate: { order: event.aggregate_id }`";
        expansion.error(rule.span, "expected an object, found a string".to_owned(), help);
    }
    let Some(Node { value: Yaml::Map(rules), .. }) = root.field_mut("correlate") else { return };

    let of_types = rules.extract_if(.., |(key, _)| !key.text.contains('.'));
    let of_types: BTreeMap<_, _> = of_types.map(|(key, rule)| (key.text, (key.span, rule))).collect_tree();
    let mut correlated: BTreeSet<_> = rules.iter().map(|(key, _)| key.text.clone()).collect_tree();
    let mut used = BTreeSet::new();
    for trigger in &triggers {
        if let Some((kind, (_, rule))) = of_types.get_key_value(type_of(trigger))
            && correlated.insert(trigger.text.clone())
        {
            // With the position of the trigger, a misspelt event is reported once.
            rules.push((trigger.clone(), expansion.copy(rule)));
            used.insert(kind);
        }
    }

    for (kind, (span, _)) in of_types.iter().filter(|(kind, _)| !used.contains(kind)) {
        report_unused_rule(kind, *span, &triggers, expansion);
    }
}

fn type_of(trigger: &Key) -> &str {
    trigger.text.split_once('.').map_or("", |(kind, _)| kind)
}

fn report_unused_rule(kind: &str, span: Span, triggers: &[Key], expansion: &mut Expansion) {
    let help = match closest(kind, triggers.iter().map(type_of)).filter(|close| *close != kind) {
        Some(close) => format!("did you mean `{close}`?"),
        None => format!(
            "it applies to the triggers `{kind}.EVENT` in `starts_on` and `on_event` that have no rule of their own"
        ),
    };
    expansion.error(span, format!("no trigger uses the rule for `{kind}`"), help);
}
