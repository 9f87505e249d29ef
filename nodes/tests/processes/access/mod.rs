//! Access control and protection at the gateway. This file has what the tests share.

mod batches;
mod broker;
mod export;
mod issuers;
mod live;
mod operators;
mod protection;
mod reports;
mod results;
mod signals;
mod table;
mod tls;
pub(crate) mod tokens;
mod waiting;
mod workers;

use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World};
use cloudlysis_core::wire::id::hex;
use cloudlysis_testkit::shop::Response;
use cloudlysis_testkit::{eventually, needs};
use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::process::Command;

/// The API key with this name.
fn key(name: &str) -> String {
    format!("clk_{name}_only-for-tests")
}

/// Writes a file, and returns its path.
fn write(world: &World, name: &str, text: &str) -> String {
    std::fs::write(world.data(name), text).expect("written");
    world.data(name).display().to_string()
}

/// Writes a grants file for keys: name, role, tenants.
fn grants(world: &World, keys: &[(&str, &str, &str)]) -> String {
    let lines = keys.iter().map(|(name, role, tenants)| {
        (
            format!("- {{ key: {name}, roles: [{role}], tenants: {tenants} }}\n"),
            format!("- {{ name: {name}, sha256: '{}' }}\n", hex(&Sha256::digest(key(name)))),
        )
    });
    let (grants, keys): (String, String) = lines.unzip();
    write(world, "grants.yaml", &format!("grants:\n{grants}keys:\n{keys}"))
}

/// Runs `openssl` in the folder of the world, and returns its output.
pub(crate) fn openssl(world: &World, arguments: &str) -> Vec<u8> {
    needs::program("openssl");
    let output = Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(world.dir())
        .output()
        .expect("openssl");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

async fn world() -> World {
    World::on_our_server().await
}

async fn node(world: &World, kind: &str, extra: &[&str]) -> Node {
    world.serve(kind, "data", &[&["--bootstrap"][..], &STREAM_SIZES, extra].concat()).await
}

/// A client of a node, with a credential unless that is empty.
#[derive(Clone)]
struct Caller {
    client: Client,
    url: String,
    credential: String,
}

impl Caller {
    fn of(node: &Node) -> Self {
        Self {
            client: Client::builder().no_proxy().build().expect("a client"),
            url: node.url(),
            credential: String::new(),
        }
    }

    fn with(&self, credential: &str) -> Self {
        Self { credential: credential.to_owned(), ..self.clone() }
    }

    fn request(&self, method: &str, path: &str) -> RequestBuilder {
        let request = self.client.request(method.parse().expect("a method"), format!("{}{path}", self.url));
        if self.credential.is_empty() { request } else { request.bearer_auth(&self.credential) }
    }

    async fn get(&self, path: &str) -> Response {
        send(self.request("GET", path)).await
    }

    /// Repeats a request until its response contains this text.
    async fn until(&self, path: &str, text: &str) -> Value {
        eventually(text, async || {
            let body = self.get(path).await.body;
            if body.to_string().contains(text) { Ok(body) } else { Err(body.to_string()) }
        })
        .await
    }

    /// Places an order, and repeats it while the nodes start.
    async fn place(&self, order: &str, sku: &str) -> Response {
        let body = json!({ "command": "place", "command_id": order, "payload": { "sku": sku, "qty": 1, "cents": 900 } });
        eventually("a command is answered", async || {
            let response =
                send(self.request("POST", &format!("/v1/commands/order/{order}")).json(&body)).await;
            if response.status < 500 { Ok(response) } else { Err(response.body.to_string()) }
        })
        .await
    }
}

async fn send(request: RequestBuilder) -> Response {
    let response = request.send().await.expect("a response");
    let status = response.status().as_u16();
    let headers = response.headers().clone();
    let text = response.text().await.expect("a body");
    Response { status, headers, body: text.parse().unwrap_or(Value::String(text)) }
}
