//! The files for the Helm chart: its values, and the Secrets that its pods name.

use super::Files;
use cloudlysis_core::wire::id::Name;
use serde_json::json;

/// The chart gives Prometheus the key with this name.
pub(super) const MONITOR_KEY: &str = "prometheus.key";

const SECRET: &str = "cloudlysis";
const EFFECT_SECRETS: &str = "cloudlysis-effects";

/// `files` must have those of the folder `node`.
pub(super) fn add_files(app: &Name, replicas: usize, files: &mut Files) {
    // A string in JSON is one in YAML too.
    let of_node = files
        .iter()
        .filter_map(|(path, text)| Some(format!("  {}: {}\n", path.strip_prefix("node/")?, json!(text))));
    let secrets = format!(
        "# `{SECRET}` has the files of the folder node, and `{EFFECT_SECRETS}` gets those of node/secrets.\n\
         {}stringData:\n{}---\n{}",
        secret(SECRET),
        String::from_iter(of_node),
        secret(EFFECT_SECRETS)
    );

    let values = format!(
        r#"# The values for the chart in deploy/kubernetes. In the folder that `setup` has written, run:
#
#   kubectl create --filename kubernetes/secrets.yaml
#   kubectl create secret generic {EFFECT_SECRETS} --from-file=node/secrets --dry-run=client --output yaml | kubectl replace --filename -
#   helm install NAME CHART --values kubernetes/values.yaml --set image.repository=REPOSITORY
app: "{app}"
image: {{ repository: cloudlysis }}
secret: {SECRET}
effectSecrets: {EFFECT_SECRETS}
all:
  replicas: {replicas}
  # Copy the backups out of the cluster.
  settings: {{ backup.to: /data/backup }}
"#
    );
    files.extend([
        ("kubernetes/secrets.yaml".to_owned(), secrets),
        ("kubernetes/values.yaml".to_owned(), values),
    ]);
}

fn secret(name: &str) -> String {
    format!("apiVersion: v1\nkind: Secret\nmetadata: {{ name: {name} }}\n")
}
