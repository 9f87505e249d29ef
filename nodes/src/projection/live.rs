//! Answers one call of a live query. The whole state of a reader is in the text with which it resumes.
//!
//! ```text
//! note the end of the log ─► Rows: page by page ─► CatchUp: the changes since then ─► Live: wait for changes
//!           ▲                                                                          │
//!           └──── refetch: another version, node, query or caller, or the log has lost the position
//! ```
//!
//! The log is read before the snapshot. So no change is missed, and a reader only gets current rows.

use super::errors::{DECLINED, OVERLOADED, invalid};
use super::queries::{Checked, Queries, Service};
use super::waiting::Wanted;
use crate::gateway::limits::Class;
use crate::proto::query::{ListRequest, WatchRequest, WatchResponse};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cloudlysis_core::Wall;
use cloudlysis_core::projection::RowChanged;
use cloudlysis_core::query::{Change, LIMIT_MAX, PAGE_BYTES_MAX, QueryError, Search};
use cloudlysis_core::wire::id::derive_hex;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

/// How long a call waits for a change.
pub(crate) const POLL_TIME: Duration = Duration::from_secs(3);
/// The pause after changes that the reader does not see.
const PAUSE: Duration = Duration::from_millis(20);
/// How often a view with `expires` is checked without a change.
const EXPIRY_EVERY: Duration = Duration::from_millis(500);
/// A change is committed before it is in the log. Its row may expire in between.
const LOG_DELAY_MS: u64 = 5_000;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
enum Phase {
    /// With the cursor of the next page.
    Rows(String),
    CatchUp,
    Live,
}

#[derive(Clone, Debug)]
struct Resume {
    log: u64,
    at: u64,
    /// The reader has no row that had expired then.
    since: Wall,
    phase: Phase,
}

impl Resume {
    fn encode(&self, scope: &str) -> String {
        URL_SAFE_NO_PAD.encode(
            serde_json::to_vec(&(scope, self.log, self.at, self.since, &self.phase)).expect("it serialises"),
        )
    }

    fn decode(text: &str, scope: &str) -> Option<Self> {
        let (its_scope, log, at, since, phase): (String, _, _, _, _) =
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()?;
        (its_scope == scope).then_some(Self { log, at, since, phase })
    }
}

/// A hash of everything that decides which rows a reader has. A renewed token does not change it.
fn scope(query: &ListRequest) -> String {
    let rules = query.row_rules.clone().unwrap_or_default();
    let (mut claims, sources): (Map<String, Value>, _) =
        (rules.claims.parse().unwrap_or_default(), rules.rules.concat());
    claims.retain(|name, _| !["exp", "iat", "nbf", "jti"].contains(&name.as_str()));
    format!(
        "{:.12}",
        derive_hex(&[
            &query.filter,
            &query.sort,
            &query.fields,
            &sources,
            &rules.caller,
            &Value::from(claims).to_string()
        ])
    )
}

impl Queries {
    pub(super) async fn poll(
        &self,
        WatchRequest { query, resume: text, no_wait }: WatchRequest,
    ) -> Result<WatchResponse, Status> {
        let (service, query) = (&self.0, query.unwrap_or_default());
        let checked = Arc::new(service.check(
            &query.tenant_id,
            &query.view,
            [&query.filter, &query.sort, &query.fields],
            query.row_rules.clone(),
        )?);
        let refused = [
            ("after", !query.after.is_empty()),
            ("limit", query.limit > 0),
            ("count", query.count > 0),
            ("explain", query.explain),
        ];
        if let Some((field, _)) = refused.into_iter().find(|(_, is_given)| *is_given) {
            return Err(invalid(field, "a live query does not have this argument"));
        }
        let slot = service.waiting.admit(Class::Live, Some(&checked.tenant));
        let (_slot, scope, wanted) = (
            slot.map_err(|_| OVERLOADED.status("too many live queries"))?,
            scope(&query),
            Wanted::of(&query),
        );
        let (mut resume, deadline) = (Resume::decode(&text, &scope), Instant::now() + POLL_TIME);
        loop {
            let version = service.read(&checked, |_, view| Ok(view.version.clone()))?;
            let read = service.shared.changes.read(
                (checked.tenant.clone(), version.name.clone()),
                resume.as_ref().map(|resume| (resume.log, resume.at)),
            );
            let mut read = read.ok_or_else(|| OVERLOADED.status("too many views have live queries"))?;
            if resume.is_some()
                && wanted.has_alternative()
                && (read.entries.is_none() || !service.is_fresh(&checked)?)
            {
                return Err(DECLINED.status("this replica cannot continue the live query"));
            }
            let begins = read.entries.is_none();
            if begins {
                service
                    .wait(&checked, if text.is_empty() { wanted } else { Wanted { at_least: "", ..wanted } })
                    .await?;
            }
            let start = || Resume {
                log: read.log,
                at: read.end,
                since: service.shared.now(),
                phase: Phase::Rows(String::new()),
            };
            let (from, checked) =
                (resume.take().filter(|_| !begins).unwrap_or_else(start), Arc::clone(&checked));
            let (was_live, entries, expires) =
                (from.phase == Phase::Live, read.entries.unwrap_or_default(), version.expires.is_some());
            let step = match was_live && entries.is_empty() && !expires {
                true => Some((WatchResponse { up_to_date: true, ..WatchResponse::default() }, from)),
                false => {
                    let step = move |service: &Service| {
                        service.search(&checked, |search| match search.view.version.name == version.name {
                            true => service.step(&checked, search, from, &entries, read.end),
                            false => Ok(None),
                        })
                    };
                    self.on_thread(&service.live_pages, step).await?
                }
            };
            let Some((response, next)) = step else { continue };
            if no_wait
                || !was_live
                || !response.upserts.is_empty()
                || !response.removals.is_empty()
                || Instant::now() >= deadline
            {
                return Ok(WatchResponse {
                    refetch: begins && !text.is_empty(),
                    resume: next.encode(&scope),
                    ..response
                });
            }
            resume = Some(next);
            if response.up_to_date {
                sleep(PAUSE).await;
                drop(
                    timeout_at(
                        if expires { Instant::now() + EXPIRY_EVERY } else { deadline },
                        read.appended.changed(),
                    )
                    .await,
                );
            }
        }
    }
}

impl Service {
    /// `end` is the end of the log. `None` if the reader must start again.
    fn step(
        &self,
        request: &Checked,
        search: &Search<'_>,
        mut resume: Resume,
        entries: &[Arc<RowChanged>],
        end: u64,
    ) -> Result<Option<(WatchResponse, Resume)>, QueryError> {
        let mut response = WatchResponse::default();
        if let Phase::Rows(after) = &resume.phase {
            let page = self.page(request, search, after, LIMIT_MAX)?;
            response.up_to_date = after.is_empty() && page.next.is_none();
            resume.phase =
                if response.up_to_date { Phase::Live } else { page.next.map_or(Phase::CatchUp, Phase::Rows) };
            response.upserts = page.rows.into_iter().map(Into::into).collect();
            return Ok(Some((response, resume)));
        }
        search.check_fields()?;
        // A row that has moved between two pages may be missing, although it looks the same.
        let missing = (resume.phase == Phase::CatchUp).then_some(None);
        let (mut changes, mut bytes) = (BTreeMap::new(), 0);
        for entry in entries {
            resume.at += 1;
            let earlier: Vec<_> = missing.into_iter().chain([entry.before.as_deref()]).collect();
            if !changes.contains_key(&entry.id)
                && let Some(change) = search.change(
                    &entry.id,
                    &earlier,
                    Wall::from_ms(resume.since.as_ms().saturating_sub(LOG_DELAY_MS)),
                )?
            {
                bytes += if let Change::Upsert(row) = &change { row.json.len() } else { 0 };
                changes.insert(entry.id.clone(), change);
            }
            if bytes > PAGE_BYTES_MAX / 3 || (search.is_late)() {
                break;
            }
        }
        if resume.at == end {
            let Some(expired) = search.expired_since(resume.since)? else { return Ok(None) };
            for id in expired {
                changes.extend(search.change(&id, &[], resume.since)?.map(|change| (id, change)));
            }
            (resume.since, resume.phase, response.up_to_date) = (search.now, Phase::Live, true);
        }
        for change in changes.into_values() {
            match change {
                Change::Upsert(row) => response.upserts.push(row.into()),
                Change::Remove(id) => response.removals.push(id.to_string()),
            }
        }
        response.upserts.sort_by_key(|row| row.seq);
        Ok(Some((response, resume)))
    }
}
