//! `cloudlysis validate`: checks the manifests of an application, and whether they can read the events of the stream.

use super::{VerbError, print, progress};
use crate::cli::ValidateArguments;
use cloudlysis_backends::aggregate::unknown::{self, Example, Found, Read};
use cloudlysis_core::access::grants::Grants;
use cloudlysis_core::manifest::{App, HttpOptions, SecretPart};
use cloudlysis_core::source::SourceFile;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_gateway::authentication::read_grants;
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{Connection, Options};
use cloudlysis_io_nats::discovery::discover;
use cloudlysis_io_nats::versions::VERSION_BYTES_MAX;
use cloudlysis_process::application::{self, ApplicationError, Diagnostics};
use cloudlysis_simulator::Suite;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the progress of a search is printed.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);
const UNREADABLE_SHOWN: usize = 10;

/// An application without errors.
struct ValidApplication {
    app: Arc<App>,
    warnings: Diagnostics,
    grants: Option<Grants>,
}

pub(super) async fn run(arguments: &ValidateArguments) -> Result<(), VerbError> {
    let valid = match load(arguments) {
        Ok(valid) => valid,
        Err(error) => {
            if arguments.json {
                print(&json_of_error(&error).to_string());
            }
            return Err(error.into());
        }
    };

    let searched = match &arguments.broker {
        Some(url) => Some(search(&valid.app, url, arguments).await?),
        None => None,
    };
    let result = searched.as_ref().map_or(Ok(()), check_found);

    if arguments.json {
        print(&json_report(&valid, searched.as_ref(), result.is_ok()).to_string());
    } else {
        print_report(&valid, searched.as_ref());
    }
    result
}

fn check_found(Found { unknown, unreadable, .. }: &Found) -> Result<(), VerbError> {
    match (unknown.iter().len(), unreadable.len()) {
        (0, 0) => Ok(()),
        (0, aggregates) => Err(VerbError::UnreadableEvents { aggregates }),
        (kinds, _) => Err(VerbError::UnknownEvents { kinds }),
    }
}

fn load(arguments: &ValidateArguments) -> Result<ValidApplication, ApplicationError> {
    let folder = &arguments.application.app_dir;
    let manifests = application::read_manifests(folder)?;
    let (app, mut warnings) = application::load_files(&manifests, &arguments.application.overrides())?;
    let app = Arc::new(app);
    let grants = arguments.grants.as_ref().map(|path| read_grants(path, Some(&app.roles))).transpose()?;

    // A node still loads these, because earlier releases did.
    if let Some(errors) = warnings.take_certain() {
        return Err(ApplicationError::Diagnostics(errors));
    }

    let bytes = cloudlysis_core::json::encode(&app.stored()).len();
    if bytes > VERSION_BYTES_MAX {
        return Err(ApplicationError::TooLarge { path: folder.clone(), bytes, max: VERSION_BYTES_MAX });
    }

    warnings.append(application::unread_files(folder));
    warnings.append(check_tests(folder, &app, &manifests));

    // With `--strict`, warnings are errors.
    if arguments.strict && !warnings.is_empty() {
        return Err(ApplicationError::Diagnostics(warnings));
    }
    Ok(ValidApplication { app, warnings, grants })
}

/// The mistakes in the tests and the simulations.
fn check_tests(folder: &Path, app: &Arc<App>, manifests: &[SourceFile]) -> Diagnostics {
    // `test` and `simulate` report files that cannot be read.
    let files = application::TEST_FOLDERS
        .map(|name| application::read_within(folder, name).unwrap_or_default())
        .concat();

    Diagnostics::of(Suite::check(app, manifests, &files), &files)
}

fn json_of_error(error: &ApplicationError) -> Value {
    json!({ "ok": false, "faults": error.to_json(), "warnings": [], "secrets": [], "without_role": [], "advice": [] })
}

/// The report for `--json`. `searched` is `None` without a broker; `ok` is false if the stream has events that cannot be read.
fn json_report(valid: &ValidApplication, searched: Option<&Found>, ok: bool) -> Value {
    let secrets: Vec<Value> = secrets(&valid.app).into_iter().map(json_of_secret).collect();
    let mut report =
        json!({ "ok": ok, "faults": [], "warnings": valid.warnings.to_json(), "secrets": secrets });
    report["without_role"] = valid.app.without_role().into();
    report["advice"] = advice(&valid.app).collect();

    if let Some(Found { unknown, unreadable, read: Read { places, of } }) = searched {
        report["unknown_events"] = unknown.iter().map(unknown_event).collect();
        let to_json = |(kind, seq, why): &_| json!({ "aggregate": kind, "stream_seq": seq, "problem": why });
        report["unreadable_events"] = unreadable.iter().map(to_json).collect();
        report["stream"] = json!({ "read": places, "of": of });
    }
    report
}

fn advice(app: &App) -> impl Iterator<Item = String> {
    app.advice_for_queries().into_iter().chain(app.advice_for_erasures())
}

fn print_report(valid: &ValidApplication, searched: Option<&Found>) {
    let ValidApplication { app, warnings, grants } = valid;
    if !warnings.is_empty() {
        print(&warnings.to_string());
    }
    print(&format!("ok: {} ({})", app.name, contents(app)));

    if let Some(grants) = grants {
        super::access::print_unusable_grants(grants);
    }
    for action in app.without_role() {
        print(&format!("  no role allows the {action}"));
    }
    for advice in advice(app) {
        print(&format!("  {advice}"));
    }
    for RequiredSecret { user: (manifest, user), place: (kind, name), secret, is_per_tenant } in secrets(app)
    {
        let owner = if is_per_tenant { " of each tenant" } else { "" };
        print(&format!("  {manifest} {user}, {kind} {name}: secret {secret}{owner}"));
    }

    if let Some(Found { unknown, unreadable, read: Read { places, of } }) = searched {
        let note = if places < of { "; --messages-max limits the number" } else { "" };
        print(&format!("checked {places} of {of} sequences in the stream of events{note}"));
        if unknown.iter().len() > 0 {
            print(&format!("events that are not in the manifests:\n{unknown}"));
        }
        for (kind, seq, why) in unreadable.iter().take(UNREADABLE_SHOWN) {
            print(&format!("a `{kind}` cannot be read at sequence {seq}: {why}"));
        }
    }
}

/// Searches the stream for events that the manifests cannot read.
async fn search(app: &Arc<App>, url: &Address, arguments: &ValidateArguments) -> Result<Found, VerbError> {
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
    let broker = discover(&JetStreamClient::new(connection), &[PlatformStream::AggregateEvents]).await;
    Ok(unknown::search(&broker, app, arguments.messages_max, print_progress).await?)
}

fn unknown_event((kind, event, Example { tenant, id, seq }): (&Name, &Name, &Example)) -> Value {
    json!({ "aggregate": kind, "event": event, "tenant_id": tenant, "id": id, "stream_seq": seq })
}

/// A secret that must exist when its node starts, or when a tenant first needs it.
struct RequiredSecret<'a> {
    /// `effect` or `webhook`, and its name.
    user: (&'a str, &'a str),
    /// `header` or `field`, and its name.
    place: (&'a str, &'a str),
    secret: &'a str,
    is_per_tenant: bool,
}

fn secrets(app: &App) -> Vec<RequiredSecret<'_>> {
    let mut secrets = Vec::new();
    for (effect, definition) in &app.effects {
        let headers =
            definition.secret_headers().iter().map(|header| (("header", &*header.name), &header.parts));
        let credentials = definition.http_options().into_iter().flat_map(HttpOptions::credentials);
        let fields = credentials.map(|credential| (("field", credential.field), &credential.parts));

        for (place, parts) in headers.chain(fields) {
            secrets.extend(secrets_in(parts, ("effect", effect.as_str()), place));
        }
    }

    for (webhook, definition) in &app.webhooks {
        let key = &definition.verify.secret;
        secrets.extend(secrets_in(&key.parts, ("webhook", webhook.as_str()), ("field", key.field)));
    }
    secrets
}

fn secrets_in<'a>(
    parts: &'a [SecretPart],
    user: (&'a str, &'a str),
    place: (&'a str, &'a str),
) -> impl Iterator<Item = RequiredSecret<'a>> {
    parts.iter().filter_map(move |part| {
        let (SecretPart::Secret(name) | SecretPart::TenantSecret(name)) = part else { return None };
        let is_per_tenant = matches!(part, SecretPart::TenantSecret(_));
        Some(RequiredSecret { user, place, secret: name.as_str(), is_per_tenant })
    })
}

fn json_of_secret(
    RequiredSecret { user: (manifest, user), place: (kind, name), secret, is_per_tenant }: RequiredSecret<'_>,
) -> Value {
    let mut json = json!({ manifest: user, kind: name, "secret": secret });
    if is_per_tenant {
        json["per_tenant"] = true.into();
    }
    json
}

/// The number of manifests of each kind, as text.
pub(super) fn contents(app: &App) -> String {
    let count = |count: usize, kind: &str| format!("{count} {kind}{}", if count == 1 { "" } else { "s" });
    let mut counts = vec![
        count(app.aggregates.len(), "aggregate"),
        count(app.projections.len(), "projection"),
        count(app.sagas.len(), "saga"),
        count(app.schedules.len(), "schedule"),
        count(app.effects.len(), "effect"),
    ];
    counts.extend((!app.webhooks.is_empty()).then(|| count(app.webhooks.len(), "webhook")));
    counts.join(" · ")
}
