//! The names of the fields that the programs of a view write into its rows.

use crate::program::fields::KnownFields;
use crate::source::yaml::{Node, Yaml};

/// The fields of a row itself.
pub(super) fn of_rows(programs: &[&Node]) -> KnownFields {
    collect(programs, KnownFields::of_template)
}

/// The fields of a row at every depth.
pub(super) fn nested_in_rows(programs: &[&Node]) -> KnownFields {
    collect(programs, KnownFields::of_nested_template)
}

/// Joins the fields of all sections that write rows. `fields_of` reads them from one section.
fn collect(programs: &[&Node], fields_of: fn(&Node) -> KnownFields) -> KnownFields {
    let sections = programs.iter().flat_map(|program| row_sections(program));
    sections.map(fields_of).fold(KnownFields::named(&[]), KnownFields::or)
}

/// The sections `view` and `set` in all cases of a program.
fn row_sections(program: &Node) -> Vec<&Node> {
    match &program.value {
        Yaml::List(cases) => cases.iter().flat_map(row_sections).collect(),
        Yaml::Map(entries) => entries
            .iter()
            .flat_map(|(key, value)| match key.text.as_str() {
                "cases" => row_sections(value),
                "view" | "set" => vec![value],
                _ => Vec::new(),
            })
            .collect(),
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => Vec::new(),
    }
}
