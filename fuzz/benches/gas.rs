//! Prints the time and the memory that each seed of `expression_cost` needs with the default budget of gas.
//!
//! Run it with `cargo bench -p cloudlysis-fuzz`. The most expensive seed comes last. Each seed runs in its own process,
//! because the allocator keeps the pages that an earlier seed has freed.

use cloudlysis_fuzz::expression_cost::cost_of;
use std::io::{self, Write};
use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// The allocator of the nodes.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The environment variable with the file that a child process measures.
const SEED: &str = "GAS_SEED";

fn main() -> io::Result<()> {
    match env::var_os(SEED) {
        Some(seed) => measure_one(Path::new(&seed)),
        None => measure_all(),
    }
}

fn measure_one(seed: &Path) -> io::Result<()> {
    let Some(cost) = cost_of(&fs::read_to_string(seed)?) else { return Ok(()) };

    let milliseconds = cost.time.as_secs_f64() * 1e3;
    let name = seed.file_name().unwrap_or_default().display();
    writeln!(io::stdout(), "{milliseconds:7.1} ms {:3} MiB  {name}", cost.memory_kib / 1024)
}

fn measure_all() -> io::Result<()> {
    let mut lines = Vec::new();
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/seeds/expression_cost"))? {
        let seed = entry?.path();
        let child = Command::new(env::current_exe()?).env(SEED, &seed).output()?;
        if !child.status.success() {
            return Err(io::Error::other(format!("{}: {}", seed.display(), child.status)));
        }
        lines.push(child.stdout);
    }

    // Each line begins with its time, in a fixed width.
    lines.sort();
    io::stdout().write_all(&lines.concat())
}
