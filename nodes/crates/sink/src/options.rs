//! Reads the settings of a sink, and checks them against the application.

use crate::columns::{Layout, NAME_BYTES_MAX};
use crate::connect::Database;
use crate::error::AccessError;
use crate::sql::RECORDS;
use cloudlysis_core::manifest::{App, Subject};
use cloudlysis_core::source::suggest::closest;
use cloudlysis_core::wire::id::Name;
use cloudlysis_process::settings::{Key, Settings};
use std::time::Duration;
use thiserror::Error;

#[derive(Debug)]
pub struct Options {
    pub(crate) database: Database,
    pub(crate) targets: Vec<Target>,
    /// The sink is not ready while a table is further behind its view.
    pub(crate) lag_max: Option<Duration>,
}

/// A view and its table.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) application: Name,
    pub(crate) renamed_from: Option<Name>,
    pub(crate) partition: u32,
    pub(crate) view: Name,
    pub(crate) schema: String,
    pub(crate) table: String,
    /// The columns for the current manifest.
    pub(crate) layout: Layout,
}

#[derive(Debug, Error)]
pub enum OptionsError {
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error("`postgres.views` is empty: name a view with --view")]
    NoViews,
    #[error("`postgres.views`: the application has no view `{view}`{hint}")]
    UnknownView { view: String, hint: String },
    #[error("`postgres.views` has the {kind} `{name}` twice")]
    Twice { kind: &'static str, name: String },
    #[error(
        "`postgres.views`: `{0}` cannot be the name of a table, which has 1 to {NAME_BYTES_MAX} bytes, no dot, and is not \
         `{RECORDS}`: choose one with VIEW=TABLE, and its schema with `postgres.schema`"
    )]
    TableName(String),
    #[error("`postgres.schema` must have at most {NAME_BYTES_MAX} bytes, and no control characters")]
    SchemaName,
}

impl Options {
    /// The name of a table in the report of an erasure.
    pub(crate) fn name_of(&self, Target { schema, table, partition, .. }: &Target) -> String {
        let name = format!("table {schema}.{table} in {}", self.database.address);
        if *partition == 0 { name } else { format!("{name}, partition {partition}") }
    }

    /// # Errors
    /// If a setting is invalid, or names a view that the application does not have.
    pub fn read(settings: &Settings, app: &App) -> Result<Self, OptionsError> {
        let mut targets: Vec<Target> = Vec::new();
        for item in settings.list(Key::PostgresViews) {
            let target = Target::read(item, settings, app)?;
            if targets.iter().any(|other| other.view == target.view) {
                return Err(OptionsError::Twice { kind: "view", name: target.view.to_string() });
            }
            if targets.iter().any(|other| other.table == target.table) {
                return Err(OptionsError::Twice { kind: "table", name: target.table });
            }
            targets.push(target);
        }
        if targets.is_empty() {
            return Err(OptionsError::NoViews);
        }

        let lag_max = Some(settings.time(Key::ReadyLagMsMax)).filter(|max| !max.is_zero());
        Ok(Self { database: Database::read(settings)?, targets, lag_max })
    }

    #[must_use]
    pub fn has_view(&self, view: &Name) -> bool {
        self.targets.iter().any(|target| target.view == *view)
    }
}

impl Target {
    /// Reads `VIEW` or `VIEW=TABLE`.
    fn read(item: &str, settings: &Settings, app: &App) -> Result<Self, OptionsError> {
        let (view, table) = item.split_once('=').unwrap_or((item, item));
        let Some(definition) = app.projections.values().find(|known| known.name.as_str() == view) else {
            let closest = closest(view, app.projections.keys().map(Name::as_str));
            let hint = closest.map(|name| format!("; did you mean `{name}`?")).unwrap_or_default();
            return Err(OptionsError::UnknownView { view: view.to_owned(), hint });
        };

        let schema = settings.text(Key::PostgresSchema);
        if !is_name(schema) {
            return Err(OptionsError::SchemaName);
        }
        if !is_name(table) || table.contains('.') || table == RECORDS {
            return Err(OptionsError::TableName(table.to_owned()));
        }

        let row = app.types.of(&Subject::Row(definition.name.clone()));
        Ok(Self {
            application: app.name.clone(),
            renamed_from: app.renamed_from.clone(),
            partition: settings.partition(),
            view: definition.name.clone(),
            schema: schema.to_owned(),
            table: table.to_owned(),
            layout: Layout::of(&definition.hash, &row),
        })
    }
}

fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::manifest::SourceFile;
    use cloudlysis_process::settings::{NodeKind, SettingSources};

    fn read(views: &str, url: &str) -> Result<Options, OptionsError> {
        let view = |name: &str| {
            format!(
                "projection: {name}\non: {{ a.made: {{ view_id: event.aggregate_id, project: {{ view: {{ n: 1 }} }} }} }}"
            )
        };
        let aggregate = "aggregate: a\ninitial_state: { n: 0 }\ncommands: { make: [{ events: [{ type: made }] }] }\n\
            events: { made: { set: { n: 1 } } }";
        let files = [
            ("app.yaml", "app: shop".to_owned()),
            ("aggregates/a.yaml", aggregate.to_owned()),
            ("projections/orders.yaml", view("orders")),
            ("projections/stock.yaml", view("stock")),
        ];
        let files = files.map(|(path, text)| SourceFile { path: path.into(), text });
        let app = App::load(&files, &[].into()).expect("an application");

        let flags = [("postgres.views", views), ("postgres.url", url)];
        let flags = flags.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let sources = SettingSources { flags, ..SettingSources::default() };
        Options::read(&Settings::load(NodeKind::Sink, &sources).expect("settings"), &app)
    }

    #[test]
    fn a_table_has_the_name_of_its_view_unless_it_gets_another_one() {
        let options = read("orders, stock=Stock levels", "postgres://u:secret@127.0.0.1/d").expect("options");
        let tables = Vec::from_iter(options.targets.iter().map(|target| target.table.as_str()));
        assert_eq!(tables, ["orders", "Stock levels"]);
        assert!(!format!("{options:?}").contains("secret"));
    }

    #[test]
    fn invalid_settings_are_named() {
        let url = "postgres://u@127.0.0.1/d";
        let too_long = format!("orders={}", "x".repeat(64));
        for (views, url, expected) in [
            ("", url, "name a view with --view"),
            ("ordres", url, "did you mean `orders`?"),
            ("orders,orders=b", url, "the view `orders` twice"),
            ("orders,stock=orders", url, "the table `orders` twice"),
            ("orders=", url, "cannot be the name of a table"),
            ("orders=reports.orders", url, "`postgres.schema`"),
            ("orders=cloudlysis_sinks", url, "cannot be the name of a table"),
            (&too_long, url, "cannot be the name of a table"),
            ("orders", "", "`postgres.url_file`"),
        ] {
            let error = read(views, url).expect_err("an error").to_string();
            assert!(error.contains(expected), "{views}: {error}");
        }
    }
}
