//! The manifests of an application, with their expressions and cron patterns. An application is loaded, or refused with
//! at least one error. Each diagnostic points into its file, and the order of the files does not matter.
//!
//! An input consists of files. Each begins with a line `=== PATH`. The text before the first such line is `app.yaml`.

use cloudlysis_core::manifest::{App, Diagnostic, SourceFile};
use cloudlysis_core::source::{shorthand, yaml};
use std::collections::BTreeMap;

pub fn run(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };
    let mut files = files_in(text);

    let diagnostics = load(&files);
    for diagnostic in &diagnostics {
        check_position(diagnostic, &files);
    }

    files.iter().for_each(check_long_form);

    files.reverse();
    assert_eq!(load(&files), diagnostics);
}

fn files_in(text: &str) -> Vec<SourceFile> {
    let mut sections = text.split("\n=== ");
    let mut by_path = BTreeMap::from([("app.yaml", sections.next().unwrap_or_default())]);
    by_path.extend(sections.filter_map(|section| section.split_once('\n')));

    let file = |(path, text): (&str, &str)| SourceFile { path: path.to_owned(), text: text.to_owned() };
    by_path.into_iter().map(file).collect()
}

/// The warnings of the application, or its errors.
fn load(files: &[SourceFile]) -> Vec<Diagnostic> {
    match App::load(files, &BTreeMap::new()) {
        Ok(app) => {
            assert!(app.warnings.iter().all(|diagnostic| diagnostic.is_warning), "{:?}", app.warnings);
            app.warnings
        }
        Err(errors) => {
            assert!(errors.iter().any(|diagnostic| !diagnostic.is_warning), "{errors:?}");
            errors
        }
    }
}

/// The long form of a file has no shorthands left.
fn check_long_form(file: &SourceFile) {
    let Ok(mut root) = yaml::parse(&file.path, &file.text) else { return };
    if !shorthand::expand(&file.path, &mut root).errors.is_empty() {
        return;
    }

    let long = root.to_json();
    shorthand::expand(&file.path, &mut root);
    assert_eq!(root.to_json(), long);
}

fn check_position(diagnostic: &Diagnostic, files: &[SourceFile]) {
    let file = files.iter().find(|file| file.path == diagnostic.file);
    let file = file.unwrap_or_else(|| panic!("not about a file of the application: {diagnostic:?}"));
    let span = diagnostic.span;
    assert!(span.start <= span.end && span.end <= file.text.len(), "{diagnostic:?}");
}
