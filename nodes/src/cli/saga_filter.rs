//! The flags that select saga instances.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use cloudlysis_backends::admin::messages::sagas::InstancesQuery;
use cloudlysis_core::Wall;
use cloudlysis_core::saga::queries::{StatusFilter, WaitCause};
use jiff::{Span, SpanRelativeTo, Timestamp};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

const STATUSES: [&str; 8] =
    ["running", "compensating", "paused", "stuck", "finished", "completed", "compensated", "killed"];

#[derive(Clone, Debug, Args)]
pub struct SagaFilterArguments {
    /// Only instances of this saga.
    #[arg(long)]
    pub saga: Option<String>,
    /// Only instances that have not finished.
    #[arg(long)]
    pub open: bool,
    /// Only instances with this status.
    #[arg(long, conflicts_with = "open", value_parser = one_of::<StatusFilter>(STATUSES))]
    pub status: Option<StatusFilter>,
    /// Only instances at this work item or timer, as `saga totals` names it.
    #[arg(long)]
    pub step: Option<String>,
    /// Only instances that wait for this cause.
    #[arg(long, value_parser = one_of::<WaitCause>(WaitCause::ALL.map(WaitCause::as_str)))]
    pub cause: Option<WaitCause>,
    /// Only instances whose definition came with this version of the application.
    #[arg(long, value_name = "NUMBER")]
    pub version: Option<u32>,
    /// Only instances with this id, of all sagas.
    #[arg(long)]
    pub id: Option<String>,
    /// Only instances whose id begins with this text.
    #[arg(long, value_name = "TEXT", conflicts_with = "id")]
    pub prefix: Option<String>,
    /// Only instances that started at this time or later: RFC 3339, or a duration before now such as `2h`.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub since: Option<Time>,
    /// Only instances that started before this time.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub until: Option<Time>,
    /// Only instances whose state has this value in a field that `searchable` lists. It can be repeated for other fields.
    #[arg(long = "field", value_name = "PATH=VALUE", value_parser = parse_field)]
    pub fields: Vec<(String, String)>,
    /// Only instances with a step whose result an operator discarded.
    ///
    /// If the step was a compensation, it counts as done by hand. `saga show` prints the operator's reason.
    #[arg(long)]
    pub by_hand: bool,
    /// Only instances with this `x-correlation-id`, trace id, or id of a work item.
    #[arg(long, value_name = "ID")]
    pub related_id: Option<String>,
}

/// Parses one of these names as the API does.
pub(super) fn one_of<T: DeserializeOwned + Clone + Send + Sync + 'static>(
    names: impl Into<PossibleValuesParser>,
) -> impl TypedValueParser<Value = T> {
    names.into().try_map(|name| serde_json::from_value::<T>(name.into()))
}

#[derive(Clone, Copy, Debug)]
pub enum Time {
    At(Timestamp),
    MillisecondsAgo(u64),
}

impl Time {
    fn rfc3339(self, now: Wall) -> String {
        match self {
            Self::At(time) => time.to_string(),
            Self::MillisecondsAgo(ms) => Wall::from_ms(now.as_ms().saturating_sub(ms)).rfc3339(),
        }
    }
}

fn parse_time(text: &str) -> Result<Time, String> {
    let before_now = || {
        let duration = text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        duration.as_millis().try_into().ok().map(Time::MillisecondsAgo)
    };
    let expected =
        || "expected a time such as `2026-12-24T18:00:00Z`, or a duration such as `48h` or `7d`".to_owned();
    text.parse().ok().map(Time::At).or_else(before_now).ok_or_else(expected)
}

fn parse_field(text: &str) -> Result<(String, String), String> {
    let (path, value) = text.split_once('=').ok_or("expected PATH=VALUE, such as `customer=c-1`")?;
    Ok((path.to_owned(), value.to_owned()))
}

impl SagaFilterArguments {
    /// The query for the first page.
    ///
    /// # Errors
    /// If a field is given twice. One of its values would be ignored.
    pub fn into_query(self, now: Wall) -> Result<InstancesQuery, String> {
        let Self {
            saga,
            open,
            status,
            step,
            cause,
            version,
            id,
            prefix,
            since,
            until,
            fields,
            by_hand,
            related_id,
        } = self;

        let mut values = Map::new();
        for (path, value) in fields {
            if values.insert(path.clone(), value.into()).is_some() {
                return Err(format!("--field has `{path}` twice"));
            }
        }

        Ok(InstancesQuery {
            saga,
            open,
            status,
            step,
            cause,
            version,
            id,
            prefix,
            since: since.map(|time| time.rfc3339(now)),
            until: until.map(|time| time.rfc3339(now)),
            fields: (!values.is_empty()).then(|| Value::Object(values).to_string()),
            by_hand,
            related_id,
            ..InstancesQuery::default()
        })
    }
}
