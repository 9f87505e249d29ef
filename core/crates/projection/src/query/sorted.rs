//! Sorts the rows of a query in memory, if no index has their order.
//!
//! Each page reads all rows that may match, and keeps the first ones after its cursor. The order is that of an index with the
//! same fields.
//!
//! Limit: that of a search, [`EXAMINED_MAX`](super::EXAMINED_MAX) rows. It does not depend on time, so a query that works
//! also works on a busy node.

use super::page::{LIMIT_MAX, PAGE_BYTES_MAX, Page};
use super::plan::Plan;
use super::{QueryError, Row, Search};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cloudlysis_machine::halt::Halt;
use cloudlysis_manifest::query::field::Field;
use cloudlysis_manifest::query::{index, key};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// The order in a cursor of such a page.
const ORDER: &str = "sorted";

/// Whether this is the cursor of a page that was sorted in memory. Its query continues so, even if it has an index now.
pub(super) fn is_cursor(after: &str) -> bool {
    after.split('.').nth(1) == Some(ORDER)
}

impl Search<'_> {
    /// Reads at most `limit` rows after a cursor. `None` if the plan has too many rows.
    pub(super) fn sorted_page(
        &self,
        plan: &Plan<'_>,
        after: &str,
        limit: usize,
    ) -> Result<Option<Page>, QueryError> {
        let prefix = format!("{}.{ORDER}.", self.query.fingerprint.as_deref().unwrap_or_default());
        let start = match after.strip_prefix(&prefix).map(|key| URL_SAFE_NO_PAD.decode(key)) {
            Some(Ok(key)) => key,
            None if after.is_empty() => Vec::new(),
            None if after.split('.').next() == self.query.fingerprint.as_deref() => {
                return Err(QueryError::IndexRemoved);
            }
            Some(Err(_)) | None => return Err(QueryError::wrong_cursor()),
        };

        let mut matching = Vec::new();
        let mut page = Page {
            index: plan.index.map(|index| index.name.clone()),
            last: after.to_owned(),
            ..Page::default()
        };
        let is_complete = Search { is_late: &|| false, ..*self }.scan_rows(plan, None, &mut |_, row| {
            page.examined += 1;
            matching.extend(row);
            ControlFlow::Continue(())
        })?;
        if !is_complete {
            return Ok(None);
        }

        let mut sorted = BTreeMap::new();
        for row in matching {
            sorted.insert(self.sort_key(&row)?, row);
        }
        self.check_order(sorted.values())?;

        let mut bytes = 0;
        for (key, row) in sorted.into_iter().filter(|(key, _)| *key > start) {
            bytes += row.json.len();
            let is_full = page.rows.len() >= limit.min(LIMIT_MAX) || bytes > PAGE_BYTES_MAX;
            if is_full && !page.rows.is_empty() {
                page.next = Some(page.last.clone());
                break;
            }
            page.last = format!("{prefix}{}", URL_SAFE_NO_PAD.encode(key));
            page.rows.push(row);
        }
        Ok(Some(page))
    }

    /// The key of a row in the order of the query.
    fn sort_key(&self, row: &Row) -> Result<Vec<u8>, Halt> {
        let id = [row.id.token().as_bytes(), &[0]].concat();
        let count = self.query.sort.iter().filter(|one| one.field != Field::ID).count();

        let mut sort_key = Vec::new();
        for (one, mut key) in self.query.sort.iter().zip(self.sort_values(row)?) {
            if one.field == Field::ID {
                one.append(&id, &mut sort_key);
                return Ok(sort_key);
            }
            key::shorten(&mut key, index::bytes_per_field(count));
            one.append(&key, &mut sort_key);
        }
        sort_key.extend(id);
        Ok(sort_key)
    }
}
