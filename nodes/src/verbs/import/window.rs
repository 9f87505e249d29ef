//! The rows of an import that were read and are not reported yet.
//!
//! - A row is sent only when all earlier rows of its aggregate have an outcome. Of the rows that can be sent, the first one is.
//! - Rows leave in the order of the file, so the rejected ones keep their order too.
//! - The number and the size of the rows are bounded.

use super::submit::Outcome;
use cloudlysis_import::{Command, Row};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const ROWS_MAX: usize = 4_096;
const BYTES_MAX: usize = 8 << 20;

/// Rows are numbered from 0, in the order of the file.
#[derive(Default)]
pub(super) struct Window {
    rows: VecDeque<(Row, Option<Outcome>)>,
    /// The number of the first one of `rows`.
    first: usize,
    bytes: usize,
    /// For each aggregate, its rows without an outcome. The first one is in `ready`, or in flight.
    open: BTreeMap<String, VecDeque<usize>>,
    ready: BTreeSet<usize>,
}

impl Window {
    pub(super) fn has_room(&self) -> bool {
        self.rows.len() < ROWS_MAX && self.bytes < BYTES_MAX
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn add(&mut self, row: Row) {
        let number = self.first + self.rows.len();
        if let Ok(command) = &row.command {
            let open = self.open.entry(command.id.clone()).or_default();
            if open.is_empty() {
                self.ready.insert(number);
            }
            open.push_back(number);
        }

        let outcome = row.command.as_ref().err().cloned().map(Outcome::Rejected);
        self.bytes += row.bytes();
        self.rows.push_back((row, outcome));
    }

    /// The number of a row that is now in flight, the row and its command.
    pub(super) fn next_to_send(&mut self) -> Option<(usize, &Row, &Command)> {
        let number = self.ready.pop_first()?;
        let (row, _) = &self.rows[number - self.first];
        Some((number, row, row.command.as_ref().expect("only rows with a command are ready")))
    }

    pub(super) fn finish(&mut self, number: usize, outcome: Outcome) {
        let (row, slot) = &mut self.rows[number - self.first];
        *slot = Some(outcome);

        let id = &row.command.as_ref().expect("only rows with a command are sent").id;
        let open = self.open.get_mut(id).expect("the row was open");
        open.pop_front();
        match open.front() {
            Some(next) => drop(self.ready.insert(*next)),
            None => drop(self.open.remove(id)),
        }
    }

    /// Removes the first row, if it has an outcome.
    pub(super) fn take_finished(&mut self) -> Option<(Row, Outcome)> {
        let outcome = self.rows.front_mut()?.1.take()?;
        let (row, _) = self.rows.pop_front()?;
        self.first += 1;
        self.bytes -= row.bytes();
        Some((row, outcome))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_import::{Import, Options, Schema};
    use serde_json::json;
    use std::io::Cursor;
    use std::iter::from_fn;

    #[test]
    fn rows_of_one_aggregate_are_sent_in_order_and_all_leave_in_order() {
        let file = Cursor::new("id\na\nb\na\nc,surplus\n");
        let mut import = Import::open(file, &Schema(json!({})), &Options::default()).expect("a file");
        let mut window = Window::default();
        from_fn(|| import.next_row().expect("a row")).for_each(|row| window.add(row));
        let sent = |window: &mut Window| Vec::from_iter(from_fn(|| Some(window.next_to_send()?.0)));
        let left = |window: &mut Window| Vec::from_iter(from_fn(|| Some(window.take_finished()?.0.line)));

        assert_eq!(sent(&mut window), [0, 1]);
        window.finish(1, Outcome::Accepted);
        assert_eq!((sent(&mut window), left(&mut window)), (vec![], vec![]));
        window.finish(0, Outcome::Accepted);
        assert_eq!((sent(&mut window), left(&mut window)), (vec![2], vec![2, 3]));
        window.finish(2, Outcome::Accepted);
        assert_eq!(left(&mut window), [4, 5]);
        assert!(window.is_empty() && window.open.is_empty() && window.bytes == 0);
    }
}
