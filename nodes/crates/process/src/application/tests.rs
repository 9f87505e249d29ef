//! Tests for folders of applications: which files are read, and which diagnostics are reported.

use super::{App, ApplicationError, check, load, read_manifests};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use tempfile::TempDir;

const SAGA: &str = "saga: s\nstarts_on: []\non_event: {}\n";

/// A valid application with one saga.
fn application() -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("app.yaml"), "app: a\n").expect("written");
    fs::create_dir(dir.path().join("sagas")).expect("created");
    fs::write(dir.path().join("sagas/s.yaml"), SAGA).expect("written");
    dir
}

/// All diagnostics of a folder, as JSON and as text.
fn diagnostics(folder: &Path) -> (Vec<serde_json::Value>, String) {
    match load(folder, &Default::default()) {
        Ok(_) => (Vec::new(), String::new()),
        Err(ApplicationError::Diagnostics(diagnostics)) => {
            (diagnostics.to_json().as_array().expect("a list").clone(), diagnostics.to_string())
        }
        Err(
            other @ (ApplicationError::Io { .. }
            | ApplicationError::TooLarge { .. }
            | ApplicationError::TooMany(_)),
        ) => panic!("{other}"),
    }
}

/// Asserts that an application has exactly this diagnostic after a change of its folder.
fn assert_diagnostic(file: &str, message: &str, change: impl FnOnce(&Path)) {
    let dir = application();
    change(dir.path());
    let (json, text) = diagnostics(dir.path());
    let reported: Vec<_> =
        json.iter().map(|diagnostic| (diagnostic["file"].as_str(), diagnostic["message"].as_str())).collect();
    assert_eq!(reported, [(Some(file), Some(message))]);
    assert!(text.contains(message) && text.contains("1 fault found"), "{text}");
}

#[test]
fn the_folder_webhooks_is_read_only_if_it_has_a_manifest() {
    let dir = application();
    fs::create_dir_all(dir.path().join("webhooks/src")).expect("created");
    fs::write(dir.path().join("webhooks/package.json"), r#"{"name": "webhooks"}"#).expect("written");
    assert_eq!(diagnostics(dir.path()).1, "");

    fs::write(dir.path().join("webhooks/bank.yaml"), "webhook: bank\ncases: []").expect("written");
    assert!(diagnostics(dir.path()).1.contains("`verify` is missing"));
}

#[test]
fn other_files_and_folders_are_ignored() {
    let dir = application();
    for folder in [
        "services",
        "sim",
        "tests",
        "schemas",
        "policies",
        "sagas/.git",
        "sagas/empty",
        "scheduler",
        ".github",
    ] {
        fs::create_dir(dir.path().join(folder)).expect("created");
    }
    for file in [
        "README.md",
        "sagas/README.md",
        "sagas/.gitkeep",
        "sagas/.s.YAML",
        "scheduler/main.rs",
        "services/app.yaml",
        "docker-compose.yml",
        "saga",
    ] {
        fs::write(dir.path().join(file), "a: [").expect("written");
    }
    symlink("me@host.4711", dir.path().join("sagas/.#s.yaml")).expect("linked");
    assert_eq!(diagnostics(dir.path()), (Vec::new(), String::new()));
}

#[test]
fn manifests_in_json_are_read_as_their_yaml_and_other_files_get_a_warning() {
    let shop = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../examples/shop"));
    let dir = tempfile::tempdir().expect("a directory");
    for file in read_manifests(shop).expect("manifests") {
        let mut value = cloudlysis_core::source::yaml::parse(&file.path, &file.text).expect("YAML").to_json();
        if !file.path.starts_with("schemas/") {
            value["$schema"] = "../cloudlysis.schema.json".into();
        }

        let text =
            serde_json::to_string_pretty(&value).expect("JSON").replace("  ", "\t").replace('\n', "\r\n");
        let path = dir.path().join(file.path.replace(".yaml", ".json"));
        fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        fs::write(path, format!("\u{feff}{text}")).expect("written");
    }
    fs::write(dir.path().join("sagas/.hidden.yaml"), "a: [").expect("written");
    fs::write(dir.path().join("sagas/checkout.yaml.txt"), "").expect("written");

    let (in_yaml, _) = check(shop, &Default::default()).expect("valid");
    let (in_json, warnings) =
        check(dir.path(), &Default::default()).unwrap_or_else(|error| panic!("{error}"));
    let hashes = |app: &App| {
        let sagas = app.sagas.values().map(|saga| saga.hash.clone());
        Vec::from_iter(sagas.chain(app.projections.values().map(|view| view.hash.clone())))
    };
    assert_eq!(hashes(&in_json), hashes(&in_yaml));
    assert_eq!(warnings.len(), 1, "{warnings}");
    assert_eq!(warnings.to_json()[0]["file"], "sagas/checkout.yaml.txt");

    for text in ["{", "{\n  // remark\n  \"saga\": \"x\"\n}"] {
        fs::write(dir.path().join("sagas/x.json"), text).expect("written");
        let error = &diagnostics(dir.path()).0[0];
        assert_eq!(error["file"], "sagas/x.json");
        assert!(error.to_string().contains("not valid JSON"), "{error}");
    }
}

#[test]
fn a_folder_with_a_mistyped_name_is_reported() {
    for (name, suggestion) in [
        ("saga", "sagas"),
        ("Sagas", "sagas"),
        ("effect", "effects"),
        ("aggregate", "aggregates"),
        ("projection", "projections"),
        ("shedules", "schedules"),
    ] {
        let message = format!("the folder `{name}` is not read");
        let dir = application();
        fs::create_dir(dir.path().join(name)).expect("created");
        fs::write(dir.path().join(name).join("t.yml"), SAGA).expect("written");
        let (json, _) = diagnostics(dir.path());
        assert_eq!((json.len(), json[0]["message"].as_str()), (1, Some(message.as_str())));
        assert_eq!(json[0]["help"].as_str(), Some(format!("did you mean `{suggestion}`?").as_str()));
    }
}

#[test]
fn a_manifest_next_to_app_yaml_is_reported() {
    assert_diagnostic(
        "checkout.yaml",
        "`checkout.yaml` is not read: it is not in the folder `sagas`",
        |folder| {
            fs::write(folder.join("checkout.yaml"), format!("# A comment.\n{SAGA}")).expect("written");
            fs::write(folder.join("compose.yaml"), "services: {}").expect("written");
        },
    );
}

#[test]
fn a_manifest_in_the_wrong_place_is_reported() {
    for name in ["checkout.YAML", "checkout.Yml", "checkout.YML"] {
        let file = format!("sagas/{name}");
        assert_diagnostic(
            &file,
            &format!("`{file}` is not read: the name of a manifest must end with `.yaml` or `.yml`"),
            |folder| {
                fs::write(folder.join(&file), SAGA).expect("written");
            },
        );
    }
    assert_diagnostic(
        "sagas/sub",
        "`sagas/sub` is not read: folders in `sagas` are not supported",
        |folder| {
            fs::create_dir(folder.join("sagas/sub")).expect("created");
            fs::write(folder.join("sagas/sub/t.yaml"), SAGA).expect("written");
        },
    );
    assert_diagnostic("sagas/d.yaml", "`sagas/d.yaml` is a folder, but must be a file", |folder| {
        fs::create_dir(folder.join("sagas/d.yaml")).expect("created");
    });
    assert_diagnostic("sagas/d.yaml", "`sagas/d.yaml` is a broken link", |folder| {
        symlink("away", folder.join("sagas/d.yaml")).expect("linked");
    });
    assert_diagnostic("effects", "`effects` is a file, but must be a folder with manifests", |folder| {
        fs::write(folder.join("effects"), "effect: e\n").expect("written");
    });
    assert_diagnostic("effects", "`effects` is a broken link", |folder| {
        symlink("away", folder.join("effects")).expect("linked");
    });
    assert_diagnostic("app.yml", "`app.yml` is not read: the file must be named `app.yaml`", |folder| {
        fs::rename(folder.join("app.yaml"), folder.join("app.yml")).expect("renamed");
    });
    assert_diagnostic("App.yaml", "`App.yaml` is not read: the file must be named `app.yaml`", |folder| {
        fs::copy(folder.join("app.yaml"), folder.join("App.yaml")).expect("copied");
    });
    assert_diagnostic("app.yaml", "`app.yaml` is a broken link", |folder| {
        fs::remove_file(folder.join("app.yaml")).expect("removed");
        symlink("away", folder.join("app.yaml")).expect("linked");
    });
}

#[test]
fn a_link_to_a_manifest_is_read() {
    let dir = application();
    let elsewhere = tempfile::tempdir().expect("a directory");
    fs::write(elsewhere.path().join("t.yaml"), SAGA.replace("saga: s", "saga: t")).expect("written");
    symlink(elsewhere.path().join("t.yaml"), dir.path().join("sagas/t.yaml")).expect("linked");
    let app = load(dir.path(), &Default::default()).expect("a valid application");
    assert_eq!(app.sagas.len(), 2);
}

#[test]
fn a_file_that_is_not_utf_8_is_reported_with_its_position() {
    let dir = application();
    fs::write(dir.path().join("sagas/s.yaml"), b"saga: s\n# caf\xe9\n").expect("written");
    let (json, text) = diagnostics(dir.path());
    assert_eq!(json.len(), 1, "{json:?}");
    assert_eq!(json[0]["file"], "sagas/s.yaml");
    assert_eq!(json[0]["message"], "the file is not valid UTF-8: the byte at offset 13 is invalid");
    assert_eq!((&json[0]["line"], &json[0]["column"]), (&2.into(), &6.into()));
    assert!(text.contains("sagas/s.yaml:2:6"), "{text}");
}

/// The diagnostics of a saga's manifest, as JSON and as text.
fn diagnostics_of_manifest(manifest: &str) -> (Vec<serde_json::Value>, String) {
    let dir = application();
    fs::write(dir.path().join("sagas/s.yaml"), manifest).expect("written");
    diagnostics(dir.path())
}

#[test]
fn only_the_part_of_a_long_line_around_its_diagnostic_is_printed() {
    let long = "é".repeat(100_000);
    for (manifest, line, column) in [
        (format!("saga: s\nstarts_on: []\non_event: {{}}\nx: \"{long}\"\n"), 4, 1),
        (format!("# {long}\nsaga: s\nstarts_on: []\non_event: {{}}\n# {long}\nx: 1\n# {long}\n"), 6, 1),
        (format!("{{ saga: s, starts_on: [], y_: \"{long}\", on_event: {{}}, }}\n"), 1, 27),
        (format!("saga: s\nstarts_on: []\non_event: {{}}\n{long}: 1\n"), 4, 1),
        (format!("saga: {long}\nstarts_on: []\non_event: {{}}\n"), 1, 7),
        (format!("{{ saga: s, starts_on: [], on_event: {{ a: \"{long}\" }}, x: 1 }}\n"), 1, 39),
        (format!("saga: s\nstarts_on: [\"{long}\", b]\non_event: {{}}\n"), 2, 13),
        ("a: 1\n".repeat(300_000), 1, 1),
        (format!("{}]\n", "#\n".repeat(200_000)), 200_001, 1),
    ] {
        let (json, text) = diagnostics_of_manifest(&manifest);
        let is_reported =
            json.iter().any(|diagnostic| diagnostic["line"] == line && diagnostic["column"] == column);
        assert!(is_reported, "{line}:{column} is not among {} diagnostics", json.len());
        assert!(
            text.contains(&format!("sagas/s.yaml:{line}:{column}")),
            "{} bytes: {:.2000}",
            text.len(),
            text
        );
        assert!(text.len() < 6_000, "{} bytes", text.len());
        assert!(serde_json::Value::from(json).to_string().len() < 6_000);
    }
    let manifest = format!("{{ saga: s, starts_on: [], on_event: {{}}, z: [ \"{long}\" ], nonsense: 1 }}\n");
    let (json, text) = diagnostics_of_manifest(&manifest);
    let column = manifest
        .find("nonsense")
        .map(|at| manifest[..at].chars().count() + 1)
        .expect("the manifest contains it");
    assert!(json.iter().any(|diagnostic| diagnostic["column"] == column), "{json:?}");
    assert!(text.contains(&format!("sagas/s.yaml:1:{column}")) && text.contains("nonsense: 1"), "{text}");
}

#[test]
fn a_diagnostic_with_many_lines_is_printed_in_part() {
    let manifest = format!("saga: s\nstarts_on: []\non_event: [\n{}]\n", "  a,\n".repeat(10_000));
    let (_, text) = diagnostics_of_manifest(&manifest);
    assert!(text.len() < 6_000 && text.contains("sagas/s.yaml:3:11"), "{} bytes: {:.2000}", text.len(), text);
}
