//! The catalogue agrees with the alerts and the documentation.

use super::*;
use std::fs;
use std::path::Path;

#[test]
fn names_are_sorted_and_no_label_names_a_tenant() {
    assert!(CATALOGUE.is_sorted_by(|a, b| a.name < b.name));
    for Metric { name, labels, .. } in CATALOGUE {
        assert!(name.starts_with("cloudlysis_"), "{name}");
        assert!(!labels.iter().any(|label| label.contains("tenant")), "{name}");
    }
}

/// Finds the names of metrics in a text.
fn metric_names(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("cloudlysis_").map(|(at, _)| {
        let rest = &text[at..];
        let end = rest
            .find(|character: char| !character.is_ascii_lowercase() && character != '_')
            .unwrap_or(rest.len());
        &rest[..end]
    })
}

#[test]
fn alerts_use_only_existing_metrics() {
    let rules = include_str!("../../../../../../deploy/alerts.yaml");
    let unknown: Vec<&str> =
        metric_names(rules).filter(|name| !CATALOGUE.iter().any(|metric| metric.name == *name)).collect();
    assert_eq!(unknown, [""; 0]);
}

/// With `CLOUDLYSIS_WRITE_DOCS=1` this test writes the table.
#[test]
fn the_table_of_metrics_in_the_documentation_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/metrics.md");
    let text = fs::read_to_string(&path).expect("the documentation");
    let (before, _) = text.split_once("| metric |").expect("a table");
    let expected = format!("{before}{}", table());
    if std::env::var_os("CLOUDLYSIS_WRITE_DOCS").is_some() {
        fs::write(&path, expected).expect("written");
    } else {
        assert_eq!(
            text, expected,
            "docs/reference/metrics.md is outdated; run this test with CLOUDLYSIS_WRITE_DOCS=1 to update it"
        );
    }
}
