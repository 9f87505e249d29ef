//! The packages of the repository, from their `Cargo.toml`.

use crate::tree::{self, File};

pub(crate) struct Package {
    pub(crate) name: &'static str,
    /// With a slash at its end.
    pub(crate) folder: &'static str,
    manifest: &'static str,
}

pub(crate) fn all() -> Vec<Package> {
    tree::files().iter().filter_map(Package::read).collect()
}

/// The members of the main workspace. Only they can inherit its edition.
pub(crate) fn members() -> Vec<Package> {
    all().into_iter().filter(|package| package.manifest.contains("edition.workspace = true")).collect()
}

impl Package {
    fn read(file: &'static File) -> Option<Self> {
        let folder = file.path.strip_suffix("Cargo.toml")?;
        let name = section(&file.text, "[package]").find_map(|line| line.strip_prefix("name = "))?;
        Some(Self { name: name.trim_matches('"'), folder, manifest: &file.text })
    }

    /// The names in the table `dependencies`, `dev-dependencies` or `build-dependencies`, for any target.
    pub(crate) fn dependencies(&self, table: &str) -> Vec<&'static str> {
        let mut names = Vec::new();
        for header in self.manifest.lines().filter(|line| line.starts_with('[')) {
            let parts: Vec<&str> = header.trim_matches(['[', ']']).split('.').collect();
            match parts[..] {
                [kind] | ["target", .., kind] if kind == table => {
                    names.extend(section(self.manifest, header).filter_map(key));
                }
                [kind, name] | ["target", .., kind, name] if kind == table => names.push(name),
                _ => {}
            }
        }
        names
    }

    /// Whether the table `[lib]` has this line.
    pub(crate) fn library_has(&self, setting: &str) -> bool {
        section(self.manifest, "[lib]").any(|line| line == setting)
    }

    /// The names of its test programs that Cargo builds only on request.
    pub(crate) fn tests_on_request(&self) -> Vec<&'static str> {
        let tables = self.manifest.split("\n\n").filter(|table| table.contains("[[test]]"));
        let on_request = tables.filter(|table| table.contains("\ntest = false"));
        on_request.filter_map(|table| table.split_once("name = \"")?.1.split('"').next()).collect()
    }

    /// Its Rust files, without those of the packages inside its folder.
    pub(crate) fn sources(&self) -> Vec<&'static File> {
        let mut inner = all();
        inner.retain(|other| other.folder != self.folder && other.folder.starts_with(self.folder));

        tree::sources()
            .filter(|file| file.path.starts_with(self.folder))
            .filter(|file| !inner.iter().any(|other| file.path.starts_with(other.folder)))
            .collect()
    }
}

/// The name by which code refers to a package.
pub(crate) fn library_name(package: &str) -> String {
    match package {
        "cloudlysis" => "cloudlysis_nodes".to_owned(),
        "rustls-webpki" => "webpki".to_owned(),
        _ => package.replace('-', "_"),
    }
}

/// The modules that lead to a file, from its path inside `src`.
pub(crate) fn module_path(path: &str) -> Vec<&str> {
    path.trim_end_matches(".rs").split('/').filter(|part| *part != "mod").collect()
}

fn section(manifest: &'static str, header: &'static str) -> impl Iterator<Item = &'static str> {
    manifest.lines().skip_while(move |line| *line != header).skip(1).take_while(|line| !line.starts_with('['))
}

fn key(line: &str) -> Option<&str> {
    line.split(['.', ' ', '=']).next().filter(|name| name.starts_with(char::is_alphabetic))
}
