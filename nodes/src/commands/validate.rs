//! `cloudlysis validate`: checks the manifests of an application, and whether they declare all events of the stream.

use super::{CommandError, print, progress};
use crate::aggregate::unknown::{self, Example, Read, UnknownEventTypes};
use crate::application::{self, ApplicationError, Faults};
use crate::authentication::read_grants;
use crate::cli::ValidateArguments;
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::id::Name;
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{Connection, Options};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the progress of a search is printed.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

pub(super) async fn run(arguments: &ValidateArguments) -> Result<(), CommandError> {
    let checked = application::check(&arguments.application.app_dir, &arguments.application.overrides());
    let mut grants = None;
    let checked = checked.and_then(|(app, warnings)| {
        grants = arguments.grants.as_ref().map(|path| read_grants(path, Some(&app.roles))).transpose()?;
        Ok((app, warnings))
    });
    // With `--strict`, warnings are errors.
    let checked = match checked {
        Ok((_, warnings)) if arguments.strict && !warnings.is_empty() => {
            Err(ApplicationError::Faults(warnings))
        }
        other => other,
    };
    let (loaded, warnings) = match checked {
        Ok((app, warnings)) => (Ok(Arc::new(app)), Some(warnings)),
        Err(error) => (Err(error), None),
    };
    let warnings = warnings.filter(|warnings| !warnings.is_empty());
    let search_result = match (&loaded, &arguments.broker) {
        (Ok(app), Some(url)) => Some(search(app, url, arguments).await?),
        (Ok(_) | Err(_), _) => None,
    };
    let kinds = search_result.as_ref().map_or(0, |(unknown, _)| unknown.iter().len());
    if arguments.json {
        let faults = loaded.as_ref().err().map_or_else(|| json!([]), ApplicationError::to_json);
        let secrets: Vec<Value> =
            loaded.as_ref().map(|app| secrets(app)).unwrap_or_default().into_iter().map(json).collect();
        let warnings = warnings.as_ref().map_or_else(|| json!([]), Faults::to_json);
        let ok = loaded.is_ok() && kinds == 0;
        let mut report = json!({ "ok": ok, "faults": faults, "warnings": warnings, "secrets": secrets });
        report["without_role"] = loaded.as_ref().map(|app| app.without_role()).unwrap_or_default().into();
        if let Some((unknown, Read { places, of })) = &search_result {
            report["unknown_events"] = unknown.iter().map(unknown_event).collect();
            report["stream"] = json!({ "read": places, "of": of });
        }
        print(&report.to_string());
    }
    let app = loaded?;
    if !arguments.json {
        if let Some(warnings) = warnings {
            print(&warnings.to_string());
        }
        print(&format!("ok: {} ({})", app.name, contents(&app)));
        grants.iter().for_each(super::access::print_unusable_grants);
        for action in app.without_role() {
            print(&format!("  no role allows the {action}"));
        }
        for RequiredSecret { effect, header, secret } in secrets(&app) {
            print(&format!("  effect {effect}, header {header}: secret {secret}"));
        }
        if let Some((unknown, Read { places, of })) = &search_result {
            let note = if places < of { "; --messages-max limits the number" } else { "" };
            print(&format!("checked {places} of {of} sequences in the stream of events{note}"));
            if kinds > 0 {
                print(&format!("events that are not in the manifests:\n{unknown}"));
            }
        }
    }
    if kinds > 0 { Err(CommandError::UnknownEvents { kinds }) } else { Ok(()) }
}

/// Searches the stream for events that are not in the manifests.
async fn search(
    app: &Arc<App>,
    url: &Address,
    arguments: &ValidateArguments,
) -> Result<(UnknownEventTypes, Read), CommandError> {
    let connection = Connection::open(&Options {
        url: url.clone(),
        access: arguments.access.access(),
        name: "cloudlysis-validate".to_owned(),
        fail_fast: true,
        seed: u64::from(std::process::id()),
    })
    .await?;
    let mut printed = Instant::now();
    let print_progress = |Read { places, of }| {
        if printed.elapsed() >= PROGRESS_EVERY {
            printed = Instant::now();
            progress(&format!("checked {places} of {of} sequences in the stream of events"));
        }
    };
    Ok(unknown::search(&JetStreamClient::new(connection), app, arguments.messages_max, print_progress)
        .await?)
}

fn unknown_event((kind, event, Example { tenant, id, seq }): (&Name, &Name, &Example)) -> Value {
    json!({ "aggregate": kind, "event": event, "tenant_id": tenant, "id": id, "stream_seq": seq })
}

/// A secret that must exist when the runner starts.
struct RequiredSecret<'a> {
    effect: &'a str,
    header: &'a str,
    secret: &'a str,
}

fn secrets(app: &App) -> Vec<RequiredSecret<'_>> {
    let mut secrets = Vec::new();
    for (effect, definition) in &app.effects {
        for header in definition.secret_headers() {
            secrets.extend(header.secrets().map(|secret| RequiredSecret {
                effect: effect.as_str(),
                header: &header.name,
                secret: secret.as_str(),
            }));
        }
    }
    secrets
}

fn json(RequiredSecret { effect, header, secret }: RequiredSecret<'_>) -> Value {
    json!({ "effect": effect, "header": header, "secret": secret })
}

/// The number of manifests of each kind, as text.
pub(super) fn contents(app: &App) -> String {
    let count = |count: usize, kind: &str| format!("{count} {kind}{}", if count == 1 { "" } else { "s" });
    [
        count(app.aggregates.len(), "aggregate"),
        count(app.projections.len(), "projection"),
        count(app.sagas.len(), "saga"),
        count(app.schedules.len(), "schedule"),
        count(app.effects.len(), "effect"),
    ]
    .join(" · ")
}
