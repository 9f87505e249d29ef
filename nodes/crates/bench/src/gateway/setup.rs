//! The servers of `bench gateway`, each a process with an empty directory.

use crate::child::{Program, Server};
use crate::error::BenchError;
use crate::http::{Client, ROW};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cloudlysis_nats_server::server::options::SyncPolicy;
use cloudlysis_process::random::random;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::json;
use std::io;
use std::time::Duration;
use tempfile::TempDir;

const FILES: [(&str, &str); 5] = [
    ("app.yaml", "app: bench"),
    ("aggregates/order.yaml", include_str!("../saga/aggregate.yaml")),
    (
        "projections/orders.yaml",
        "projection: orders\non: { order.placed: { view_id: event.aggregate_id,\n  \
         project: { view: { cents: = event.payload.cents, owner: anna } } } }",
    ),
    (
        "access/clerk.yaml",
        "role: clerk\ncommands: { order.place: { when: payload.cents > 0 } }\n\
         views: { orders: { rows: row.owner == caller.id } }",
    ),
    (
        "grants.yaml",
        "issuers: { staff: { issuer: bench, audience: bench, algorithms: [EdDSA], keys: 'file:keys.json' } }\n\
         grants: [{ issuer: staff, roles: [clerk], tenants: = claims.tenants }]",
    ),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Setup {
    Plain,
    OneProcess {
        rules: bool,
    },
    /// With rules.
    SeparateNodes {
        in_flight_max: usize,
    },
}

pub(super) struct Running {
    pub(super) name: &'static str,
    pub(super) gateway: Server,
    token: String,
    _others: Vec<Server>,
    _application: TempDir,
}

/// Writes the application and its grants. Returns a token.
fn application() -> io::Result<(TempDir, String)> {
    let key = Ed25519KeyPair::from_seed_unchecked(&random::<32>()).expect("a seed of this length");
    let public_key = URL_SAFE_NO_PAD.encode(key.public_key());
    let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": public_key }] }).to_string();

    let dir = tempfile::tempdir()?;
    for (name, text) in FILES.into_iter().chain([("keys.json", keys.as_str())]) {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a folder"))?;
        std::fs::write(path, text)?;
    }

    let claims =
        json!({ "iss": "bench", "aud": "bench", "sub": "anna", "tenants": ["acme"], "exp": u32::MAX });
    let message =
        [json!({ "alg": "EdDSA" }), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    Ok((dir, format!("{message}.{}", URL_SAFE_NO_PAD.encode(key.sign(message.as_bytes())))))
}

impl Setup {
    /// Starts the processes of this setup, and waits until they answer a command and a query.
    pub(super) async fn start(self) -> Result<Running, BenchError> {
        let (dir, token) = application().map_err(BenchError::system("a temporary application"))?;
        let app = &*dir.path().to_string_lossy();
        let access = &format!("--access={app}/grants.yaml");

        let (name, gateway, others) = match self {
            Self::Plain => ("plain axum", Server::of(&["bench", "service"]).await?, Vec::new()),
            Self::OneProcess { rules } => {
                let mut dev = vec![
                    "dev",
                    app,
                    "--no-watch",
                    "--listen=127.0.0.1:0",
                    "--broker-listen=127.0.0.1:0",
                    "--broker-sync=always",
                ];
                dev.extend(rules.then_some(access.as_str()));
                let name = if rules { "one process, rules" } else { "one process" };
                (name, Server::of(&dev).await?, Vec::new())
            }
            Self::SeparateNodes { in_flight_max } => {
                let broker = Server::start(&Program::Ours, SyncPolicy::Always).await?;
                let node = |kind| {
                    [
                        "serve",
                        kind,
                        app,
                        "--broker",
                        broker.url(),
                        "--bootstrap",
                        "--events-gib=4",
                        "--workflow-gib=1",
                    ]
                };
                let aggregate = Server::of(&node("aggregate")).await?;
                let views = Server::of(&node("projection")).await?;

                let limit = &format!("--set=limits.in_flight_max={in_flight_max}");
                // There is no runner. Its default address could be a real one.
                let nodes =
                    ["--aggregate", aggregate.url(), "--projection", views.url(), "--runner", views.url()];
                let gateway =
                    Server::of(&[&["serve", "gateway", app, access, limit][..], &nodes].concat()).await?;
                ("separate nodes, rules", gateway, vec![aggregate, views, broker])
            }
        };

        let running = Running { name, gateway, token, _others: others, _application: dir };
        running.prepare().await.map_err(BenchError::system("the first order"))?;
        Ok(running)
    }
}

impl Running {
    /// All servers get the same bytes, also those that ignore the token.
    pub(super) async fn connect(&self) -> io::Result<Client> {
        Client::connect(self.gateway.url(), Some(&self.token)).await
    }

    /// Waits until a query has the same response as the plain service.
    async fn prepare(&self) -> io::Result<()> {
        let mut client = self.connect().await?;

        // For about 30 seconds.
        for _ in 0..600 {
            if client.place("o-1").await? < 300
                && client.query().await? == 200
                && client.last_response().ends_with(ROW.as_bytes())
            {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Err(client.unexpected_response())
    }
}
