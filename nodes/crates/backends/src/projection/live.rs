//! Answers one call of a live query. The whole state of a reader is in the text with which it resumes.
//!
//! ```text
//! note the end of the log ─► Rows: page by page ─► CatchUp: the changes since then ─► Live: wait for changes
//!           ▲                                                                          │
//!           └──── refetch: another version, node, query or caller, or the log has lost the position
//! ```
//!
//! The log is read before the snapshot. So no change is missed, and a reader only gets current rows.

use super::changes::Signals;
use super::errors::{DECLINED, OVERLOADED, invalid};
use super::queries::{ParsedQuery, Queries, Service};
use super::responses::{includes_erased, is_incomplete, row_message};
use super::waiting::Freshness;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cloudlysis_core::Wall;
use cloudlysis_core::projection::RowChanged;
use cloudlysis_core::query::{Change, Interest, LIMIT_MAX, PAGE_BYTES_MAX, QueryError, Search};
use cloudlysis_core::wire::id::{Name, TenantId, derive_hex};
use cloudlysis_process::limits::Class;
use cloudlysis_proto::query::{ListRequest, WatchRequest, WatchResponse};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;

/// How long a call waits for a change.
pub const POLL_TIME: Duration = Duration::from_secs(3);
/// The pause after changes that the reader does not see.
const PAUSE: Duration = Duration::from_millis(20);
/// How often a view with `expires` is parsed without a change.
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

/// The state of a reader.
#[derive(Clone, Debug)]
struct Resume {
    /// The id of the log that it reads.
    log: u64,
    /// Its position in that log.
    at: u64,
    /// The reader has no row that had expired then.
    since: Wall,
    phase: Phase,
}

impl Resume {
    fn encode(&self, scope: &str) -> String {
        let fields = (scope, self.log, self.at, self.since, &self.phase);
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(&fields).expect("it serialises"))
    }

    /// `None` if the text is invalid or was made for another scope. Then the reader starts again.
    fn decode(text: &str, scope: &str) -> Option<Self> {
        let json = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (its_scope, log, at, since, phase): (String, _, _, _, _) = serde_json::from_slice(&json).ok()?;
        (its_scope == scope).then_some(Self { log, at, since, phase })
    }
}

/// The changes that a reader has not seen yet.
struct UnreadChanges {
    /// The version of the view that they belong to.
    version: Name,
    rows_expire: bool,
    interest: Option<Arc<Interest>>,
    /// Whether the reader starts with the first page, because it is new or the log has lost its position.
    starts_over: bool,
    from: Resume,
    entries: Vec<Arc<RowChanged>>,
    /// The end of the log, which can be after the last of the entries.
    end: u64,
}

/// What a reader that is up to date waits for.
struct Wait<'a> {
    /// The tenant and the version.
    key: (TenantId, Name),
    interest: Option<&'a Arc<Interest>>,
    signals: Signals,
    rows_expire: bool,
    deadline: Instant,
}

/// A hash of everything that decides which rows a reader has. A renewed token does not change it.
fn scope(query: &ListRequest) -> String {
    let rules = query.row_rules.clone().unwrap_or_default();
    let mut claims: Map<String, Value> = rules.claims.parse().unwrap_or_default();
    claims.retain(|name, _| !["exp", "iat", "nbf", "jti"].contains(&name.as_str()));

    let claims = Value::from(claims).to_string();
    let sources = rules.rules.concat();
    let hash = derive_hex(&[&query.filter, &query.sort, &query.fields, &sources, &rules.caller, &claims]);
    format!("{hash:.12}")
}

/// A live query uses the message of a query for a page. This refuses the arguments that apply only to pages.
fn refuse_page_arguments(query: &ListRequest) -> Result<(), Status> {
    let arguments = [
        ("after", !query.after.is_empty()),
        ("limit", query.limit > 0),
        ("count", query.count > 0),
        ("explain", query.explain),
        ("include", !query.include.is_empty()),
        ("group", !query.group.is_empty()),
        ("totals", !query.totals.is_empty()),
        ("time_zone", !query.time_zone.is_empty()),
    ];
    match arguments.into_iter().find(|(_, is_given)| *is_given) {
        Some((field, _)) => Err(invalid(field, "a live query does not have this argument")),
        None => Ok(()),
    }
}

impl Service {
    /// Waits until the log has an entry that may concern the reader, until rows may have expired, or until the deadline. The
    /// position of the reader moves past the entries that do not concern it.
    async fn wait_for_change(&self, wait: Wait<'_>, resume: &mut Resume) {
        let Wait { key, interest, mut signals, rows_expire, deadline } = wait;
        let position = (resume.log, resume.at);
        let subscription =
            interest.and_then(|interest| self.shared.changes.subscribe(key, position, interest));

        sleep(PAUSE).await;
        let until = if rows_expire { Instant::now() + EXPIRY_EVERY } else { deadline };
        let changed = async {
            match &subscription {
                Some(subscription) => subscription.waiter.concerned().await,
                None => drop(signals.appended.changed().await),
            }
        };
        tokio::select! {
            () = changed => {}
            _ = signals.switched.changed() => {}
            () = sleep_until(until) => {}
        }

        if let Some(subscription) = subscription {
            resume.at = subscription.unconcerned_until();
        }
    }
}

impl Queries {
    /// Returns the next page or the next changes. If the reader is up to date, waits for a change for [`POLL_TIME`].
    pub(super) async fn poll(&self, request: WatchRequest) -> Result<WatchResponse, Status> {
        let service = &self.0;
        let query = request.query.unwrap_or_default();
        let arguments = [query.filter.as_str(), &query.sort, &query.fields];
        let parsed =
            Arc::new(service.parse(&query.tenant_id, &query.view, arguments, query.row_rules.clone())?);
        refuse_page_arguments(&query)?;
        let slot = service.waiting.admit(Class::Live, Some(&parsed.tenant));
        let _slot = slot.map_err(|_| OVERLOADED.status("too many live queries"))?;

        let is_first_call = request.resume.is_empty();
        let mut freshness = Freshness::of(&query);
        if !is_first_call {
            // Only the first call waits for the position of the client.
            freshness.at_least = "";
        }
        let scope = scope(&query);
        let mut resume = Resume::decode(&request.resume, &scope);
        let deadline = Instant::now() + POLL_TIME;

        loop {
            let (unread, signals) = service.unread_changes(&parsed, freshness, resume.take()).await?;
            let key = (parsed.tenant.clone(), unread.version.clone());
            let interest = unread.interest.clone();
            let was_live = unread.from.phase == Phase::Live;
            // Tells a reader that has rows already to discard them, because the pages begin again.
            let refetch = unread.starts_over && !is_first_call;
            let rows_expire = unread.rows_expire;
            let Some((response, mut next)) = self.advance(&parsed, unread).await? else { continue };

            // A reader that has just caught up must learn that, even without changes.
            let has_news = !was_live || !response.upserts.is_empty() || !response.removals.is_empty();
            if has_news || request.no_wait || Instant::now() >= deadline {
                let marks = service.search(&parsed, |search| {
                    // After a switch, the marks are not those of these rows.
                    let is_same_version = search.view.version.name == key.1;
                    let marks =
                        (is_incomplete(search, &[], query.complete())?, includes_erased(search, &[])?);
                    Ok(is_same_version.then_some(marks))
                })?;
                let Some((incomplete, includes_erased)) = marks else { continue };

                let resume = next.encode(&scope);
                return Ok(WatchResponse { refetch, incomplete, includes_erased, resume, ..response });
            }

            if response.up_to_date {
                let wait = Wait { key, interest: interest.as_ref(), signals, rows_expire, deadline };
                service.wait_for_change(wait, &mut next).await;
            }
            resume = Some(next);
        }
    }

    /// Reads what the reader gets next, and its state after that. `None` if it must start again.
    async fn advance(
        &self,
        request: &Arc<ParsedQuery>,
        unread: UnreadChanges,
    ) -> Result<Option<(WatchResponse, Resume)>, Status> {
        let UnreadChanges { version, rows_expire, from, entries, end, .. } = unread;

        // Nothing can have changed, so no thread is needed.
        if from.phase == Phase::Live && entries.is_empty() && !rows_expire {
            return Ok(Some((WatchResponse { up_to_date: true, ..WatchResponse::default() }, from)));
        }

        let request = Arc::clone(request);
        let read = move |service: &Service| {
            service.search(&request, |search| {
                // Another version serves now, and the log of the old one says nothing about it.
                if search.view.version.name != version {
                    return Ok(None);
                }
                match &from.phase {
                    Phase::Rows(after) => {
                        let (response, phase) = service.next_page(&request, search, after)?;
                        Ok(Some((response, Resume { phase, ..from })))
                    }
                    Phase::CatchUp | Phase::Live => next_changes(search, from, &entries, end),
                }
            })
        };
        self.on_thread(&self.0.live_pages, read).await
    }
}

impl Service {
    /// Reads the log from the position of a reader.
    async fn unread_changes(
        &self,
        request: &ParsedQuery,
        freshness: Freshness<'_>,
        resume: Option<Resume>,
    ) -> Result<(UnreadChanges, Signals), Status> {
        let (version, rows_expire, interest) = self.search(request, |search| {
            let version = &search.view.version;
            Ok((version.name.clone(), version.expires.is_some(), search.interest().map(Arc::new)))
        })?;
        let position = resume.as_ref().map(|resume| (resume.log, resume.at));
        let read = self.shared.changes.read((request.tenant.clone(), version.clone()), position);
        let read = read.ok_or_else(|| OVERLOADED.status("too many views have live queries"))?;

        let starts_over = read.entries.is_none();
        let another_replica_may_continue = resume.is_some() && freshness.has_alternative();
        if another_replica_may_continue && (starts_over || !self.is_fresh(request)?) {
            return Err(DECLINED.status("this replica cannot continue the live query"));
        }

        let from = match resume {
            Some(resume) if !starts_over => resume,
            Some(_) | None => {
                self.wait_until_fresh(request, freshness).await?;
                Resume {
                    log: read.log,
                    at: read.end,
                    since: self.shared.now(),
                    phase: Phase::Rows(String::new()),
                }
            }
        };
        let entries = read.entries.unwrap_or_default();
        let unread =
            UnreadChanges { version, rows_expire, interest, starts_over, from, entries, end: read.end };
        Ok((unread, read.signals))
    }

    /// Reads the page after a cursor, and returns it with the next phase of the reader.
    fn next_page(
        &self,
        request: &ParsedQuery,
        search: &Search<'_>,
        after: &str,
    ) -> Result<(WatchResponse, Phase), QueryError> {
        let page = self.page(request, search, after, LIMIT_MAX)?;
        let phase = match page.next {
            Some(next) => Phase::Rows(next),
            // A single page comes from one snapshot, so no row can have moved between pages.
            None if after.is_empty() => Phase::Live,
            None => Phase::CatchUp,
        };

        let upserts = page.rows.into_iter().map(row_message).collect();
        Ok((WatchResponse { upserts, up_to_date: phase == Phase::Live, ..WatchResponse::default() }, phase))
    }
}

/// Turns entries of the log into changes of the reader's rows. `end` is the end of the log. `None` if the reader must start
/// again.
fn next_changes(
    search: &Search<'_>,
    mut resume: Resume,
    entries: &[Arc<RowChanged>],
    end: u64,
) -> Result<Option<(WatchResponse, Resume)>, QueryError> {
    search.check_fields()?;

    // A row that has moved between two pages may be missing, although it looks the same.
    // So the reader may also know the state `None`, which stands for no row.
    let missing = if resume.phase == Phase::CatchUp { Some(None) } else { None };
    let since = Wall::from_ms(resume.since.as_ms().saturating_sub(LOG_DELAY_MS));

    let mut changes = BTreeMap::new();
    let mut bytes = 0;
    for entry in entries {
        resume.at += 1;

        // The states in which the reader may know the row. It gets the current row if that differs from one of them.
        let earlier: Vec<_> = missing.into_iter().chain([entry.before.as_deref()]).collect();
        if !changes.contains_key(&entry.id)
            && let Some(change) = search.change(&entry.id, &earlier, since)?
        {
            bytes += if let Change::Upsert(row) = &change { row.json.len() } else { 0 };
            changes.insert(entry.id.clone(), change);
        }

        // The rest is for the next call.
        if bytes > PAGE_BYTES_MAX / 3 || (search.is_late)() {
            break;
        }
    }

    // Rows expire without an entry in the log. If too many have, the reader starts again.
    let up_to_date = resume.at == end;
    if up_to_date {
        let Some(expired) = search.expired_since(resume.since)? else { return Ok(None) };
        for id in expired {
            changes.extend(search.change(&id, &[], resume.since)?.map(|change| (id, change)));
        }
        resume.since = search.now;
        resume.phase = Phase::Live;
    }

    let mut response = WatchResponse { up_to_date, ..WatchResponse::default() };
    for change in changes.into_values() {
        match change {
            Change::Upsert(row) => response.upserts.push(row_message(row)),
            Change::Remove(id) => response.removals.push(id.to_string()),
        }
    }
    response.upserts.sort_by_key(|row| row.seq);
    Ok(Some((response, resume)))
}
