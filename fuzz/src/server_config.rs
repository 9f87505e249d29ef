//! The configuration file of the NATS server. A file is refused with at least one problem, or it gives settings. They are
//! the same if another file includes it.
//!
//! An input is the file, the file `other.conf` and the variable `VALUE`, separated by NUL bytes.

use cloudlysis_nats_server::command::config::{self, Environment};
use cloudlysis_nats_server::command::settings::Settings;
use std::path::Path;

pub fn run(data: &[u8]) {
    let [Ok(main), Ok(other), Ok(variable)] = crate::parts(data).map(str::from_utf8) else { return };
    let files = Files { main, other, variable };

    match config::read(Path::new("main.conf"), &files) {
        Err(problems) => assert!(!problems.to_string().is_empty()),
        Ok(settings) => {
            // This file can be refused: an included file cannot be in braces.
            if let Ok(included) = config::read(Path::new("outer.conf"), &files) {
                assert_eq!(Settings { config_file: settings.config_file.clone(), ..included }, settings);
            }
        }
    }
}

/// Keeps the parser away from the real files and variables.
struct Files<'f> {
    main: &'f str,
    other: &'f str,
    variable: &'f str,
}

impl Environment for Files<'_> {
    fn file(&self, path: &Path) -> Result<String, String> {
        match path.to_str() {
            Some("outer.conf") => Ok("include main.conf".to_owned()),
            Some("main.conf") => Ok(self.main.to_owned()),
            Some("other.conf") => Ok(self.other.to_owned()),
            _ => Err("no such file".to_owned()),
        }
    }

    fn variable(&self, name: &str) -> Option<String> {
        (name == "VALUE").then(|| self.variable.to_owned())
    }
}
