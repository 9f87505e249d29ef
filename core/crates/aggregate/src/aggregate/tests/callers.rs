//! Tests of callers that use the same ids.

use super::{EventLog, Style, add, harness, reserve, submit};
use cloudlysis_machine::wire::envelope::Command;
use proptest::prelude::*;

fn from(caller: &str, command: Command) -> Command {
    Command { caller: Some(format!("key:{caller}")), ..command }
}

/// The responses to commands, each of which goes to one of two nodes.
fn responses(commands: impl Iterator<Item = (usize, Command)>) -> Vec<String> {
    let mut log = EventLog::new(Style::Single);
    let mut nodes = [harness(&mut log), harness(&mut log)];
    (1..)
        .zip(commands)
        .flat_map(|(request, (node, command))| submit(&mut nodes[node], &mut log, request, command))
        .collect()
}

proptest! {
    #[test]
    fn callers_with_the_same_ids_get_the_responses_that_they_get_with_different_ids(
        script in prop::collection::vec((0..2_usize, 0..3_usize, 0..3_u8, any::<bool>(), 1..3_u64), 1..24),
    ) {
        let commands = |are_shared: bool| {
            script.iter().map(move |&(node, caller, id, adds, qty)| {
                let caller = ["anna", "ben", "cleo"][caller];
                let own_id = format!("{caller}-{id}");
                let mut command = if adds { add("tea", &own_id, qty) } else { reserve("tea", &own_id, qty) };
                if are_shared {
                    command.command_id = format!("c-{id}").parse().expect("an id");
                }
                (node, from(caller, command))
            })
        };

        prop_assert_eq!(responses(commands(true)), responses(commands(false)));
    }
}

#[test]
fn the_refusals_of_a_stranger_do_not_replace_those_of_others() {
    let refused = from("anna", reserve("tea", "c-1", 1));
    let of_stranger = (0..100).map(|nth| from("ben", reserve("tea", &format!("b-{nth}"), 1)));
    let commands = [refused.clone()].into_iter().chain(of_stranger).chain([add("tea", "c-2", 5), refused]);

    assert_eq!(responses(commands.map(|command| (0, command)))[102], "103: refused out_of_stock");
}

#[test]
fn a_refused_row_of_an_import_is_decided_in_each_attempt_and_carried_out_once() {
    let row = |attempt: &str, qty| {
        let command_id = format!("import-{}-1{attempt}", "a".repeat(32)).parse().expect("an id");
        Command { command_id, ..reserve("tea", "o-1", qty) }
    };
    let commands = [
        (0, from("anna", row("", 2))),
        (0, add("tea", "c-1", 9)),
        (0, from("anna", row("", 2))),
        (0, from("anna", row("-b1", 2))),
        (0, from("ben", row("", 2))),
        (1, from("anna", row("", 2))),
        (1, from("anna", row("-b2", 1))),
    ];

    assert_eq!(
        responses(commands.into_iter()),
        [
            "1: refused out_of_stock",
            "2: accepted 1 v1",
            "3: refused out_of_stock",
            "4: accepted 2 v2",
            "5: accepted 2 v2 again",
            "6: accepted 2 v2 again",
            "7: invalid command_id_reused",
        ]
    );
}

#[test]
pub(super) fn only_a_row_of_an_import_and_a_command_without_a_caller_count_for_all_callers() {
    let id = format!("import-{}-1", "a".repeat(32));
    let commands = [
        from("old", add("tea", &id, 1)),
        from("new", add("tea", &id, 1)),
        from("stranger", add("tea", &id, 2)),
        add("tea", "c-1", 1),
        from("new", add("tea", "c-1", 1)),
        from("old", add("tea", "c-2", 1)),
        from("new", add("tea", "c-2", 1)),
    ];

    assert_eq!(
        responses(commands.into_iter().map(|command| (0, command))),
        [
            "1: accepted 1 v1",
            "2: accepted 1 v1 again",
            "3: invalid command_id_reused",
            "4: accepted 2 v2",
            "5: accepted 2 v2 again",
            "6: accepted 3 v3",
            "7: accepted 4 v4",
        ]
    );
}

#[test]
pub(super) fn an_attempt_counts_for_its_original_and_its_alias() {
    let [current, earlier] = ["a", "b"].map(|digit| format!("import-{}-1", digit.repeat(32)));
    let with_both = from("anna", add("tea", &format!("{current}-a1-ee"), 1));

    for other in [format!("{earlier}-b1-ee"), current] {
        let other = from("ben", add("tea", &other, 1));
        for (first, second) in [(&with_both, &other), (&other, &with_both)] {
            let commands = [(0, first.clone()), (0, second.clone()), (1, second.clone())];
            assert_eq!(
                responses(commands.into_iter()),
                ["1: accepted 1 v1", "2: accepted 1 v1 again", "3: accepted 1 v1 again"]
            );
        }
    }
}
