//! Tests of the source tree. They read it as text, so they compile in seconds, and run even if nothing else compiles.

mod crates;
mod cycles;
mod files;
mod limits;
mod links;
mod manual;
mod packages;
mod parity;
mod registries;
mod test_programs;
mod tokens;
mod tree;

/// Fails with all problems at once, one in each line.
#[track_caller]
fn assert_none(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}
