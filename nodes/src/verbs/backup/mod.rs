//! `cloudlysis backup`: saves the stores of running nodes, and then the streams.
//!
//! The order matters. A store that is older than the streams reads on from its checkpoints. A newer one would find that
//! messages are lost, and halt. The runners and the streams are saved at one moment (`moment`).

mod folder;
mod moment;
pub(super) mod restore;
mod streams;

pub(super) use folder::{is_complete, origin};

use super::installation::{self, NodeInfo, StoreInfo};
use super::partition::gaps::Gap;
use super::request::RequestError;
use super::{VerbError, exit, print, progress, tenant};
use crate::cli::{BackupArguments, NodeArguments};
use cloudlysis_core::partitions::SplitError;
use cloudlysis_core::wire::stream::{APPLICATION_METADATA, ConsumerRole, OWNER_METADATA, PlatformStream};
use cloudlysis_io_nats::archive::{self, ArchiveError};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::erasure::members::Members;
use cloudlysis_io_nats::journal;
use cloudlysis_io_nats::store::CopyError;
use cloudlysis_process::settings::NodeKind;
use folder::{Contents, FORMAT, Folder, STORES, STREAMS, SavedFile};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::time::Duration;
use thiserror::Error;

/// The streams that exist only in some installations. They come last, because they describe the others.
const OPTIONAL_STREAMS: [&str; 4] =
    ["KV_TENANT_PLACEMENT", "KV_TENANT_ERASURE", "KV_APPLICATION", "ACCESS_AUDIT"];
const ATTEMPTS_MAX: usize = 3;
const HANDOVER_WITHIN: Duration = Duration::from_secs(5);

#[derive(Debug, Error)]
pub enum BackupError {
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    #[error("--to: {} is not empty; each backup needs a new folder", .0.display())]
    NotEmpty(PathBuf),
    #[error("--from: {} has no file backup.json: it is not a backup, or the backup was interrupted", .0.display())]
    NoBackup(PathBuf),
    #[error("--from: {} is not a folder", .0.display())]
    NoFolder(PathBuf),
    #[error("{} cannot be used: {detail}", path.display())]
    Damaged { path: PathBuf, detail: String },
    #[error("{node}: {source}{}", hint(source))]
    Node { node: String, source: RequestError },
    #[error("--node {node}: {detail}")]
    Unsuitable { node: String, detail: String },
    #[error("--node {node}: another address names a store `{store}` too")]
    Twice { node: String, store: String, can_move: bool },
    #[error(
        "--node does not name the runners that own the consumers {0}; add their addresses, or use --partial to make a backup \
         without them. If a runner is gone for good, use `cloudlysis member retire`"
    )]
    RunnersMissing(String),
    #[error(
        "--node names no runner; add its address, or use --partial to make a backup without sagas and effects"
    )]
    NoRunner,
    #[error(
        "{0}; repair that as docs/operations/recovery.md says, or use --partial to make a backup without them"
    )]
    Gap(Gap),
    #[error("stream {stream}: {source}")]
    Stream { stream: String, source: ArchiveError },
    #[error("stream {0} does not exist on this NATS server; check --broker")]
    NoStream(String),
    #[error("store {store}: {source}")]
    Store { store: String, source: CopyError },
    #[error("--store: the backup has no store `{store}`; it has: {all}")]
    NoStore { store: String, all: String },
    #[error("--data: the backup has no stores")]
    NoStores,
    #[error(
        "{} exists already; a restore replaces nothing, so move it away first, or name the other stores with --store",
        .0.display()
    )]
    StoreExists(PathBuf),
    #[error(
        "stream {0} exists, but lacks messages of the backup; a restore replaces nothing, so stop all nodes and delete all \
         streams of the application first (`nats stream rm`)"
    )]
    StreamExists(String),
}

impl BackupError {
    fn is_handover(&self) -> bool {
        matches!(self, Self::Node { source: RequestError::Refused { code, .. }, .. } if code == "not_owner")
            || matches!(self, Self::Twice { can_move: true, .. })
    }

    pub(super) const fn exit_code(&self) -> u8 {
        match self {
            Self::Node { source, .. } => source.exit_code(),
            Self::Stream {
                source: ArchiveError::NoResponse | ArchiveError::NotReplicated { .. }, ..
            } => exit::UNAVAILABLE,
            Self::File { .. } | Self::Stream { .. } | Self::Store { .. } => exit::FAILED,
            Self::Damaged { .. }
            | Self::Unsuitable { .. }
            | Self::Twice { .. }
            | Self::RunnersMissing(_)
            | Self::NoRunner
            | Self::Gap(_) => exit::INVALID,
            Self::NoBackup(_)
            | Self::NoFolder(_)
            | Self::NoStream(_)
            | Self::NoStore { .. }
            | Self::NoStores => exit::NOT_FOUND,
            Self::NotEmpty(_) | Self::StoreExists(_) | Self::StreamExists(_) => exit::CONFLICT,
        }
    }
}

fn hint(error: &RequestError) -> &'static str {
    let is_unauthenticated = matches!(error, RequestError::Refused { status: 401, .. });
    if is_unauthenticated {
        "; a backup needs the admin token, and an address of `serve all` or those of the runners"
    } else {
        ""
    }
}

fn stream_error(stream: &str) -> impl FnOnce(ArchiveError) -> BackupError + use<> {
    let stream = stream.to_owned();
    |source| BackupError::Stream { stream, source }
}

fn node_error(node: &NodeArguments) -> impl Fn(RequestError) -> BackupError {
    |source| BackupError::Node { node: node.node.to_string(), source }
}

/// Prints what was done with one store or stream.
fn report(is_json: bool, result: &str, part: &str, SavedFile { name, bytes, .. }: &SavedFile) {
    let kind = part.trim_end_matches('s');
    if is_json {
        print(&json!({ "result": result, "kind": kind, "name": name, "bytes": bytes }).to_string());
    } else {
        let mib = *bytes as f64 / f64::from(1 << 20);
        print(&format!("{result:8}  {kind:6}  {name:20}  {mib:9.1} MiB"));
    }
}

/// A node whose store is saved.
struct Source {
    node: NodeArguments,
    kind: String,
    folder: String,
    store_id: String,
    version: String,
    has_journal_in_stream: bool,
}

/// The stores of a node, if they can be saved with the streams of `application`. A standby is left out.
fn sources_of(node: &NodeArguments, info: &NodeInfo, application: &str) -> Result<Vec<Source>, BackupError> {
    if info.standby_of.is_some() {
        return Ok(Vec::new());
    }
    let has_journal_in_stream = info.has_journal_in_stream();

    let unsuitable =
        |detail: &str| BackupError::Unsuitable { node: node.node.to_string(), detail: detail.to_owned() };
    if info.starting {
        return Err(unsuitable("the node is starting; try again when it is ready"));
    }

    match info.nodes.len() {
        _ if info.has_all_roles() => {}
        1 if info.nodes.contains_key("sink") => {
            return Err(unsuitable("a sink needs no backup: it builds its views and tables again"));
        }
        1 => {}
        0 => return Err(unsuitable("a gateway has no store; name the runners and projection nodes")),
        _ => return Err(unsuitable("to back up `cloudlysis dev`, stop it and copy its data directory")),
    }

    // The name is empty if the streams do not record their application.
    if !application.is_empty() && info.application != application {
        return Err(unsuitable(&format!(
            "it runs `{}`, but the streams belong to `{application}`",
            info.application
        )));
    }

    let source = |(kind, store): (&str, &StoreInfo)| {
        let folder = store.folder.clone().ok_or_else(|| unsuitable("its release cannot make backups"))?;
        Ok(Source {
            node: NodeArguments { target: Some(folder.clone()), ..node.clone() },
            kind: kind.to_owned(),
            folder,
            store_id: store.store.clone(),
            version: info.version.clone(),
            has_journal_in_stream,
        })
    };
    // Each process of `serve all` builds its other stores again.
    info.stores()
        .into_iter()
        .filter(|(kind, _)| *kind == "runner" || !info.has_all_roles())
        .map(source)
        .collect()
}

/// The number of journals in streams. During a split, the stores could miss a tenant or have it twice.
async fn count_partitions(broker: &JetStreamClient) -> Result<usize, VerbError> {
    let layouts = journal::layouts(broker).await?;
    let partitions = Vec::from_iter(layouts.values().flat_map(|layout| &layout.0));
    match partitions.iter().find(|(_, partition)| partition.splits_from().is_some()) {
        Some((number, _)) => Err(SplitError::Unfinished(**number).into()),
        None => Ok(partitions.len()),
    }
}

/// Checks that the backup has every runner that owns a consumer or is a member, unless it is partial. Projection nodes are optional.
async fn check_runners(
    broker: &JetStreamClient,
    sources: &[Source],
    is_partial: bool,
) -> Result<(), VerbError> {
    let has_journals = sources.iter().any(|source| source.has_journal_in_stream);
    if has_journals
        && !is_partial
        && let Some(gap) = Gap::all(broker).await?.pop()
    {
        return Err(BackupError::Gap(gap).into());
    }

    let consumers = cloudlysis_serve::streams::consumers(broker).await?;
    let members = Members::new(broker.clone()).missing_from(&consumers).await?;
    let owners =
        consumers.iter().map(|consumer| (&consumer.name, consumer.config.metadata.get(OWNER_METADATA)));

    let mut missing = BTreeSet::new();
    for (consumer, owner) in owners.chain(members.iter().map(|member| (&member.name, Some(&member.store)))) {
        let is_of_runner = !ConsumerRole::Projection.is_of(consumer);
        let is_owner_saved = sources.iter().any(|source| Some(&source.store_id) == owner);
        if is_of_runner && !is_owner_saved {
            missing.insert(consumer.as_str());
        }
    }

    let missing = Vec::from_iter(missing).join(", ");
    if !missing.is_empty() {
        if !is_partial {
            return Err(BackupError::RunnersMissing(missing).into());
        }
        progress(&format!("warning: the backup lacks the runners of {missing}"));
    }

    // The check above is not enough: there are no consumers between a restore and the start of the nodes.
    if !is_partial && sources.iter().all(|source| source.kind != "runner") {
        return Err(BackupError::NoRunner.into());
    }
    Ok(())
}

/// The name of the application to which the streams belong. It is empty if they do not record it.
async fn application_of_streams(broker: &JetStreamClient) -> Result<String, BackupError> {
    let name = broker.stream(PlatformStream::AggregateEvents);
    let events = archive::describe(broker, name)
        .await
        .map_err(stream_error(name))?
        .ok_or_else(|| BackupError::NoStream(name.to_owned()))?;
    Ok(events.config["metadata"][APPLICATION_METADATA].as_str().unwrap_or_default().to_owned())
}

/// The stores of the named nodes and of their peers, by their names. Beside the owner of a journal in a stream, a node may be silent: it is probably a lost standby.
async fn inspect_nodes(arguments: &BackupArguments, application: &str) -> Result<Vec<Source>, BackupError> {
    let mut of_processes = BTreeMap::new();
    let mut sources = Vec::new();
    let mut silent = Vec::new();
    let mut nodes = VecDeque::from(arguments.nodes.nodes.clone());
    let mut addresses = BTreeSet::from_iter(nodes.iter().map(|node| node.as_str().to_owned()));

    while let Some(node) = nodes.pop_front() {
        let mut found: BTreeMap<String, Source> = BTreeMap::new();
        for address in installation::each_address(&node).await {
            let at = arguments.nodes.at(&address).of_role(NodeKind::Runner);
            let info = match NodeInfo::of(&at).await.map_err(node_error(&at)) {
                Err(error @ BackupError::Node { source: RequestError::NoResponse { .. }, .. }) => {
                    silent.push(error);
                    continue;
                }
                info => info?,
            };

            let unknown = info.peers.iter().filter(|peer| addresses.insert((*peer).clone()));
            nodes.extend(unknown.map(|peer| peer.as_str().into()));

            let stores = sources_of(&at, &info, application)?;
            match info.host.as_ref().filter(|_| info.has_all_roles()) {
                // The address by which the peers know a process comes last. That of the user may be a load balancer.
                Some(host) => drop(of_processes.insert(host.process.clone(), stores)),
                // Aggregate nodes behind one host name have equal stores, and one is enough.
                None => found.extend(stores.into_iter().map(|source| (source.folder.clone(), source))),
            }
        }
        sources.extend(found.into_values());
    }
    sources.extend(of_processes.into_values().flatten());

    sources.sort_by(|one, other| one.folder.cmp(&other.folder));
    if let Some([_, twice]) = sources.windows(2).find(|pair| pair[0].folder == pair[1].folder) {
        return Err(BackupError::Twice {
            node: twice.node.node.to_string(),
            store: twice.folder.clone(),
            can_move: twice.has_journal_in_stream,
        });
    }

    for error in silent {
        if !sources.iter().any(|source| source.has_journal_in_stream) {
            return Err(error);
        }
        progress(&format!("warning: this node is left out: {error}"));
    }
    Ok(sources)
}

/// Makes a backup. It begins again if a partition gets another owner before its store is saved.
pub(super) async fn run(arguments: BackupArguments) -> Result<(), VerbError> {
    let (broker, _) = tenant::open(&arguments.broker).await?;
    for _ in 1..ATTEMPTS_MAX {
        match attempt(&broker, &arguments).await {
            Err(VerbError::Backup(error))
                if error.is_handover() || may_be_taken_over(&error, &broker).await =>
            {
                progress(&format!("{error}; beginning again"))
            }
            result => return result,
        }
        tokio::time::sleep(HANDOVER_WITHIN).await;
    }
    attempt(&broker, &arguments).await
}

/// Whether a node is silent whose partitions another one can take over.
async fn may_be_taken_over(error: &BackupError, broker: &JetStreamClient) -> bool {
    matches!(error, BackupError::Node { source: RequestError::NoResponse { .. }, .. })
        && count_partitions(broker).await.is_ok_and(|count| count > 0)
}

async fn attempt(broker: &JetStreamClient, arguments: &BackupArguments) -> Result<(), VerbError> {
    let application = application_of_streams(broker).await?;
    let sources = inspect_nodes(arguments, &application).await?;
    check_runners(broker, &sources, arguments.partial).await?;

    let folder = Folder::create(&arguments.to)?;
    let started_at = Clock::default().now().wall.rfc3339();
    let contents = Contents {
        format: FORMAT,
        application,
        started_at,
        partial: arguments.partial,
        exact: false,
        stores: Vec::new(),
        streams: Vec::new(),
    };
    save(broker, sources, &folder, contents, arguments.broker.json).await.inspect_err(|_| folder.clear())?;
    progress(&format!("the backup in {} is complete", arguments.to.display()));
    Ok(())
}

/// Saves the stores and then the streams, adds each to `contents`, and writes that as `backup.json` at the end.
async fn save(
    broker: &JetStreamClient,
    sources: Vec<Source>,
    folder: &Folder,
    mut contents: Contents,
    is_json: bool,
) -> Result<(), VerbError> {
    let has_journals = sources.iter().any(|source| source.has_journal_in_stream);
    let partitions = if has_journals { count_partitions(broker).await? } else { 0 };

    let (runners, others): (Vec<_>, Vec<_>) = sources.into_iter().partition(|source| source.kind == "runner");
    for source in &others {
        contents.stores.push(moment::save_store(folder, source).await?);
    }

    let moment = moment::save(broker, &runners, folder).await?;
    contents.exact = moment.is_exact && !contents.partial;
    contents.stores.extend(moment.stores);
    contents.streams.extend(moment.streams);
    if has_journals && count_partitions(broker).await? != partitions {
        return Err(VerbError::Conflict("a partition was split during the backup: try again".to_owned()));
    }
    if !moment.is_exact {
        progress(
            "warning: a runner could not be held, because it is of an earlier release, has lost its partition, or waited too \
             long; after a restore, more instances need a decision",
        );
    }

    for stream in OPTIONAL_STREAMS {
        if archive::describe(broker, stream).await.map_err(stream_error(stream))?.is_some() {
            contents.streams.push(moment::save_stream(broker, stream, folder).await?);
        }
    }

    contents.stores.iter().for_each(|store| report(is_json, "saved", STORES, &store.file));
    contents.streams.iter().for_each(|stream| report(is_json, "saved", STREAMS, &stream.file));
    Ok(folder.finish(&contents)?)
}
