//! `cloudlysis event`: shows the events of aggregates through `/admin` of a running node.

use super::output::{Table, cell, pipe_closed};
use super::request::{RequestError, call, call_with};
use super::response::NodeResponse;
use super::{VerbError, exit, print, progress};
use crate::cli::{Event, EventsArguments, NodeArguments};
use cloudlysis_backends::admin::events::{Content, EventsPage, Record, RecordDetails, WAIT_MAX};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::wire::envelope::Gap;
use cloudlysis_core::wire::id::TenantId;
use reqwest::RequestBuilder;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;

/// The maximum number of messages in one request.
const PAGE: u64 = 1_000;
/// The longest part of a payload in a list, in characters.
const PAYLOAD_SHOWN: usize = 160;
/// The timeout of a request that waits for events.
const RESPOND_WITHIN: Duration = Duration::from_secs(WAIT_MAX.as_secs() + 20);
/// The pause before `event tail` asks a node again that does not answer.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run(command: Event) -> Result<(), VerbError> {
    match command {
        Event::Ls { node, which, newest_first, after, limit } => {
            list(&node, &which, newest_first, after, limit).await
        }
        Event::Show { node, seq } => show(&node, seq).await,
        Event::Tail { node, which, since } => tail(&node, &which, since.unwrap_or_default()).await,
    }
}

fn parse<T: DeserializeOwned>(response: Value) -> Result<T, VerbError> {
    serde_json::from_value(response).map_err(VerbError::Response)
}

/// Requests a page of events.
async fn page(
    node: &NodeArguments,
    which: &EventsArguments,
    options: &[(&str, String)],
) -> Result<Value, RequestError> {
    let EventsArguments { aggregate, id } = which;
    let filter = [("aggregate", aggregate), ("id", id)];
    let filter = filter.into_iter().filter_map(|(name, value)| Some((name, value.clone()?)));
    let options = options.iter().map(|(name, value)| (*name, value.clone()));
    let query: Vec<_> = filter.chain(options).collect();

    let with_timeout = |request: RequestBuilder| request.timeout(RESPOND_WITHIN);
    let page: NodeResponse<EventsPage> =
        call_with(node, Operation::EventList, &[], &query, with_timeout).await?;
    Ok(page.into_json())
}

/// The tenants of the latest events. It is empty if the caller may not list them.
pub(super) async fn latest_tenants(node: &NodeArguments) -> std::collections::BTreeSet<TenantId> {
    let options = [("limit", PAGE.to_string()), ("newest_first", true.to_string())];
    let latest =
        page(node, &EventsArguments { aggregate: None, id: None }, &options).await.unwrap_or_default();

    let events = latest["events"].as_array().into_iter().flatten();
    events.filter_map(|event| serde_json::from_value(event["tenant_id"].clone()).ok()).collect()
}

/// Prints at most `limit` messages that follow the sequence `after`, and says how to continue if there are more.
async fn list(
    node: &NodeArguments,
    which: &EventsArguments,
    newest_first: bool,
    mut after: Option<u64>,
    limit: u64,
) -> Result<(), VerbError> {
    let mut printer = Printer::new(node);
    let mut remaining = limit;
    loop {
        let mut options = vec![("limit", remaining.min(PAGE).to_string())];
        options.extend(after.map(|after| ("after", after.to_string())));
        // Nodes of earlier releases refuse this parameter.
        options.extend(newest_first.then(|| ("newest_first", true.to_string())));

        let page: EventsPage<Value> = parse(page(node, which, &options).await?)?;
        remaining = remaining.saturating_sub(page.events.len() as u64);
        page.events.into_iter().for_each(|event| printer.print(event));

        match page.next {
            Some(next) if remaining > 0 => after = Some(next),
            Some(next) => {
                progress(&format!("there are more events: use --after {next}"));
                return Ok(());
            }
            None => {
                // It is no error, because the stream keeps the events of types that the application no longer has.
                let has_printed_nothing = remaining == limit;
                if has_printed_nothing
                    && !node.json
                    && let Some(kind) = &which.aggregate
                {
                    progress(&format!("no events: check the tenant, and the type `{}`", cell(kind)));
                }
                return Ok(());
            }
        }
    }
}

/// Prints events until the process ends, or until the reader closes the pipe.
async fn tail(node: &NodeArguments, which: &EventsArguments, since: Duration) -> Result<(), VerbError> {
    let mut printer = Printer::new(node);
    let since_ms = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
    let wait_ms = WAIT_MAX.as_secs() * 1_000;

    // The first request begins at a time, and the later ones after a sequence.
    let mut start = ("since_ms", since_ms);
    let mut has_begun = false;
    let mut is_interrupted = false;
    loop {
        let options =
            [start, ("limit", PAGE), ("wait_ms", wait_ms)].map(|(name, value)| (name, value.to_string()));
        let response = tokio::select! {
            response = page(node, which, &options) => response,
            () = pipe_closed() => return Ok(()),
        };
        let response = match response {
            // The node may be restarting. The next request continues after the last event.
            Err(error) if has_begun && error.exit_code() == exit::UNAVAILABLE => {
                if !is_interrupted {
                    progress(&format!("{error}; trying again"));
                }
                is_interrupted = true;
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            response => response?,
        };

        let page: EventsPage<Value> = parse(response)?;
        start = ("after", page.up_to);
        has_begun = true;
        is_interrupted = false;
        page.events.into_iter().for_each(|event| printer.print(event));
    }
}

async fn show(node: &NodeArguments, seq: u64) -> Result<(), VerbError> {
    let seq = seq.to_string();
    let response: NodeResponse<RecordDetails> = call(node, Operation::EventShow, &[&seq], &()).await?;
    if node.json {
        print(&response.to_string());
        return Ok(());
    }

    let details: RecordDetails = parse(response.into_json())?;
    let RecordDetails { record, subject, headers, payload_bytes, payload } = details;
    print(&format!("sequence   {}\nstored at  {}\nsubject    {subject}", record.seq, record.stored_at));
    if let Content::Events { command_id: Some(id), .. } | Content::Refused { command_id: Some(id), .. } =
        &record.content
    {
        print(&format!("command    {id}"));
    }
    if let Some(caller) = &record.caller {
        print(&format!("caller     {}", cell(caller)));
    }
    for (version, what) in contents(&record.content, usize::MAX) {
        let version = version.map_or(String::new(), |version| format!("version {version}: "));
        print(&format!("content    {version}{what}"));
    }

    for (name, values) in headers {
        values.iter().for_each(|value| print(&format!("header     {name}: {value}")));
    }

    let body = match payload.as_str() {
        Some(text) => text.to_owned(),
        None => serde_json::to_string_pretty(&payload).unwrap_or_default(),
    };
    print(&format!("body       {payload_bytes} bytes\n{body}"));
    Ok(())
}

/// Prints the rows of a list: a table, or JSON.
struct Printer {
    json: bool,
    table: Table,
}

impl Printer {
    fn new(node: &NodeArguments) -> Self {
        let header = row(["SEQ", "STORED AT", "TENANT", "AGGREGATE", "ID", "VERSION", "CALLER"], "EVENT");
        Self { json: node.json, table: Table::new(header) }
    }

    fn print(&mut self, event: Value) {
        if self.json {
            print(&event.to_string());
            return;
        }
        match serde_json::from_value::<Record>(event.clone()) {
            Ok(record) => lines(&record).iter().for_each(|line| self.table.row(line)),
            // A newer node may send something that this program does not know.
            Err(_) => self.table.row(&event.to_string()),
        }
    }
}

fn row([seq, stored_at, tenant, aggregate, id, version, caller]: [&str; 7], event: &str) -> String {
    format!(
        "{seq:>8}  {stored_at:<24}  {tenant:<12}  {aggregate:<17}  {id:<24}  {version:>7}  {caller:<20}  {event}"
    )
}

/// A message of the stream: one line for each event.
fn lines(record: &Record) -> Vec<String> {
    let Record { seq, stored_at, tenant_id, aggregate, id, caller, content } = record;
    let seq = seq.to_string();
    let tenant = tenant_id.as_ref().map_or_else(|| "?".to_owned(), TenantId::token);
    let aggregate = aggregate.as_ref().map_or("?", |name| name.as_str());
    let id = id.as_ref().map_or("?".into(), |id| cell(id.as_str()));
    let caller = caller.as_deref().map_or("-".into(), cell);

    let line = |(version, what): (Option<u64>, String)| {
        let version = version.map_or_else(|| "?".to_owned(), |version| version.to_string());
        row([&seq, stored_at, &tenant, aggregate, &id, &version, &caller], &what)
    };
    contents(content, PAYLOAD_SHOWN).into_iter().map(line).collect()
}

/// What a message contains: versions, and what happened, on one line each. Payloads are cut to `payload_max` characters.
fn contents(content: &Content, payload_max: usize) -> Vec<(Option<u64>, String)> {
    // Versions begin at 1, so 0 is shown as unknown.
    let known = |version: &u64| Some(*version).filter(|version| *version > 0);
    let on_one_line = |text: String| text.replace('\n', "\\n");
    match content {
        Content::Events { version, events, .. } => {
            let numbered = events.iter().zip(0..);
            let what = numbered.map(|(event, nth)| {
                let payload = shortened(event.payload.to_string(), payload_max);
                (known(version).map(|version| version + nth), format!("{} {payload}", event.kind))
            });
            what.collect()
        }
        Content::Refused { version, code, message, .. } => {
            let what = format!("a command was refused: {code}: {message}");
            vec![(known(version), on_one_line(what))]
        }
        Content::GapsAccepted { version, gaps, reason } => {
            let range = |Gap { from, to }: &Gap| format!("{from} to {to}");
            let gaps = gaps.iter().map(range).collect::<Vec<_>>().join(", ");
            let what = format!("an operator accepted that versions are missing: {gaps}: {reason}");
            vec![(known(version), on_one_line(what))]
        }
        Content::Unreadable { error } => {
            vec![(None, on_one_line(format!("the message cannot be decoded: {error}")))]
        }
    }
}

fn shortened(text: String, characters_max: usize) -> String {
    match text.char_indices().nth(characters_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn lines_of(content: Value) -> Vec<String> {
        let mut record = json!({
            "seq": 7, "stored_at": "2026-11-21T05:14:00.123Z", "tenant_id": "", "aggregate": "order", "id": "o 1",
        });
        let fields = content.as_object().cloned().unwrap_or_default();
        record.as_object_mut().expect("an object").extend(fields);
        lines(&serde_json::from_value(record).expect("a record"))
    }

    #[test]
    fn every_event_of_a_command_has_a_line() {
        let long = "x".repeat(1_000);
        let events = json!([{ "event_type": "placed", "payload": { "qty": 2 } }, { "event_type": "paid", "payload": long }]);
        let lines =
            lines_of(json!({ "kind": "events", "version": 3, "command_id": "c-1", "events": events }));
        assert_eq!(lines.len(), 2);
        let first = "       7  2026-11-21T05:14:00.123Z  _             order              \"o 1\"                           3  -                     placed {\"qty\":2}";
        assert_eq!(lines[0], first);
        assert!(
            lines[1].contains("  4  -                     paid \"xxx") && lines[1].ends_with("xx…"),
            "{}",
            lines[1]
        );
    }

    #[test]
    fn refusals_gaps_and_unreadable_messages_are_named() {
        let refused = json!({
            "kind": "refused", "version": 2, "command_id": null, "code": "sold_out", "message": "no\ntea",
        });
        assert!(
            lines_of(refused)[0]
                .ends_with("  2  -                     a command was refused: sold_out: no\\ntea")
        );
        let gaps = json!({
            "kind": "gaps_accepted", "version": 9, "gaps": [{ "from": 3, "to": 8 }], "reason": "lost",
        });
        assert!(lines_of(gaps)[0].ends_with("accepted that versions are missing: 3 to 8: lost"));
        let unreadable = json!({ "kind": "unreadable", "error": "not JSON" });
        assert!(
            lines_of(unreadable)[0]
                .ends_with("  ?  -                     the message cannot be decoded: not JSON")
        );
    }
}
