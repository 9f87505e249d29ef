//! Shrinks a script that shows a difference: removes operations and fields as long as the difference remains.

use super::operation::Operation;

/// The maximum number of replays for one difference.
const REPLAYS_MAX: usize = 400;

/// Shrinks a script. `differs` replays a candidate, and returns whether it still shows the difference.
pub(super) async fn shrink(
    mut script: Vec<Operation>,
    mut differs: impl AsyncFnMut(&[Operation]) -> bool,
) -> Vec<Operation> {
    let mut replays = 0;
    let mut count = (script.len() / 2).max(1);
    loop {
        let mut at = 0;
        let before = script.len();
        while at < script.len() {
            let mut candidate = script.clone();
            candidate.drain(at..(at + count).min(script.len()));
            replays += 1;
            if replays > REPLAYS_MAX {
                return script;
            }
            if differs(&candidate).await { script = candidate } else { at += count }
        }
        match (count, script.len() < before) {
            (1, false) => break,
            (1, true) => {}
            _ => count /= 2,
        }
    }
    let mut at = 0;
    while at < script.len() {
        let mut was_simplified = false;
        for simpler in script[at].simpler() {
            let mut candidate = script.clone();
            candidate[at] = simpler;
            replays += 1;
            if replays > REPLAYS_MAX {
                return script;
            }
            if differs(&candidate).await {
                (script, was_simplified) = (candidate, true);
                break;
            }
        }
        if !was_simplified {
            at += 1;
        }
    }
    script
}
