//! Sorts the rows of a query in memory, if no index has their order.
//!
//! Each page reads all rows that may match, and keeps the first ones after its cursor. The order is that of an index with the
//! same fields.
//!
//! Limit: that of a search, [`EXAMINED_MAX`] rows. It does not depend on time, so a query that works
//! also works on a busy node.

use super::page::{EXAMINED_MAX, PAGE_BYTES_MAX, Page};
use super::plan::QueryPlan;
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
        plan: &QueryPlan<'_>,
        after: &str,
        limit: usize,
    ) -> Result<Option<Page>, QueryError> {
        let start = self.start_in_memory(after)?;
        let Some(examined) = self.count_keys(plan, EXAMINED_MAX)? else { return Ok(None) };

        let mut matching = Vec::new();
        let add = &mut |_: &[u8], row| {
            matching.extend(row);
            ControlFlow::Continue(())
        };
        if !self.untimed().scan_rows(plan, None, add)? {
            return Ok(None);
        }

        let mut sorted = BTreeMap::new();
        for row in matching {
            sorted.insert(self.sort_key(&row)?, row);
        }
        self.check_order(sorted.values())?;

        let later = sorted.into_iter().filter(|(key, _)| *key > start).collect();
        Ok(Some(Page { examined, ..self.page_in_memory(plan, later, after, limit) }))
    }

    fn cursor_prefix(&self) -> String {
        format!("{}.{ORDER}.", self.query.fingerprint.as_deref().unwrap_or_default())
    }

    /// The key in a cursor. It is empty for the first page.
    pub(super) fn start_in_memory(&self, after: &str) -> Result<Vec<u8>, QueryError> {
        match after.strip_prefix(&self.cursor_prefix()).map(|key| URL_SAFE_NO_PAD.decode(key)) {
            Some(Ok(key)) => Ok(key),
            None if after.is_empty() => Ok(Vec::new()),
            None if after.split('.').next() == self.query.fingerprint.as_deref() => {
                Err(QueryError::IndexRemoved)
            }
            Some(Err(_)) | None => Err(QueryError::wrong_cursor()),
        }
    }

    /// The page with the first of the rows after a cursor. Each row has its key.
    pub(super) fn page_in_memory(
        &self,
        plan: &QueryPlan<'_>,
        rows: Vec<(Vec<u8>, Row)>,
        after: &str,
        limit: usize,
    ) -> Page {
        let mut page = Page { index: plan.index_names(), ..Page::default() };
        let count = rows.len();

        let mut bytes = 0;
        let mut last = None;
        for (key, row) in rows {
            bytes += row.json.len();
            let is_full = page.rows.len() >= limit || bytes > PAGE_BYTES_MAX;
            if is_full && !page.rows.is_empty() {
                break;
            }
            last = Some(key);
            page.rows.push(row);
        }

        page.last =
            last.map_or_else(|| after.to_owned(), |key| self.cursor_prefix() + &URL_SAFE_NO_PAD.encode(key));
        page.next = (page.rows.len() < count).then(|| page.last.clone());
        page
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
