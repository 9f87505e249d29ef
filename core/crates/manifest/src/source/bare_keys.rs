//! Finds keys without a colon. In `{status:paid}` and in `{ note: thanks, come again }`, YAML makes a field without a value of
//! `status:paid` and of `come again`.

use super::yaml::{Node, Yaml};
use super::{Diagnostic, SourceFile};

/// Adds a warning for each such key. `node` is a part of the file.
pub(crate) fn check(file: &SourceFile, node: &Node, warnings: &mut Vec<Diagnostic>) {
    let entries = match &node.value {
        Yaml::Map(entries) => entries,
        Yaml::List(items) => return items.iter().for_each(|item| check(file, item, warnings)),
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => return,
    };

    for (key, value) in entries {
        check(file, value, warnings);

        let has_colon = file.text.get(key.span.end..).is_none_or(|rest| rest.trim_start().starts_with(':'));
        if has_colon || value.value != Yaml::Null {
            continue;
        }

        let help = match key.text.split_once(':') {
            Some((name, value)) => format!("write `{name}: {value}`, with a space"),
            None => "put a string with a comma into quotes, or write `: null` after a name".to_owned(),
        };
        let warning =
            Diagnostic::new(&file.path, key.span, format!("`{}` is a field without a value", key.text));
        warnings.push(Diagnostic { help: Some(help), is_warning: true, ..warning });
    }
}
