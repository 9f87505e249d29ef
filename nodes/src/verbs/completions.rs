//! `cloudlysis completions` and `cloudlysis man`: the help in the formats of shells and of `man`.

use super::VerbError;
use crate::cli::{Cli, CompletionsArguments, Shell};
use clap::CommandFactory;
use clap_complete::{generate, shells};
use std::io::{self, Write};

/// The name of the program, to which the script belongs.
const PROGRAM: &str = "cloudlysis";

pub(super) fn run(arguments: &CompletionsArguments) -> Result<(), VerbError> {
    let result = io::stdout().write_all(&script(arguments.shell));
    result.map_err(|source| VerbError::System { what: "standard output", source })
}

pub(super) fn man_pages(folder: &std::path::Path) -> Result<(), VerbError> {
    let written = std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(crate::cli::reference::command(), folder));
    written.map_err(|source| VerbError::Report { file: folder.to_owned(), source })
}

fn script(shell: Shell) -> Vec<u8> {
    let mut command = Cli::command();
    let mut script = Vec::new();
    match shell {
        Shell::Bash => generate(shells::Bash, &mut command, PROGRAM, &mut script),
        Shell::Zsh => generate(shells::Zsh, &mut command, PROGRAM, &mut script),
        Shell::Fish => generate(shells::Fish, &mut command, PROGRAM, &mut script),
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_script_completes_commands_and_options() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = String::from_utf8(script(shell)).expect("text");
            for word in ["completions", "accept-gap", "if-version"] {
                assert!(script.contains(word), "{shell:?}: {word}");
            }
        }
    }
}
