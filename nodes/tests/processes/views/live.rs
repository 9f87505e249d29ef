//! Live queries over HTTP.

use crate::world::World;
use crate::world::fleet::Fleet;
use cloudlysis_testkit::PATIENCE;
use cloudlysis_testkit::shop::Command;
use reqwest::{Client, RequestBuilder, Response};
use serde_json::{Value, json};

pub(crate) struct Reader {
    response: Response,
    unread: String,
    last_id: String,
}

impl Reader {
    pub(crate) async fn open(request: RequestBuilder) -> Self {
        let response = request.header("accept", "text/event-stream").send().await.expect("a response");
        assert_eq!(response.headers()["content-type"], "text/event-stream", "{response:?}");
        Self { response, unread: String::new(), last_id: String::new() }
    }

    /// The events until the next `up-to-date`, or until the end. Passing problems are left out.
    pub(crate) async fn next(&mut self) -> Vec<String> {
        let mut events = Vec::new();
        let deadline = tokio::time::Instant::now() + PATIENCE;
        loop {
            let Some(end) = self.unread.find("\n\n") else {
                let chunk =
                    tokio::time::timeout_at(deadline, self.response.chunk()).await.expect("events in time");
                let Some(chunk) = chunk.expect("an orderly end") else { return events };
                self.unread += std::str::from_utf8(&chunk).expect("ASCII");
                continue;
            };
            let block: String = self.unread.drain(..end + 2).collect();
            let field = |name| block.lines().rev().find_map(|line| line.strip_prefix(name));
            self.last_id = field("id: ").unwrap_or(&self.last_id).to_owned();
            let data: Value = field("data: ").unwrap_or("null").parse().expect("JSON");
            match field("event: ") {
                Some("up-to-date") => return events,
                Some(name) if data["retryable"] != true => {
                    let parts = ["id", "row", "code"].into_iter().filter_map(|part| data.get(part));
                    events.push(
                        parts.fold(name.to_owned(), |text, part| format!("{text} {part}")).replace('"', ""),
                    );
                }
                Some(_) | None => {}
            }
        }
    }
}

pub(crate) async fn a_live_query_follows_its_filter_and_resumes(world: World) {
    let mut fleet = Fleet::start(&world).await;
    let (shop, client) = (fleet.gateway.shop(), Client::builder().no_proxy().build().expect("a client"));
    let add = async |tenant, sku, qty| {
        let command = Command::add_stock(tenant, sku, qty).with_command_id(&uuid::Uuid::new_v4().to_string());
        let position = shop.accepted(&command).await.body["position"].take();
        let path = format!(
            "/v1/query/stock_level/{sku}?wait_ms=20000&at_least={}",
            position.as_str().expect("a position")
        );
        assert_eq!(shop.get_as(tenant, &path).await.expect("a response").status, 200);
    };
    let (url, query) = (
        format!("{}/v1/query/stock_level", fleet.gateway.url()),
        json!({ "filter": "on_hand < 10", "fields": ["on_hand"] }),
    );
    let request = || client.post(&url).header("x-tenant-id", "acme").json(&query);
    super::versions::until_idle(&fleet.projection).await;
    add("acme", "tea", 1).await;
    let mut reader = Reader::open(request()).await;
    assert_eq!(reader.next().await, ["upsert tea {on_hand:1}"]);
    for (tenant, sku, qty) in
        [("globex", "tea", 1), ("acme", "pot", 50), ("acme", "pot", 1), ("acme", "mug", 2)]
    {
        add(tenant, sku, qty).await;
    }
    assert_eq!(reader.next().await, ["upsert mug {on_hand:2}"]);

    fleet.gateway.terminate();
    assert!(
        reader.next().await.is_empty() && fleet.gateway.exit().await.success(),
        "a live query does not hold a gateway"
    );
    fleet.gateway.restart().await;
    fleet.gateway.ready().await;
    for (sku, qty) in [("tea", 1), ("mug", 1), ("tea", 20), ("mug", 1)] {
        add("acme", sku, qty).await;
    }
    let mut reader = Reader::open(request().header("last-event-id", &reader.last_id)).await;
    assert_eq!(reader.next().await, ["upsert mug {on_hand:4}", "remove tea"]);

    assert_eq!(fleet.projection.run_for_acme(&world, "view", &["rebuild", "stock_level"]).await.0, Some(0));
    assert_eq!(reader.next().await, ["refetch", "upsert mug {on_hand:4}"]);
    fleet.projection.kill();
    let resumed = request().header("accept", "text/event-stream").header("last-event-id", &reader.last_id);
    let first = resumed.send().await.expect("a response").chunk().await.expect("a body").unwrap_or_default();
    assert!(first.starts_with(b"event: problem\n"), "a browser gives up after an HTTP error: {first:?}");
    fleet.projection.restart().await;
    assert_eq!(reader.next().await, ["refetch", "upsert mug {on_hand:4}"]);
}
