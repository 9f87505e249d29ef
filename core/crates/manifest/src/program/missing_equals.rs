//! Warnings for texts that were probably meant as expressions, such as `price: command.payload.price`, where the `=` is
//! missing.
//!
//! Without the `=`, events would contain the text itself. It is a warning and not an error, because such a text is
//! allowed. There is a warning only if the whole text is a valid expression, and reads a field that exists: a field that
//! the platform provides (`event.payload`), or one that the same file contains (`state.total`). So there is no warning
//! for ordinary sentences, or for host names such as `event.example.com`.

use super::reader::Reader;
use crate::cel;
use crate::source::yaml::Node;

/// The fields of commands, events and occurrences that the platform provides.
const PLATFORM_FIELDS: [&str; 22] = [
    "aggregate_id",
    "aggregate_type",
    "body_lost",
    "by",
    "command_id",
    "date",
    "due_at",
    "id",
    "in_doubt",
    "local",
    "name",
    "occurrence",
    "payload",
    "reason",
    "schedule",
    "signal",
    "tenant_id",
    "timer",
    "timestamp",
    "type",
    "version",
    "work",
];

/// Adds a warning if a text looks like an expression with the variables in `known`.
pub(super) fn check(node: &Node, text: &str, known: &[&str], reader: &mut Reader<'_>) {
    check_placeholder(node, text, known, reader);

    // `migrate` reads the fields of earlier manifests, and no rollback undoes its mistakes.
    let is_migration = known.contains(&"state") && !known.contains(&"event") && !known.contains(&"command");

    let reads = |variable: &&str| {
        // The application chooses the fields of `state` and `view`, so any key in the same file counts as one.
        let is_app_data = matches!(*variable, "state" | "view");
        // Only the sender of a webhook knows its fields.
        let is_of_sender = matches!(*variable, "body" | "headers");
        let is_subscript = is_of_sender && text.starts_with(&format!("{variable}["));
        is_subscript
            || reads_field(text, variable, |field| {
                if is_app_data {
                    is_migration || reader.has_key(field)
                } else {
                    is_of_sender || PLATFORM_FIELDS.contains(&field)
                }
            })
    };
    let is_expression = known.iter().any(reads) && cel::parse(text, known, reader.definitions()).is_ok();
    if !is_expression {
        return;
    }

    let quoted = text.replace('\\', "\\\\").replace('\'', "\\'");
    let help = format!("write `= {text}` for an expression, or `= '{quoted}'` for exactly this string");
    let message = format!("`{text}` is a string, not an expression: `=` is missing");
    if is_migration {
        reader.error(node.span, message, Some(help));
    } else {
        reader.warning(node.span, message, Some(help));
    }
}

/// Adds a warning for a placeholder of a template language, such as `{{command.payload.id}}`.
fn check_placeholder(node: &Node, text: &str, known: &[&str], reader: &mut Reader<'_>) {
    let in_braces =
        text.split('{').skip(1).filter_map(|rest| rest.split_once('}')).map(|(inner, _)| inner.trim());
    let mut paths = in_braces.filter(|inner| {
        inner.split_once('.').is_some_and(|(variable, rest)| known.contains(&variable) && !rest.contains(' '))
    });

    if let Some(path) = paths.next() {
        let help = format!("begin the value with `=`, and join its parts, as in `= 'before' + {path}`");
        reader.warning(node.span, format!("`{path}` in braces is not replaced by its value"), Some(help));
    }
}

/// Whether a text contains `variable.field`, with a field for which `field_exists` is true.
fn reads_field(text: &str, variable: &str, field_exists: impl Fn(&str) -> bool) -> bool {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    text.match_indices(variable).any(|(at, _)| {
        let before = text[..at].chars().next_back();
        let field = text[at + variable.len()..].strip_prefix('.');
        let field = field.map(|rest| rest.split(|c| !is_word(c)).next().unwrap_or_default());
        let continues_other_name = before.is_some_and(|c| is_word(c) || c == '.');
        !continues_other_name && field.is_some_and(&field_exists)
    })
}

#[cfg(test)]
mod tests {
    use crate::program::contract::DECIDE;
    use crate::program::dag::DagProgram;
    use crate::program::reader::Reader;
    use crate::source::Diagnostic;
    use crate::source::yaml::parse;
    use proptest::prelude::*;

    fn warnings(text: &str) -> Vec<Diagnostic> {
        let source = format!(
            "events: [{{ type: placed, payload: {{ total: 1, own: {} }} }}]",
            serde_json::json!(text)
        );
        let node = parse("f", &source).expect("YAML");
        let mut warnings = Vec::new();
        DagProgram::compile(&node, DECIDE, &mut Reader::new("f", &mut warnings).with_keys(&node));
        warnings
    }

    #[test]
    fn text_that_looks_like_an_expression_gets_a_warning() {
        for text in [
            "command.payload.price",
            "command.payload.price * 2",
            "state.total + command.payload.qty",
            "'order ' + command.id",
            "has(command.payload.x) ? 1 : 2",
        ] {
            let warnings = warnings(text);
            assert!(
                matches!(warnings.as_slice(), [one] if one.is_warning && one.message.contains("`=` is missing")),
                "{text}"
            );
        }
    }

    #[test]
    fn other_text_gets_no_warning() {
        for text in [
            "command.payload.price is missing",
            "the state",
            "state",
            "state.example.com",
            "command.example.com",
            "my.command.payload",
            "the id is in command.payload.",
            "= command.payload.price",
            "= 'command.payload.price'",
            "a, b; c",
            "http://command.payload/x",
            "",
        ] {
            assert_eq!(warnings(text), [], "{text}");
        }
    }

    proptest! {
        #[test]
        fn ordinary_sentences_get_no_warning(words in proptest::collection::vec("(the|state|command|event|total|is|id|payload)", 2..8)) {
            prop_assert_eq!(warnings(&words.join(" ")), []);
        }
    }
}
