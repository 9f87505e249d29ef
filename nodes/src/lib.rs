//! The program `cloudlysis`: its command line, and [`run`] for applications with native programs.
//!
//! | module | contents |
//! |---|---|
//! | [`cli`] | the verbs and their options |
//! | [`verbs`] | what each verb does |
//! | `test_suite`, `test_report` | loads the tests of an application; prints their results |
//!
//! The nodes themselves are in the crates of the folder `crates`; `docs/internals/architecture.md` has their graph. They make no
//! business decisions: a node collects inputs in a channel, runs a turn of its machine, and performs the released outputs.

pub mod cli;
mod test_report;
mod test_suite;
pub mod verbs;

use cloudlysis_allocator as _;
use cloudlysis_core::STACK_BYTES;
use cloudlysis_core::program::Natives;
use std::process::ExitCode;
use std::{panic, thread};

/// Runs the command line, with native programs that manifests can refer to. An application with its own programs calls
/// this in its `main`.
pub fn run(natives: Natives) -> ExitCode {
    cloudlysis_process::application::install(natives);
    cloudlysis_io_nats::install_tls_provider();

    // The system sets the stack size of the main thread, and it can be too small for the deepest expression.
    match thread::Builder::new().name("main".into()).stack_size(STACK_BYTES).spawn(run_verb) {
        Ok(thread) => thread.join().unwrap_or_else(|panic| panic::resume_unwind(panic)),
        Err(_) => ExitCode::FAILURE,
    }
}

fn run_verb() -> ExitCode {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().thread_stack_size(STACK_BYTES).enable_all().build();
    match runtime {
        Ok(runtime) => runtime.block_on(verbs::run(cli::reference::parse())),
        Err(_) => ExitCode::FAILURE,
    }
}
