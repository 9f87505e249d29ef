//! A client for the HTTP interface `/admin` of a running node.

mod each_node;
mod response;

pub(super) use each_node::{on_each_node, wherever_found};
pub(super) use response::{Download, Response, download, download_with, exchange};

use super::exit;
use super::response::NodeResponse;
use crate::cli::NodeArguments;
use cloudlysis_backends::admin::messages::Page;
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::source::exact::{self, InexactField};
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::http::{self, SetupError};
use cloudlysis_process::server::id_in_query;
use cloudlysis_process::token::{Token, TokenError};
use reqwest::{Certificate, Client, Identity, Method, RequestBuilder, Url};
use response::{fetch, prepare};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;
use thiserror::Error;

/// Rows in one page of a list.
pub(super) const PAGE: usize = 1_000;
/// How long a node may take to answer.
const DEADLINE: Duration = Duration::from_secs(30);

/// Why a request to a node failed.
#[derive(Debug, Error)]
pub enum RequestError {
    #[error("`{url}` is not the address of a node: use --node http://host:port")]
    Address { url: Address },
    #[error("{0}; set the node's token with --token-file, CLOUDLYSIS_TOKEN_FILE or CLOUDLYSIS_TOKEN")]
    Token(#[from] TokenError),
    #[error("{0}")]
    Http(#[from] SetupError),
    #[error(
        "{url} does not respond: {}; check that the node is running, and its address (--node)",
        http::with_causes(source)
    )]
    NoResponse { url: Address, source: reqwest::Error },
    #[error("the node has stopped sending its response")]
    Stalled,
    #[error("the response has ended early; a proxy may have cut it")]
    Cut,
    #[error("{flags}: {detail}")]
    Pem { flags: &'static str, detail: String },
    #[error("--payload is not JSON: {0}")]
    Payload(serde_json::Error),
    /// A number in the payload cannot be represented exactly.
    #[error("--{0}")]
    Inexact(#[from] InexactField),
    #[error("--payload is larger than {max} bytes")]
    TooLarge { max: usize },
    /// It is unknown whether the request was carried out, but it can be repeated safely with the same id.
    #[error("{source}; to repeat the same request, add --id {id}")]
    Repeatable { source: Box<RequestError>, id: String },
    #[error(
        "the response of the node cannot be read ({0}): the node and the command line may have different versions"
    )]
    Unreadable(serde_json::Error),
    /// Several nodes could serve the request.
    #[error("node_required: {detail}")]
    SeveralNodes {
        detail: String,
        names: Vec<String>,
        /// The nodes that have not responded.
        missing: Vec<String>,
    },
    /// The node refused the request with a problem document.
    #[error("{code}: {detail}")]
    Refused {
        /// The HTTP status.
        status: u16,
        code: String,
        detail: String,
    },
}

impl RequestError {
    /// Adds the id with which the request can be repeated, if it is unknown whether it was carried out.
    pub(super) fn with_id(self, id: &str) -> Self {
        if self.exit_code() == exit::UNAVAILABLE {
            Self::Repeatable { source: Box::new(self), id: id.to_owned() }
        } else {
            self
        }
    }

    pub(super) const fn exit_code(&self) -> u8 {
        match self {
            Self::Address { .. }
            | Self::Token(_)
            | Self::Pem { .. }
            | Self::Payload(_)
            | Self::Inexact(_)
            | Self::TooLarge { .. }
            | Self::SeveralNodes { .. }
            | Self::Refused { status: 400, .. } => exit::INVALID,
            Self::Http(_) | Self::Unreadable(_) => exit::FAILED,
            Self::Refused { status: 404, .. } => exit::NOT_FOUND,
            Self::Refused { status: 409, .. } => exit::CONFLICT,
            Self::Refused { status: 401 | 403, .. } => exit::DENIED,
            Self::NoResponse { .. }
            | Self::Stalled
            | Self::Cut
            | Self::Refused { status: 429 | 503 | 504, .. } => exit::UNAVAILABLE,
            Self::Refused { .. } => exit::FAILED,
            Self::Repeatable { source, .. } => source.exit_code(),
        }
    }
}

/// Reads the JSON of `--payload`.
pub(super) fn payload(text: &str) -> Result<Value, RequestError> {
    exact::check_json("payload", text)?;
    serde_json::from_str(text).map_err(RequestError::Payload)
}

/// The URL of a path at a node; `None` if the address of the node is invalid.
fn url(node: &str, path: &[&str]) -> Option<Url> {
    let mut url = Url::parse(node).ok()?;
    // A path cannot contain `.` or `..` as an id, so the id is sent in the query.
    let dot_id = path.iter().copied().find(|part| matches!(*part, "." | ".."));
    let path = path.iter().map(|part| if Some(*part) == dot_id { "" } else { *part });
    url.path_segments_mut().ok()?.clear().extend(path);
    if let Some(id) = dot_id {
        url.query_pairs_mut().append_pair(id_in_query::FIELD, id);
    }
    Some(url)
}

/// The token for the node, if one is configured.
fn token(node: &NodeArguments) -> Result<Option<Token>, TokenError> {
    if node.credentials.is_anonymous {
        return Ok(None);
    }

    match &node.credentials.token_file {
        Some(file) => Token::read(file).map(Some),
        None => std::env::var("CLOUDLYSIS_TOKEN").ok().map(|text| Token::parse(&text)).transpose(),
    }
}

/// Parses these files as one PEM text. `flags` names their options in an error.
fn pem<T>(
    flags: &'static str,
    files: &[&PathBuf],
    parse: fn(&[u8]) -> reqwest::Result<T>,
) -> Result<T, RequestError> {
    let read_and_parse = || {
        let mut texts = Vec::new();
        for file in files {
            texts.push(std::fs::read(file).map_err(|error| format!("{}: {error}", file.display()))?);
        }
        parse(&texts.join(&b'\n')).map_err(http::causes)
    };
    read_and_parse().map_err(|detail| RequestError::Pem { flags, detail })
}

/// The HTTP client for all requests of this process, so that requests to one node share connections.
fn client(node: &NodeArguments, is_local: bool) -> Result<Client, RequestError> {
    // There is one client for other machines, and one without a proxy for this machine.
    static CLIENTS: [OnceLock<Client>; 2] = [OnceLock::new(), OnceLock::new()];
    let cell = &CLIENTS[usize::from(is_local)];
    if let Some(client) = cell.get() {
        return Ok(client.clone());
    }

    let credentials = &node.credentials;
    let authorities = match &credentials.ca_file {
        Some(file) => Some(pem("--ca-file", &[file], Certificate::from_pem_bundle)?),
        None => None,
    };
    let identity = match (&credentials.cert_file, &credentials.key_file) {
        (Some(chain), Some(key)) => {
            Some(pem("--cert-file and --key-file", &[chain, key], Identity::from_pem)?)
        }
        (None, _) | (_, None) => None,
    };

    let client = http::client(|mut client| {
        if let Some(authorities) = &authorities {
            client = client.tls_certs_only(authorities.clone());
        }
        if let Some(identity) = &identity {
            client = client.identity(identity.clone());
        }
        if is_local { client.no_proxy() } else { client }
    })?;
    Ok(cell.get_or_init(|| client).clone())
}

/// Requests something that is not in the table of operations, such as `/info`.
pub(super) async fn get<T>(
    node: &NodeArguments,
    path: &[&str],
    query: &impl Serialize,
) -> Result<NodeResponse<T>, RequestError> {
    let request = prepare(node, Method::GET, path)?.query(query);
    fetch(node, request).await.map(NodeResponse::new)
}

/// Asks a node for an operation. `arguments` are for the parameters of its route. `input` is sent as the query of a `GET`,
/// or as the body of a `POST`.
pub(super) async fn call<T>(
    node: &NodeArguments,
    operation: Operation,
    arguments: &[&str],
    input: &impl Serialize,
) -> Result<NodeResponse<T>, RequestError> {
    let request = prepare_call(node, operation, arguments, input)?;
    fetch(node, request).await.map(NodeResponse::new)
}

/// Like [`call`]. `with` can add headers and a timeout.
pub(super) async fn call_with<T>(
    node: &NodeArguments,
    operation: Operation,
    arguments: &[&str],
    input: &impl Serialize,
    with: impl FnOnce(RequestBuilder) -> RequestBuilder,
) -> Result<NodeResponse<T>, RequestError> {
    let request = with(prepare_call(node, operation, arguments, input)?);
    fetch(node, request).await.map(NodeResponse::new)
}

fn prepare_call(
    node: &NodeArguments,
    operation: Operation,
    arguments: &[&str],
    input: &impl Serialize,
) -> Result<RequestBuilder, RequestError> {
    let request = prepare(node, operation.method(), &operation.path(arguments))?;
    Ok(if operation.method() == Method::GET { request.query(input) } else { request.json(input) })
}

/// Adds the header `Idempotency-Key`, if there is a key.
pub(super) fn with_idempotency_key(request: RequestBuilder, key: Option<&str>) -> RequestBuilder {
    match key {
        Some(key) => request.header("idempotency-key", key.as_bytes()),
        None => request,
    }
}

/// Requests a list of all partitions and replicas page by page, and calls `visit` for each item. `query` returns the query for the page after
/// another one.
pub(super) async fn for_each<P: Page + DeserializeOwned, Q: Serialize>(
    node: &NodeArguments,
    operation: Operation,
    arguments: &[&str],
    query: impl Fn(String) -> Q,
    mut visit: impl FnMut(P::Item) -> Result<(), RequestError>,
) -> Result<(), RequestError> {
    let of_partition = async |node: &NodeArguments| {
        let mut after = String::new();
        loop {
            let page: NodeResponse<P> = call(node, operation, arguments, &query(after)).await?;
            let (items, next) = page.read()?.into_parts();
            items.into_iter().try_for_each(&mut visit)?;
            match next {
                Some(next) => after = next,
                None => return Ok(()),
            }
        }
    };
    on_each_node(node, of_partition).await.map(drop)
}

/// The part of `/info` that says what a runner executes.
#[derive(Deserialize)]
struct Info {
    nodes: InfoOfNodes,
}

#[derive(Deserialize)]
struct InfoOfNodes {
    runner: InfoOfRunner,
}

#[derive(Deserialize)]
struct InfoOfRunner {
    sagas: Vec<String>,
    effects: Vec<String>,
}

/// A kind of object that a runner executes.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Saga,
    Effect,
}

/// Fails if the runner has no saga or effect with this name. An empty list alone does not show this.
pub(super) async fn check_exists(node: &NodeArguments, kind: Kind, name: &str) -> Result<(), RequestError> {
    let info: NodeResponse<Info> = match get(node, &["info"], &()).await {
        // The caller is not allowed to read `/info`, so the name cannot be checked.
        Err(RequestError::Refused { status: 403, .. }) => return Ok(()),
        response => response?,
    };
    // The process may have no runner.
    let Ok(Info { nodes: InfoOfNodes { runner } }) = info.read() else { return Ok(()) };

    let (kind, names) = match kind {
        Kind::Saga => ("saga", runner.sagas),
        Kind::Effect => ("effect", runner.effects),
    };
    if names.iter().any(|known| known == name) {
        return Ok(());
    }

    let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let detail = format!("this runner has no {kind} `{name}`; it has: {known}");
    Err(RequestError::Refused { status: 404, code: format!("unknown_{kind}"), detail })
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::extract::Query;
    use cloudlysis_backends::admin::messages::effects::EffectsQuery;
    use cloudlysis_backends::admin::messages::sagas::InstancesQuery;
    use cloudlysis_core::effect::queries::Stage;

    /// The query string of a request.
    fn query_string(query: &impl Serialize) -> String {
        cloudlysis_io_nats::install_tls_provider();
        let url = url("http://127.0.0.1:1", &["admin"]).expect("a URL");
        let request = http::client(|client| client)
            .expect("a client")
            .get(url)
            .query(query)
            .build()
            .expect("a request");
        request.url().query().unwrap_or_default().to_owned()
    }

    /// Reads a query string as a node does.
    fn parsed<T: DeserializeOwned>(query: &str) -> T {
        let uri = format!("/admin?{query}").parse().expect("a URI");
        Query::try_from_uri(&uri).expect("the type of the query").0
    }

    #[test]
    fn a_node_reads_the_query_that_was_sent() {
        let saga = Some("a b&c".to_owned());
        let after = "k/ü".to_owned();
        let instances = InstancesQuery { saga, open: true, after, ..InstancesQuery::default() };
        let sent = query_string(&instances);
        assert_eq!(sent, "saga=a+b%26c&open=true&after=k%2F%C3%BC", "earlier releases refuse `by_hand`");
        assert_eq!(parsed::<InstancesQuery>(&sent), instances);
        let stage = Some(Stage::NeedsAttention);
        let effects = EffectsQuery {
            effect: None,
            stage,
            newest_first: false,
            after: String::new(),
            limit: Some(PAGE),
        };
        assert_eq!(parsed::<EffectsQuery>(&query_string(&effects)), effects);
        assert_eq!(query_string(&()), "");
    }

    #[test]
    fn ids_with_slashes_and_dots_are_escaped_or_moved_to_the_query() {
        let url = |path: &[&str]| url("http://127.0.0.1:1", path).expect("a URL").to_string();
        assert_eq!(
            url(&["admin", "sagas", "a/b %2E?", "pause"]),
            "http://127.0.0.1:1/admin/sagas/a%2Fb%20%252E%3F/pause"
        );
        assert_eq!(url(&["admin", "sagas", "..", "pause"]), "http://127.0.0.1:1/admin/sagas//pause?id=..");
        assert_eq!(url(&["admin", "sagas", "."]), "http://127.0.0.1:1/admin/sagas/?id=.");
        assert!(super::url("nowhere", &["admin"]).is_none());
    }

    #[test]
    fn a_payload_keeps_its_numbers() {
        assert_eq!(payload("{\"a\": 18446744073709551615}").expect("JSON")["a"], u64::MAX);
        let error = payload("{\"a\": [18446744073709551616]}").expect_err("too long");
        assert_eq!(error.exit_code(), 2);
        assert!(
            error.to_string().starts_with("--payload.a[0]: 18446744073709551616 does not fit"),
            "{error}"
        );
    }
}
