//! Spans for an OpenTelemetry collector. With the feature `otlp` they are exported ([`exported`]). Without it, a node warns
//! if a collector is configured.

#[cfg(feature = "otlp")]
pub(crate) mod exported;

use crate::world::{SHOP, cloudlysis_in};

pub(crate) async fn a_collector_without_the_otlp_feature_is_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    let warnings = async |environment: &[&str], arguments: &[&str]| {
        let [environment, arguments] = [environment, arguments]
            .map(|words| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>());
        let mut process = cloudlysis_in(&environment, "node", &arguments, dir.path());
        assert_eq!(process.exit().await.code(), Some(0), "{}", process.log());
        process.log().lines().filter(|line| line.contains("without the feature `otlp`")).count()
    };
    let gateway = ["serve", "gateway", SHOP, "--dump-config"];
    let collector = ["OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:9"];
    assert_eq!(warnings(&collector, &gateway).await, usize::from(!cfg!(feature = "otlp")));
    assert_eq!(warnings(&[], &gateway).await, 0);
    // `validate` has no spans, so it prints no warning.
    assert_eq!(warnings(&collector, &["validate", SHOP]).await, 0);
}
