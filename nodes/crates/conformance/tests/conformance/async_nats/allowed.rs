//! The list of tests that may fail, from `allowed.txt`, with reasons.

use super::run::Verdict;
use std::collections::BTreeMap;

const LIST: &str = include_str!("allowed.txt");

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// The test needs something that this server does not provide, for example a cluster or the Internet.
    NotApplicable,
    /// A known difference that is not fixed.
    Known,
    /// The test sometimes fails against the real server, too.
    Flaky,
}

#[derive(Debug)]
pub(crate) struct Allowed {
    tests: BTreeMap<(String, String), Kind>,
}

impl Allowed {
    /// Reads `allowed.txt`.
    pub(crate) fn read() -> Self {
        let lines = LIST.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        Self { tests: lines.map(parse_line).collect() }
    }

    /// Describes a result that the list does not allow.
    pub(crate) fn problem(&self, verdict: &Verdict) -> Option<String> {
        let case = &verdict.case;
        match (&verdict.failure, self.kind(verdict)) {
            (None, Some(Kind::Known | Kind::NotApplicable)) => {
                Some(format!("{} {} passes: remove it from allowed.txt", case.file, case.name))
            }
            (Some(failure), None) => Some(format!("{} {}: {failure}", case.file, case.name)),
            (None, None | Some(Kind::Flaky)) | (Some(_), Some(_)) => None,
        }
    }

    /// Describes entries of the list whose test does not exist.
    pub(crate) fn missing_tests(&self, verdicts: &[Verdict]) -> Vec<String> {
        let exists = |(file, name): &(String, String)| {
            verdicts.iter().any(|verdict| verdict.case.file == *file && verdict.case.name == *name)
        };
        let missing = self.tests.keys().filter(|key| !exists(key));
        missing.map(|(file, name)| format!("{file} {name} is in allowed.txt, but does not exist")).collect()
    }

    pub(crate) fn is_not_applicable(&self, verdict: &Verdict) -> bool {
        self.kind(verdict) == Some(Kind::NotApplicable)
    }

    fn kind(&self, verdict: &Verdict) -> Option<Kind> {
        self.tests.get(&(verdict.case.file.clone(), verdict.case.name.clone())).copied()
    }
}

fn parse_line(line: &str) -> ((String, String), Kind) {
    let mut words = line.splitn(4, ' ');
    let mut word =
        || words.next().unwrap_or_else(|| panic!("expected `kind file test reason` in allowed.txt: {line}"));
    let kind = match word() {
        "not-applicable" => Kind::NotApplicable,
        "known" => Kind::Known,
        "flaky" => Kind::Flaky,
        other => panic!("unknown kind in allowed.txt: {other}"),
    };
    let key = (word().to_owned(), word().to_owned());
    assert!(!word().trim().is_empty(), "the reason is missing in allowed.txt: {line}");
    (key, kind)
}
