//! The names of projection nodes and sinks. A name selects the store and the consumers of a node.
//!
//! Acknowledgements cross a leaf link, and count for the consumers with the same name in both regions. Then the deletion of
//! erased events would not wait for a view that lags. So a new node on a mirror is the replica [`MIRROR`], unless it has another name.

use cloudlysis_process::random::random;
use cloudlysis_process::settings::{Key, NodeKind, PlacementFrom, Settings};
use std::path::Path;

pub(crate) const MIRROR: &str = "mirror";
/// Without a name, a sink would have the consumers of the projection node.
const SINK: &str = "postgres";

/// The settings of a process, with the name of its only role.
pub(crate) fn of_process(settings: Settings) -> Settings {
    match settings.node() {
        NodeKind::Projection => with_mirror_name(with_replica_name(settings)),
        NodeKind::Sink => with_sink_name(settings),
        NodeKind::Aggregate | NodeKind::Runner | NodeKind::Gateway | NodeKind::All => settings,
    }
}

/// A node keeps the name with its store, also after the mirror was promoted.
fn with_mirror_name(settings: Settings) -> Settings {
    let named = settings.of_replica(MIRROR);
    let has_store = Path::new(settings.text(Key::Data)).join(named.store_name()).exists();
    if has_store && settings.text(Key::Replica).is_empty() { named } else { settings }
}

fn with_sink_name(settings: Settings) -> Settings {
    let settings = with_replica_name(settings);
    if settings.text(Key::Replica).is_empty() { settings.of_replica(SINK) } else { settings }
}

/// The settings of the sink in `serve all`. `None` if none of them is given.
pub(crate) fn of_sink_beside_others(settings: &Settings) -> Option<Settings> {
    let keys = [Key::PostgresUrl, Key::PostgresUrlFile, Key::PostgresViews];
    if keys.iter().all(|key| settings.text(*key).is_empty()) {
        return None;
    }

    // With the name of the projection node, it would have the same consumers.
    let of_sink = settings.of_role(NodeKind::Sink);
    Some(match settings.text(Key::Replica) {
        "" => with_sink_name(of_sink),
        name => of_sink.of_replica(&format!("{name:.43}_sink")),
    })
}

/// With `auto_replica`, a projection node has the name of the store that it has created before, or else a random one.
///
/// The name of a node with a range of hashes begins with that part. So with another part, it builds another store.
pub(crate) fn with_replica_name(settings: Settings) -> Settings {
    let part = match settings.placement() {
        PlacementFrom::Hash(part) => format!("{}of{}_", part.number, part.count),
        PlacementFrom::All | PlacementFrom::Bucket | PlacementFrom::Map(_) => String::new(),
    };

    let given = settings.text(Key::Replica);
    if given.is_empty() && settings.is_on(Key::AutoReplica) {
        settings.of_replica(&automatic_name(&settings, &format!("{part}auto_")))
    } else if part.is_empty() {
        settings
    } else {
        settings.of_replica(format!("{part}{given:.41}").trim_end_matches('_'))
    }
}

fn automatic_name(settings: &Settings, start: &str) -> String {
    let prefix = settings.of_replica(start).store_name();
    let folders = std::fs::read_dir(settings.text(Key::Data)).into_iter().flatten().flatten();
    let ids = folders.filter_map(|folder| {
        let name = folder.file_name();
        u32::from_str_radix(name.to_str()?.strip_prefix(&prefix)?, 16).ok()
    });
    let id = ids.min().unwrap_or_else(|| u32::from_be_bytes(random()));
    format!("{start}{id:08x}")
}
