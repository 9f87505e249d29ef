//! Parsers for the fields of requests. They are the same for paths, query strings, JSON bodies and protobuf messages.

use super::messages::effects::outcome_name;
use cloudlysis_core::Wall;
use cloudlysis_core::operator::Reason;
use cloudlysis_core::saga;
use cloudlysis_core::wire::envelope::EffectOutcome;
use cloudlysis_core::wire::id::{CommandId, Name, TenantId};
use cloudlysis_process::admin_error::AdminError;
use cloudlysis_process::operator;
use std::fmt::Display;
use std::time::Duration;

/// The last time that RFC 3339 can express, in milliseconds since 1970.
const TIME_MS_MAX: u64 = Wall::MAX.as_ms();

/// Converts a parse error into an error that names the field.
pub(super) fn parsed<T, E: Display>(field: &str, parsed: Result<T, E>) -> Result<T, AdminError> {
    parsed.map_err(|error| AdminError::invalid(field, error))
}

pub(super) fn name(field: &str, text: &str) -> Result<Name, AdminError> {
    parsed(field, Name::parse(text))
}

/// `_` or an empty text means the default tenant.
pub(super) fn tenant(text: &str) -> Result<TenantId, AdminError> {
    parsed("tenant_id", TenantId::of_name(text))
}

/// The reason is stored, so it gets the name of the operator.
pub(super) fn reason(text: &str) -> Result<Reason, AdminError> {
    let reason = parsed("reason", Reason::parse(text))?;
    Ok(match operator::caller() {
        Some(operator) => reason.by(&operator),
        None => reason,
    })
}

/// How an operator settles an effect.
pub(super) fn outcome(text: Option<&str>) -> Result<EffectOutcome, AdminError> {
    [EffectOutcome::Succeeded, EffectOutcome::Failed]
        .into_iter()
        .find(|known| text == Some(outcome_name(*known)))
        .ok_or_else(|| AdminError::invalid("outcome", "expected `succeeded` or `failed`"))
}

pub(super) fn idempotency_key(text: &str) -> Result<CommandId, AdminError> {
    parsed("idempotency_key", CommandId::of_idempotency_key(text))
}

/// The idempotency key of a request that fires something. It is required: without it, a caller that got no response could not
/// retry safely.
pub(super) fn required_idempotency_key(text: Option<&str>) -> Result<CommandId, AdminError> {
    match text {
        Some(text) => idempotency_key(text),
        None => {
            let detail = "it is required: requests with the same key fire only once";
            Err(AdminError::invalid("idempotency_key", detail))
        }
    }
}

pub(super) fn time(field: &str, text: &str) -> Result<Wall, AdminError> {
    let expected = "expected an RFC 3339 time after 1970, such as 2026-11-21T05:00:00Z";
    Wall::of_rfc3339(text).ok_or_else(|| AdminError::invalid(field, expected))
}

/// A time in milliseconds since 1970. It must be one that RFC 3339 can express.
pub(super) fn time_ms(field: &str, ms: Option<u64>) -> Result<Wall, AdminError> {
    let expected =
        || AdminError::invalid(field, format!("expected at most {TIME_MS_MAX} milliseconds since 1970"));
    ms.filter(|ms| *ms <= TIME_MS_MAX).map(Wall::from_ms).ok_or_else(expected)
}

/// The requested deadline, or the default. The request must not exceed `ms_max`.
pub(super) fn deadline(
    requested_ms: Option<u64>,
    default: Duration,
    ms_max: u64,
) -> Result<Duration, AdminError> {
    match requested_ms {
        None => Ok(default),
        Some(requested) if requested <= ms_max => Ok(Duration::from_millis(requested)),
        Some(requested) => {
            Err(AdminError::invalid("deadline_ms", format!("{requested} is more than {ms_max}")))
        }
    }
}

/// The verb that migrates an instance. The history and the log have its reason, so that says if the checks were skipped.
pub(super) fn migration(given: Reason, force: bool) -> Result<saga::Verb, AdminError> {
    let reason = if force { reason(&format!("forced: {}", given.as_str()))? } else { given };
    Ok(saga::Verb::Migrate { reason, force })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_of_a_time_give_the_same_result() {
        let expected = time("from", "2026-11-21T05:14:00.123Z").expect("a time");
        assert_eq!(time_ms("from", Some(1_795_238_040_123)), Ok(expected));
        assert!(time_ms("from", Some(TIME_MS_MAX)).is_ok());
        assert!(time_ms("from", Some(TIME_MS_MAX + 1)).is_err() && time_ms("from", None).is_err());
        assert!(time("from", "yesterday").is_err());
    }

    #[test]
    fn a_deadline_is_limited() {
        let default = Duration::from_secs(9);
        assert_eq!(deadline(None, default, 5), Ok(default));
        assert_eq!(deadline(Some(5), default, 5), Ok(Duration::from_millis(5)));
        assert!(deadline(Some(6), default, 5).is_err());
    }
}
