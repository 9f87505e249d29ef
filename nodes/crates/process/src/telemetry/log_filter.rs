//! The filter of the log, from `RUST_LOG`.
//!
//! The target of a log line is the module that writes it, so targets change when a module moves to another crate. A filter
//! that names a crate still selects the modules that were split from it.

use tracing_subscriber::EnvFilter;

/// Each target that users may have in a filter, and the targets that it selects too.
const ALIASES: [(&str, &[&str]); 3] = [
    ("cloudlysis_nodes::commands", &["cloudlysis_nodes::verbs", "cloudlysis_serve"]),
    (
        "cloudlysis_nodes",
        &[
            "cloudlysis_process",
            "cloudlysis_backends",
            "cloudlysis_gateway",
            "cloudlysis_serve",
            "cloudlysis_bench",
        ],
    ),
    ("cloudlysis_io_nats", &["cloudlysis_local"]),
];

/// The filter of the environment, or `default` if there is no valid one.
pub(super) fn from_environment(default: &str) -> EnvFilter {
    let filter = std::env::var(EnvFilter::DEFAULT_ENV).ok();
    let parsed = filter.and_then(|filter| EnvFilter::try_new(with_aliases(&filter)).ok());
    parsed.unwrap_or_else(|| EnvFilter::new(default))
}

/// Extends the filter: a directive for a target in `ALIASES` is repeated for each target that was split from it.
fn with_aliases(filter: &str) -> String {
    let mut directives = Vec::new();
    for directive in filter.split(',') {
        let alias = ALIASES.iter().find_map(|(old, new)| Some((*new, directive.strip_prefix(old)?)));
        if let Some((targets, rest)) = alias {
            directives.extend(targets.iter().map(|target| format!("{target}{rest}")));
        }
    }

    // Of two directives for one target the later one counts, and that must be the user's own.
    directives.push(filter.to_owned());
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    fn logs_debug(filter: &str, target: &str) -> bool {
        with_aliases(filter).parse::<Targets>().expect("a filter").would_enable(target, &Level::DEBUG)
    }

    #[test]
    fn a_crate_selects_the_modules_that_were_split_from_it() {
        assert!(logs_debug("cloudlysis_nodes=debug,info", "cloudlysis_gateway::gateway::commands"));
        assert!(logs_debug("info,cloudlysis_nodes::runner=debug", "cloudlysis_backends::runner"));
        assert!(logs_debug("cloudlysis_nodes::commands=debug", "cloudlysis_nodes::verbs::dev"));
        assert!(logs_debug("cloudlysis_io_nats::store=debug", "cloudlysis_local::store::writer"));

        assert!(!logs_debug("info,cloudlysis_nodes::runner=debug", "cloudlysis_backends::projection"));
        assert!(!logs_debug("cloudlysis_gateway=info,cloudlysis_nodes=debug", "cloudlysis_gateway::gateway"));
    }
}
