//! The top-level modules of a crate do not import each other in a cycle, nor do the parts of the [`LARGE_MODULES`]. Test code may
//! import anything.

use crate::assert_none;
use crate::packages::{self, module_path};
use crate::tokens::{item_length, production_tokens, tokens};
use std::collections::{BTreeMap, BTreeSet};

/// The `src` folder of a crate, and one of its top-level modules.
const LARGE_MODULES: [(&str, &str); 2] =
    [("core/crates/runner/src/", "saga"), ("core/crates/runner/src/", "runner")];

pub(crate) type Graph<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// All that one or more arrows lead to.
pub(crate) fn reachable<'a>(graph: &Graph<'a>, start: &'a str) -> BTreeSet<&'a str> {
    let mut seen = BTreeSet::new();
    let mut pending = vec![start];
    while let Some(from) = pending.pop() {
        for &to in graph.get(from).into_iter().flatten() {
            if seen.insert(to) {
                pending.push(to);
            }
        }
    }
    seen
}

/// The first word of a path, or of each path in a group such as `{a::B, c}`.
fn first_words<'a>(path: &[&'a str]) -> Vec<&'a str> {
    let ["{", group @ ..] = path else {
        return path.first().copied().into_iter().collect();
    };

    let mut words = Vec::new();
    let mut rest = group;
    while rest.first().is_some_and(|token| *token != "}") {
        words.push(rest[0]);
        rest = &rest[item_length(rest).max(1)..];
    }
    words
}

/// The names in the module `root` that some code refers to. `depth` is the number of `super`s that lead there.
fn names_in_root<'a>(code: &[&'a str], root: &'a str, depth: usize) -> Vec<&'a str> {
    let up_to_root = ["super", "::"].repeat(depth);
    let mut names = Vec::new();
    let mut rest = code;
    while !rest.is_empty() {
        let mut length = 1;
        if let ["mod", _, "{", ..] = rest {
            length = item_length(rest);
            names.extend(names_in_root(&rest[3..length], root, depth + 1));
        } else if let Some(path) = rest.strip_prefix(&[root, "::"]).or(rest.strip_prefix(&up_to_root[..])) {
            names.extend(first_words(path));
        }
        rest = &rest[length..];
    }
    names
}

/// For each name that the root of a crate imports, such as `B` in `pub use a::B`, the module that it comes from.
fn origins(root: &str) -> BTreeMap<&str, &str> {
    let code = production_tokens(&tokens(root));
    let mut origins = BTreeMap::new();
    for import in code.split(|token| *token == "use").skip(1) {
        let import = &import[..item_length(import)];
        let import = import.strip_prefix(&["crate", "::"]).unwrap_or(import);
        for pair in import.windows(2).filter(|pair| matches!(pair[1], "," | "}" | ";")) {
            origins.insert(pair[0], import[0]);
        }
    }
    origins
}

/// The groups of modules in `root` that import each other. Each file is its path inside the folder of `root`, and its text.
fn cycles<'a>(root: &'a str, files: &[(&'a str, &'a str)]) -> BTreeSet<Vec<&'a str>> {
    let root_file = files.iter().find(|(path, _)| ["lib.rs", "mod.rs"].contains(path));
    let origins = root_file.map(|(_, text)| origins(text)).unwrap_or_default();

    let mut graph = Graph::new();
    for (path, text) in files.iter().filter(|(path, _)| *path != "mod.rs") {
        let modules = module_path(path);
        let names = names_in_root(&production_tokens(&tokens(text)), root, modules.len());
        let imported = names.into_iter().map(|name| origins.get(name).copied().unwrap_or(name));
        graph.entry(modules[0]).or_default().extend(imported.filter(|name| *name != modules[0]));
    }

    let mut cycles = BTreeSet::new();
    for module in graph.keys() {
        let mut cycle = Vec::from_iter(reachable(&graph, module));
        cycle.retain(|other| reachable(&graph, other).contains(module));
        if !cycle.is_empty() {
            cycles.insert(cycle);
        }
    }
    cycles
}

#[test]
fn no_crate_has_an_import_cycle() {
    let mut problems = Vec::new();
    for package in packages::all() {
        let src = format!("{}src/", package.folder);
        let modules = LARGE_MODULES.iter().filter(|(folder, _)| *folder == src);
        let mut roots = vec![("crate", src.clone())];
        roots.extend(modules.map(|(_, module)| (*module, format!("{src}{module}/"))));

        for (root, folder) in roots {
            let production = package.sources().into_iter().filter(|file| !file.is_test());
            let files: Vec<_> = production
                .filter_map(|file| Some((file.path.strip_prefix(&folder)?, file.text.as_str())))
                .collect();
            assert!(root == "crate" || !files.is_empty(), "{folder} has moved");

            for cycle in cycles(root, &files) {
                problems.push(format!("{folder}: these modules import each other: {}", cycle.join(", ")));
            }
        }
    }
    assert_none(&problems);
}

#[test]
fn a_planted_cycle_in_a_module_is_found() {
    let files = [
        ("mod.rs", "pub use b::B; struct Shared;"),
        ("a.rs", "use crate::saga::{B, Shared};"),
        ("b/inner.rs", "use crate::saga; fn f() { saga::c::g() }"),
        ("c.rs", "use super::a;"),
        ("d.rs", "use super::{a, Shared};"),
    ];
    assert_eq!(cycles("saga", &files), BTreeSet::from([vec!["a", "b", "c"]]));
}

#[test]
fn a_planted_cycle_is_found() {
    let files = [
        ("a.rs", "use crate::{d::{X, Y}, B};"),
        ("lib.rs", "pub use b::{A, B};"),
        ("b/inner.rs", "fn f() { super::super::c::g() }"),
        ("c/mod.rs", "mod inline { use super::super::a; }"),
        ("d.rs", "// crate::a\n mod inline { use super::a; } #[cfg(test)] mod tests { use crate::a; }"),
    ];
    assert_eq!(cycles("crate", &files), BTreeSet::from([vec!["a", "b", "c"]]));
    assert_eq!(cycles("crate", &files[1..]), BTreeSet::new());
}
