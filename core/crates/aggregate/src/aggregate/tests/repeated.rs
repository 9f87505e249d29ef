//! Tests of commands that are repeated at a node that has not seen them.

use super::script::only;
use super::{EventLog, Style, add, commanded, harness, run_until_idle, submit, unknown};

const STYLES: [Style; 3] = [Style::Single, Style::Cluster, Style::Forgetful];

#[test]
pub(super) fn a_repeated_command_is_a_duplicate_at_a_new_node() {
    for style in STYLES {
        let mut log = EventLog::new(style);
        let mut old_node = harness(&mut log);
        let mut new_node = harness(&mut log);
        submit(&mut old_node, &mut log, 1, add("tea", "c-1", 3));

        let replies = submit(&mut new_node, &mut log, 2, add("tea", "c-1", 3));
        assert_eq!(replies, ["2: accepted 1 v1 again"], "INV-AGG-10: {style:?}");
    }
}

#[test]
fn a_repeated_command_is_a_duplicate_if_its_append_has_no_response() {
    for style in STYLES {
        let mut log = EventLog::new(style);
        let mut old_node = harness(&mut log);
        let mut new_node = harness(&mut log);
        submit(&mut old_node, &mut log, 1, add("tea", "c-1", 3));

        new_node.advance(1);
        let append = only(new_node.turn([commanded(2, add("tea", "c-1", 3))]));
        new_node.turn([unknown(&append)]);
        let (at, _) = new_node.deadline().expect("a pause");
        let outputs = new_node.advance(at.ms_since(new_node.now.mono));

        let replies = run_until_idle(&mut new_node, &mut log, outputs);
        assert_eq!(replies, ["2: accepted 1 v1 again"], "INV-AGG-10: {style:?}");
    }
}
