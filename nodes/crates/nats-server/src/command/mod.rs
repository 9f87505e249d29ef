//! A command that replaces `nats-server`: flags, configuration files, log output and signals.
//!
//! ```text
//!  flags ──┐
//!          ├──► Settings ──► Options ──► the broker
//!  file  ──┘        └──────► log file, pid file, ports file, monitor, signals
//! ```
//!
//! The test suites of NATS clients start a server with these flags, wait for its log lines and read its files. So all
//! of them are identical to those of the original server. Unsupported features are refused by name.

pub mod config;
pub mod files;
pub mod flags;
pub mod logging;
pub mod monitor;
mod reload;
mod run;
pub mod settings;
pub mod signals;
mod system;
mod usage;

use cloudlysis_machine::wire::id::hex;
use flags::{FlagError, Flags, Task};
use sha2::{Digest, Sha256};
use std::path::Path;
use std::process::ExitCode;

/// Runs the command with the arguments of this process.
pub fn main() -> ExitCode {
    let mut arguments = std::env::args();
    let path = arguments.next().unwrap_or_default();
    let program = Path::new(&path).file_name().and_then(|name| name.to_str()).unwrap_or("nats-server");
    let arguments: Vec<String> = arguments.collect();
    let result = match flags::parse(&arguments) {
        Ok(Task::Help) => {
            usage::show();
            Ok(())
        }
        Ok(Task::Version) => {
            usage::show_version();
            Ok(())
        }
        Ok(Task::Signal(command)) => signals::send(&command),
        Ok(Task::Check(flags)) => check(&flags, program),
        Ok(Task::Serve(flags)) => serve(&flags, program),
        Err(FlagError::Usage(text)) => {
            print_error(&text);
            usage::show();
            // As in the original server.
            Ok(())
        }
        Err(FlagError::Refused(text)) => Err(text),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(text) => {
            print_error(&format!("{program}: {text}"));
            ExitCode::FAILURE
        }
    }
}

/// Checks the configuration file, for `-t`. The result goes to standard error, also if the file is valid.
fn check(flags: &Flags, program: &str) -> Result<(), String> {
    let path =
        flags.config().ok_or("must specify [-c, --config] option to check configuration file syntax")?;
    for warning in flags.settings()?.warnings {
        print_error(&format!("{program}: {warning}"));
    }
    print_error(&format!("{program}: configuration file {} is valid ({})", path.display(), digest(path)));
    Ok(())
}

fn serve(flags: &Flags, program: &str) -> Result<(), String> {
    let settings = flags.settings()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    runtime.block_on(run::run(flags, settings, program))
}

/// The digest of a configuration file, for log output.
fn digest(path: &Path) -> String {
    let contents = std::fs::read(path).unwrap_or_default();
    format!("sha256:{}", hex(&Sha256::digest(contents)))
}

#[expect(clippy::print_stderr, reason = "output of the command line, not a log")]
fn print_error(text: &str) {
    eprintln!("{text}");
}
