//! Tells a changed folder from one that a deployment has overtaken, by the record of when each folder appeared on a machine.
//!
//! A folder is new if it appeared while the active version was active. So a restart deploys no folder that was refused or unused
//! under an earlier version.

use cloudlysis_io_nats::versions::SeenFolder;

pub(super) struct Seen {
    /// The folder of this process, and the version that is active now.
    pub(super) own: SeenFolder,
    /// Oldest first. The last entry of this machine has its folder.
    pub(super) all: Vec<SeenFolder>,
}

impl Seen {
    pub(super) fn has_one_machine(&self) -> bool {
        self.all.iter().all(|seen| seen.machine == self.own.machine)
    }

    /// On one machine, a folder that is put back appears again.
    pub(super) fn is_new(&self, is_alone: bool) -> bool {
        let Self { own, all } = self;
        let mut with_content = all.iter().filter(|seen| seen.content == own.content);
        let appeared = if is_alone { with_content.next_back() } else { with_content.next() };

        // Without an earlier record, as after an upgrade, the age of the folder is unknown.
        let is_earlier = |seen: &SeenFolder| {
            seen.version < own.version || (seen.machine == own.machine && seen.content != own.content)
        };
        appeared.is_some_and(|seen| seen.version >= own.version) && all.iter().any(is_earlier)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each entry is a machine, a folder and a version. The last one is of this process, with the version that is active.
    fn is_new(entries: &[(&str, &str, u32)], active: u32, is_alone: bool) -> bool {
        let all = Vec::from_iter(entries.iter().map(|&(machine, content, version)| SeenFolder {
            machine: machine.to_owned(),
            content: content.to_owned(),
            version,
        }));
        let own = SeenFolder { version: active, ..all[all.len() - 1].clone() };
        Seen { own, all }.is_new(is_alone)
    }

    #[test]
    fn a_refused_folder_is_new_only_until_the_next_deployment() {
        let refused = [("a", "first", 0), ("b", "bad", 1)];
        assert!(is_new(&refused, 1, false));
        assert!(!is_new(&refused, 2, false));
        assert!(!is_new(&[("a", "first", 0), ("b", "bad", 1), ("new disk", "bad", 2)], 2, false));
    }

    #[test]
    fn without_an_earlier_record_only_a_change_on_the_same_machine_counts() {
        assert!(!is_new(&[("a", "old", 5)], 5, true));
        assert!(!is_new(&[("a", "old", 5), ("b", "older", 5)], 5, false));
        assert!(is_new(&[("a", "old", 5), ("a", "edited", 5)], 5, false));
    }

    #[test]
    fn only_one_machine_can_put_a_folder_back() {
        let back = [("a", "first", 0), ("a", "second", 0), ("a", "first", 1)];
        assert!(is_new(&back, 1, true));
        assert!(!is_new(&back, 1, false));
    }
}
