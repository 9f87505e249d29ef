//! What a NATS server says about itself at its monitoring port. The JetStream API tells none of it.

use serde_json::Value;

pub(super) const SYNC: &str = "Set `sync_interval: always` in the `jetstream` block of every NATS server.";

#[derive(Debug)]
pub(super) struct Server {
    name: String,
    /// `None` if its JetStream is off.
    pub(super) syncs: Option<bool>,
    /// The servers that vote in its cluster.
    voters: u64,
    /// The servers that it reaches, with itself. `None` if some of its routes are away, or if other clusters vote too.
    all_reached: Option<u64>,
    offline: Vec<String>,
}

impl Server {
    pub(super) fn of_varz(varz: &Value) -> Self {
        let config = &varz["jetstream"]["config"];
        let meta = &varz["jetstream"]["meta"];

        let reached = varz["remotes"].as_u64().unwrap_or_default() + 1;
        let routes = varz["cluster"]["urls"].as_array().map_or(0, Vec::len);
        let has_gateways = varz["gateway"]["name"].is_string();
        let reaches_all = routes >= 3 && reached >= routes as u64 && !has_gateways;

        let replicas = meta["replicas"].as_array().into_iter().flatten();
        let offline = replicas.filter(|replica| replica["offline"] == true);
        Self {
            name: varz["server_name"].as_str().unwrap_or_default().to_owned(),
            syncs: config.is_object().then(|| config["sync_always"] == true),
            voters: meta["cluster_size"].as_u64().unwrap_or_default(),
            all_reached: reaches_all.then_some(reached),
            offline: offline.filter_map(|replica| Some(replica["name"].as_str()?.to_owned())).collect(),
        }
    }

    /// A server that has started with another name counts twice. Then the cluster has no vote to spare.
    pub(super) fn surplus_voters(&self) -> Option<String> {
        let reached = self.all_reached.filter(|reached| *reached < self.voters)?;
        let offline = if self.offline.is_empty() { "unknown".to_owned() } else { self.offline.join(", ") };
        Some(format!(
            "its cluster counts {} servers, but has only {reached}, so one failure can stop it. This server is `{}`; offline: {}",
            self.voters,
            self.name.escape_debug(),
            offline.escape_debug()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn server(remotes: u64, cluster_size: u64) -> Server {
        let replicas = json!([{ "name": "b", "current": true }, { "name": "c-new", "offline": true }]);
        Server::of_varz(&json!({
            "server_name": "a", "remotes": remotes, "gateway": {}, "cluster": { "urls": ["a:6222", "b:6222", "c:6222"] },
            "jetstream": { "config": { "sync_always": true }, "meta": { "cluster_size": cluster_size, "replicas": replicas } },
        }))
    }

    #[test]
    fn a_server_that_counts_twice_is_named_but_one_that_is_only_away_is_not() {
        assert!(server(2, 4).surplus_voters().is_some_and(|problem| problem.ends_with("offline: c-new")));
        assert_eq!([server(2, 3), server(1, 3)].map(|server| server.surplus_voters()), [None, None]);
    }

    #[test]
    fn a_server_without_jetstream_says_nothing_about_syncs() {
        assert_eq!(Server::of_varz(&json!({ "jetstream": {} })).syncs, None);
        assert_eq!(Server::of_varz(&json!({ "jetstream": { "config": {} } })).syncs, Some(false));
    }
}
