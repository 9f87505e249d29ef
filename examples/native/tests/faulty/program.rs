//! The example with a faulty program, for tests: one amount ends the process, and another one never returns.

use cloudlysis_core::program::{Gas, Inputs, Natives, Program, ProgramError};
use serde_json::{Value, json};
use std::process::ExitCode;

#[derive(Debug)]
struct Faulty;

impl Program for Faulty {
    fn run(&self, inputs: &Inputs<'_>, _: &mut Gas) -> Result<Value, ProgramError> {
        match inputs.iter().find_map(|(_, input)| input["payload"]["cents"].as_u64()) {
            Some(13) => std::process::exit(13),
            Some(666) => loop {
                std::thread::park();
            },
            Some(_) | None => Ok(json!({ "state": {}, "complete": true })),
        }
    }
}

fn main() -> ExitCode {
    cloudlysis_nodes::run(Natives::default().with("fulfil.placed@1", Faulty).with("fulfil.paid@1", Faulty))
}
