//! The dependencies of the crates, and their graph in the documentation.

use crate::packages::{self, Package, library_name};
use crate::{assert_none, cycles, tree};
use std::collections::BTreeSet;

const ARCHITECTURE: &str = "docs/internals/architecture.md";

/// What the crates in `core` may use beside each other: data formats, expressions, hashes and signatures. They have no
/// runtime, no clock and no source of random numbers.
const CORE_DEPENDENCIES: [&str; 16] = [
    "base64",
    "boon",
    "bytes",
    "ed25519-dalek",
    "granit-parser",
    "jiff",
    "regex",
    "regex-syntax",
    "serde",
    "serde_ignored",
    "serde_json",
    "sha2",
    "strsim",
    "thiserror",
    "unicode-normalization",
    "zstd",
];

#[test]
fn the_core_depends_on_nothing_else() {
    let mut core = packages::members();
    core.retain(|package| package.folder.starts_with("core/"));
    assert!(!core.is_empty());

    let mut problems = Vec::new();
    for package in &core {
        for name in package.dependencies("dependencies") {
            if !CORE_DEPENDENCIES.contains(&name) && !core.iter().any(|other| other.name == name) {
                problems.push(format!("{} may not depend on {name}", package.name));
            }
        }
    }
    assert_none(&problems);
}

#[test]
fn there_is_one_provider_of_cryptography() {
    let lock = tree::text_of("Cargo.lock");
    assert!(lock.contains("name = \"ring\""));
    assert!(!lock.contains("name = \"aws-lc-rs\""), "one rustls provider in the graph");
}

/// The first words of all paths and imports in the sources of a package.
fn path_roots(package: &Package) -> BTreeSet<&'static str> {
    let mut roots = BTreeSet::new();
    for file in package.sources() {
        for window in file.tokens().windows(3) {
            match *window {
                [_, "use", root] => roots.insert(root),
                [before, root, "::"] if before != "::" => roots.insert(root),
                _ => continue,
            };
        }
    }
    roots
}

#[test]
fn every_dependency_is_used() {
    let mut problems = Vec::new();
    for package in packages::all() {
        let used = path_roots(&package);
        for table in ["dependencies", "dev-dependencies", "build-dependencies"] {
            for name in package.dependencies(table) {
                if !used.contains(library_name(name).as_str()) {
                    problems.push(format!("{}Cargo.toml: {name} in [{table}] is not used", package.folder));
                }
            }
        }
    }
    assert_none(&problems);
}

fn short_name(package: &str) -> &str {
    package.strip_prefix("cloudlysis-").unwrap_or(package)
}

/// The dependencies between the members, without those that follow from others.
fn arrows() -> BTreeSet<String> {
    let members = packages::members();
    let mut graph = cycles::Graph::new();
    for package in &members {
        let mut names = package.dependencies("dependencies");
        names.retain(|name| members.iter().any(|member| member.name == *name));
        graph.insert(package.name, names.into_iter().collect());
    }

    let mut arrows = BTreeSet::new();
    for (from, direct) in &graph {
        let indirect: BTreeSet<&str> =
            direct.iter().flat_map(|name| cycles::reachable(&graph, name)).collect();
        for to in direct.difference(&indirect) {
            arrows.insert(format!("    {} --> {}", short_name(from), short_name(to)));
        }
    }
    arrows
}

#[test]
fn the_documented_graph_of_crates_is_true() {
    let lines = tree::text_of(ARCHITECTURE).lines();
    let chart = lines.skip_while(|line| *line != "```mermaid").take_while(|line| *line != "```");
    let documented: BTreeSet<String> = chart.filter(|line| line.contains("-->")).map(str::to_owned).collect();

    let arrows = arrows();
    let listed = Vec::from_iter(arrows.iter().cloned()).join("\n");
    assert!(documented == arrows, "the arrows in {ARCHITECTURE} must be:\n{listed}\n");
}

#[test]
fn the_documented_table_has_every_crate() {
    let page = tree::text_of(ARCHITECTURE);
    let mut problems = Vec::new();
    for package in packages::members() {
        let row = format!("| [`{}`](../../{}", short_name(package.name), package.folder);
        if !page.contains(&row) {
            problems.push(format!("{ARCHITECTURE} has no row that begins with {row}"));
        }
    }
    assert_none(&problems);
}
