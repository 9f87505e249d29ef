//! Reads the fields of a map, and reports unknown and unsupported ones.

use super::value::{Entry, Node, Problem};

/// The result of reading a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Field {
    Read,
    /// The original server has this setting, but this server does not support it.
    Unsupported,
    /// No server has this setting.
    Unknown,
}

/// The warning for a field that is accepted, although this server does not use it.
pub(super) fn no_effect(key: &str, node: &Node) -> String {
    node.problem(format!("field {key:?} has no effect in this server")).to_string()
}

/// Calls `read` for every entry, with the key in lower case, and collects the errors.
pub(crate) fn read_fields(
    entries: &[Entry],
    problems: &mut Vec<Problem>,
    mut read: impl FnMut(&str, &Node, &mut Vec<Problem>) -> Result<Field, Problem>,
) {
    for Entry { at, key, node, used } in entries {
        let problem = |text| Problem { at: at.clone(), text };
        match read(&key.to_ascii_lowercase(), node, problems) {
            Ok(Field::Read) => {}
            Ok(Field::Unsupported) => {
                problems.push(problem(format!("field {key:?} is not supported by this server")));
            }

            // The entry only defines a variable.
            Ok(Field::Unknown) if *used => {}
            Ok(Field::Unknown) => problems.push(problem(format!("unknown field {key:?}"))),
            Err(problem) => problems.push(problem),
        }
    }
}
