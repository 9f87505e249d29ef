//! Tests of the templates, and of the folders that `new` accepts.

use super::{NewError, create, name_of, templates};
use crate::cli::{NewArguments, Template};
use crate::test_suite;
use clap::ValueEnum as _;
use cloudlysis_core::manifest::json_schema;
use cloudlysis_core::program::payload::PayloadSchema;
use cloudlysis_core::source::yaml;
use cloudlysis_process::application;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

fn arguments(dir: &Path, template: Template) -> NewArguments {
    NewArguments { dir: dir.to_owned(), template, name: None }
}

/// The paths of all files in a folder, relative to `root`.
fn files_in(folder: &Path, root: &Path, out: &mut BTreeSet<String>) {
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files_in(&path, root, out);
        } else {
            let file = path.strip_prefix(root).expect("in the folder");
            out.insert(file.to_str().expect("a path that is text").to_owned());
        }
    }
}

/// Asserts that a schema accepts all manifests in a folder. Returns their number.
fn check_manifests(root: &Path, schema: &PayloadSchema) -> usize {
    let mut files = BTreeSet::new();
    files_in(root, root, &mut files);
    files.retain(|file| file.ends_with(".yaml") && !file.starts_with("schemas/"));
    for file in &files {
        let text = fs::read_to_string(root.join(file)).expect("a manifest");
        let manifest = yaml::parse(file, &text).expect("YAML").to_json();
        assert_eq!(schema.errors(&manifest), [], "{}/{file}", root.display());
    }
    files.len()
}

#[test]
fn each_template_is_a_valid_application_with_tests_that_pass() {
    let root = tempfile::tempdir().expect("a directory");
    for template in Template::value_variants() {
        let dir = root.path().join(format!("My {template:?}"));
        let name = create(&arguments(&dir, *template)).expect("created");
        let (app, warnings) = application::check(&dir, &Default::default()).expect("valid");
        assert!(warnings.is_empty(), "{template:?}: {warnings}");
        assert_eq!(
            (app.name.as_str(), &app.name),
            (format!("my-{template:?}").to_lowercase().as_str(), &name)
        );
        let readme = fs::read_to_string(dir.join("README.md")).expect("a file");
        assert!(readme.starts_with(&format!("# {name}\n")), "{readme}");
        let schema = fs::read_to_string(dir.join(super::SCHEMA)).expect("a file");
        let schema: Value = serde_json::from_str(&schema).expect("JSON");
        let schema = PayloadSchema::compile(schema, &BTreeMap::new()).expect("a schema");
        assert!(check_manifests(&dir, &schema) > 3);
        let results = test_suite::load_tests(&dir, &Default::default()).expect("valid tests").run("");
        let failed: Vec<_> = results.iter().filter(|result| result.failure.is_some()).collect();
        assert!(!results.is_empty() && failed.is_empty(), "{template:?}: {failed:?}");
    }
}

#[test]
fn the_manifests_of_all_examples_are_valid_for_the_schema() {
    let schema = PayloadSchema::compile(json_schema::schema(), &BTreeMap::new()).expect("a schema");
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples");
    for example in ["bank", "booking", "checkout", "native", "recipes/approval", "shop"] {
        assert!(check_manifests(&examples.join(example), &schema) > 3, "{example}");
    }
}

#[test]
fn the_program_contains_all_files_of_the_templates() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("templates");
    let own = Template::value_variants().iter().map(|template| templates::of(*template));
    for (name, files) in own.chain([("workspace", templates::WORKSPACE)]) {
        let mut expected = BTreeSet::new();
        files_in(&root.join(name), &root.join(name), &mut expected);
        let included: BTreeSet<String> = files.iter().map(|(file, _)| (*file).to_owned()).collect();
        assert_eq!(included, expected, "{name}");
    }
}

#[test]
fn a_folder_with_files_is_not_changed() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("notes.txt");
    fs::write(&file, "mine").expect("written");
    let refused = create(&arguments(dir.path(), Template::Shop));
    assert!(matches!(&refused, Err(NewError::NotEmpty(path)) if path == dir.path()), "{refused:?}");
    assert!(matches!(create(&arguments(&file, Template::Shop)), Err(NewError::File(_))));
    let mut files = BTreeSet::new();
    files_in(dir.path(), dir.path(), &mut files);
    assert_eq!(
        (files, fs::read_to_string(&file).expect("a file")),
        (["notes.txt".to_owned()].into(), "mine".into())
    );
}

#[test]
fn the_name_of_a_folder_becomes_a_valid_name() {
    let long = "a".repeat(200);
    for (folder, name) in [
        ("/srv/My Shop (2)", "my-shop-2"),
        ("/srv/shop.example.com", "shop-example-com"),
        ("/srv/2026", "app-2026"),
        ("/srv/店", "app"),
        ("/", "app"),
        (long.as_str(), &long[..64]),
    ] {
        assert_eq!(name_of(Path::new(folder)).expect("a name").as_str(), name, "{folder}");
    }
}

#[test]
fn a_name_that_yaml_reads_as_another_value_is_quoted() {
    let dir = tempfile::tempdir().expect("a directory");
    create(&arguments(&dir.path().join("Null"), Template::Minimal)).expect("created");
    let (app, _) = application::check(&dir.path().join("Null"), &Default::default()).expect("valid");
    assert_eq!(app.name.as_str(), "null");
}
