//! Replays the saved inputs: the hand-written seeds, and everything that the fuzzer has found. A second test changes
//! them at random, which needs neither libFuzzer nor a build of its own.

use super::TARGETS;
use cloudlysis_io_sim::rng::Rng;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{env, fs, panic};

/// For each target.
const MUTATIONS: usize = 500;

fn seeds() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("seeds")
}

fn paths_in(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    paths
}

#[test]
fn every_target_has_saved_inputs_and_passes_them() {
    let mut failed = Vec::new();
    for (name, run) in TARGETS {
        let inputs = paths_in(&seeds().join(name));
        assert!(!inputs.is_empty(), "the target `{name}` has no seeds");

        for input in inputs {
            let data = fs::read(&input).expect("a seed is a file");
            if panic::catch_unwind(|| run(&data)).is_err() {
                failed.push(input);
            }
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn every_folder_of_seeds_belongs_to_a_target() {
    for folder in paths_in(&seeds()) {
        assert!(TARGETS.iter().any(|(name, _)| folder.ends_with(name)), "{}", folder.display());
    }
}

/// A part of some bytes, with at most 32 of them.
fn any_part(rng: &mut Rng, bytes: &[u8]) -> Range<usize> {
    let start = rng.below(bytes.len() as u64 + 1) as usize;
    start..bytes.len().min(start + rng.below(33) as usize)
}

/// One of the inputs with a few changes: a part is removed, or replaced by a byte or by a part of another input.
fn mutated(rng: &mut Rng, inputs: &[Vec<u8>]) -> Vec<u8> {
    let mut data = rng.pick(inputs).clone();
    for _ in 0..=rng.below(3) {
        let part = any_part(rng, &data);
        let other = rng.pick(inputs);
        match rng.below(3) {
            0 => drop(data.drain(part)),
            1 => drop(data.splice(part.start..part.end.min(part.start + 1), [rng.below(256) as u8])),
            _ => drop(data.splice(part, other[any_part(rng, other)].iter().copied())),
        }
    }
    data
}

#[test]
#[ignore = "slow: it runs each target 500 times"]
fn every_target_passes_mutations_of_its_saved_inputs() {
    let seed = env::var("CLOUDLYSIS_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    for (name, run) in TARGETS {
        let paths = paths_in(&seeds().join(name));
        let inputs = Vec::from_iter(paths.iter().map(|path| fs::read(path).expect("a seed is a file")));

        let mut rng = Rng::new(seed);
        for _ in 0..MUTATIONS {
            let data = mutated(&mut rng, &inputs);
            let result = panic::catch_unwind(|| run(&data));
            assert!(result.is_ok(), "the target `{name}` fails for \"{}\"", data.escape_ascii());
        }
    }
}
