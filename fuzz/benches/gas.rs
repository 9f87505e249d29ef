//! Prints the time and the memory that each seed of `expression_cost` needs with the default budget of gas.
//!
//! Run it with `cargo bench -p cloudlysis-fuzz`. The most expensive seed comes last.

#![allow(clippy::print_stdout)]

use cloudlysis_fuzz::expression_cost::cost_of;
use std::fs;
use std::io;

/// The allocator of the nodes.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> io::Result<()> {
    let mut costs = Vec::new();
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/seeds/expression_cost"))? {
        let entry = entry?;
        let source = fs::read_to_string(entry.path())?;
        costs.extend(cost_of(&source).map(|cost| (cost, entry.file_name())));
    }

    costs.sort_by_key(|(cost, _)| cost.time);
    for (cost, name) in costs {
        let milliseconds = cost.time.as_secs_f64() * 1e3;
        println!("{milliseconds:5.1} ms {:3} MiB  {}", cost.memory_kib / 1024, name.display());
    }
    Ok(())
}
