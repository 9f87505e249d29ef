//! The invariants, marks and injected faults that the machines declare with `register!`.

use crate::assert_none;
use crate::packages::{self, library_name, module_path};
use crate::tokens::{item_length, production_tokens, test_names, tokens};
use crate::tree::{self, File};
use std::collections::BTreeSet;

struct Entry {
    file: &'static File,
    /// `invariants`, `marks` or `faults`.
    list: &'static str,
    constant: &'static str,
    id: &'static str,
}

fn is_registry(file: &File) -> bool {
    file.path.ends_with("/registry.rs") || file.path.starts_with("core/src/registry/")
}

fn entries() -> Vec<Entry> {
    let mut entries = Vec::new();
    for file in tree::sources().filter(|file| is_registry(file)) {
        let mut list = "";
        for window in file.tokens().windows(4) {
            match *window {
                [name, ":", "Invariant" | "Mark" | "InjectedFault", "{"] => list = name,
                [constant, "=", id, ","] if id.starts_with('"') => {
                    entries.push(Entry { file, list, constant, id: id.trim_matches('"') });
                }
                _ => {}
            }
        }
    }

    let lists: BTreeSet<&str> = entries.iter().map(|entry| entry.list).collect();
    assert_eq!(lists, BTreeSet::from(["faults", "invariants", "marks"]));
    entries
}

fn entries_of(list: &str) -> impl Iterator<Item = Entry> {
    entries().into_iter().filter(move |entry| entry.list == list)
}

/// All ids of invariants that a text mentions.
fn mentioned_ids(text: &str) -> impl Iterator<Item = &str> {
    let is_part_of_id = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '-';
    text.match_indices("INV-")
        .filter_map(move |(at, _)| text[at..].split(|c| !is_part_of_id(c)).next())
        .map(|id| id.trim_end_matches('-'))
        .filter(|id| id.ends_with(|c: char| c.is_ascii_digit()))
}

/// The list and the constant of each path such as `marks::NAME`.
fn paths(code: &[&'static str]) -> Vec<(&'static str, &'static str)> {
    code.windows(3).filter(|window| window[1] == "::").map(|window| (window[0], window[2])).collect()
}

#[test]
fn registries_are_where_these_tests_look() {
    for file in tree::sources().filter(|file| !is_registry(file)) {
        let registers = production_tokens(file.tokens()).windows(2).any(|pair| pair == ["register", "!"]);
        assert!(!registers || file.is_test(), "{} must be named registry.rs", file.path);
    }
}

#[test]
fn ids_and_constants_are_unique() {
    let mut seen = BTreeSet::new();
    let mut problems = Vec::new();
    for entry in entries() {
        for name in [entry.id, entry.constant] {
            if !seen.insert((entry.list, name)) {
                problems.push(format!("{}: {name} is twice among the {}", entry.file.path, entry.list));
            }
        }
    }
    assert_none(&problems);
}

#[test]
fn mentioned_invariants_exist() {
    let registered: BTreeSet<&str> = entries_of("invariants").map(|entry| entry.id).collect();
    let mut problems = Vec::new();
    for File { path, text, .. } in
        tree::files().iter().filter(|file| file.path.ends_with(".rs") || file.path.ends_with(".md"))
    {
        for id in mentioned_ids(text).filter(|id| !registered.contains(id)) {
            problems.push(format!("{path} mentions {id}, which is not registered"));
        }
    }
    assert_none(&problems);
}

#[test]
fn every_invariant_is_used() {
    let mut used = BTreeSet::new();
    for file in tree::sources().filter(|file| !is_registry(file)) {
        used.extend(mentioned_ids(&file.text));
        used.extend(file.tokens());
    }

    let unused =
        entries_of("invariants").filter(|entry| !used.contains(entry.id) && !used.contains(entry.constant));
    assert_none(&Vec::from_iter(unused.map(|entry| format!("{} is only registered", entry.id))));
}

#[test]
fn every_mark_and_injected_fault_has_a_site_in_production_code() {
    let is_production = |file: &&File| {
        !file.is_test()
            && !is_registry(file)
            && !file.path.starts_with("sim-tests/")
            && !file.path.contains("testkit")
    };
    let sites: BTreeSet<_> = tree::sources()
        .filter(is_production)
        .flat_map(|file| paths(&production_tokens(file.tokens())))
        .collect();

    let mut problems = Vec::new();
    for Entry { list, constant, .. } in entries_of("marks").chain(entries_of("faults")) {
        if !sites.contains(&(list, constant)) {
            problems.push(format!("no production code has {list}::{constant}"));
        }
    }
    assert_none(&problems);
}

/// The path by which other crates name the module of a file.
fn public_path(file: &File) -> String {
    let (folder, inside) = file.path.split_once("src/").expect("a source of a library");
    let package = packages::all().into_iter().find(|package| package.folder == folder).expect("a package");
    format!("{}::{}", library_name(package.name), module_path(inside).join("::"))
}

#[test]
fn every_list_is_collected() {
    let mut first_of_each_list = entries();
    first_of_each_list.dedup_by_key(|entry| (entry.file.path.as_str(), entry.list));

    let mut problems = Vec::new();
    for Entry { file, list, .. } in first_of_each_list {
        // `core` does not depend on the NATS server.
        let is_of_server = file.path.starts_with("core/crates/nats/");
        let collector = if is_of_server { "sim-tests/src/lib.rs" } else { "core/src/registry/mod.rs" };

        let module = public_path(file).replace("cloudlysis_core::registry", "super");
        let module = module.replace("cloudlysis_core::", "crate::");
        let wanted = format!("{module}::{list}::ALL");
        if !tokens(tree::text_of(collector)).concat().contains(&wanted) {
            problems.push(format!("{collector} lacks {wanted}"));
        }
    }
    assert_none(&problems);
}

#[test]
fn every_injected_fault_has_exactly_one_mutation_test() {
    let mut problems = Vec::new();
    let mut rows = Vec::new();
    for file in tree::sources() {
        let code = file.tokens();
        let Some(start) = code.windows(2).position(|pair| pair == ["const", "MUTATION_TESTS"]) else {
            continue;
        };
        rows.extend_from_slice(&code[start..start + item_length(&code[start..])]);

        if !code.windows(4).any(|call| call == ["test_mutations", "(", "MUTATION_TESTS", ")"]) {
            problems.push(format!("{} does not pass its table to test_mutations", file.path));
        }
    }

    for Entry { constant, .. } in entries_of("faults") {
        let count = rows.iter().filter(|token| **token == constant).count();
        if count != 1 {
            problems.push(format!("{constant} has {count} mutation tests"));
        }
    }

    // A function that always fails would notice every fault.
    let tests: BTreeSet<&str> = tree::sources().flat_map(|file| test_names(file.tokens())).collect();
    for row in rows.windows(3) {
        if let [function, ",", ")"] | [_, function, ")"] = row
            && function.starts_with(char::is_lowercase)
            && !tests.contains(function)
        {
            problems.push(format!("the mutation test {function} needs #[test], to run without its fault"));
        }
    }
    assert_none(&problems);
}
