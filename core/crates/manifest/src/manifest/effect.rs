//! `effects/*.yaml`: a call to a service, through one of the [providers](super::provider).
//!
//! ```yaml
//! effect: charge_card
//! http:
//!   method: POST
//!   url: "${var:services}/payments/charges"
//!   headers: { x-shop: "= command.tenant_id" }
//!   body: { order: = command.payload.order, cents: = command.payload.cents }
//! timeout_ms: 2000
//! delivery: at_least_once                  # or at_most_once
//! retry: { backoff_ms: 100, backoff_ms_max: 10000 }   # and attempts_max (default: no limit), total_ms_max (23 hours)
//! upstream: payments                       # or an expression; default: host and port of the URL, or the subject
//! succeeded: [200, 201]                    # default: 200–299
//! failed: [402]                            # default: 400–499 except 401, 407, 408, 409, 423, 425 and 429
//! limits: { key: = command.tenant_id, in_flight_max: 4, per_second: 10 }   # default: none
//! ```
//!
//! If a status is in neither list, or if there is no response, the call is retried. There are at most `attempts_max` attempts,
//! and none starts later than `total_ms_max` after the effect was requested. Then the effect is parked, or fails with `then: fail`. By
//! default, this happens before services forget the idempotency key. The statuses 409, 423, 425 and 429 also mean that this
//! attempt did nothing: another request with the same key is still being processed, or there are too many requests.
//! So do 401 and 407: the credentials were not accepted, which says nothing about the request.
//!
//! When an upstream does not answer, all its effects wait (`cloudlysis_delivery::effect`); `builtin` has no upstream.
//! [`limits`](super::limits) apply to all calls, including retries. `${var:NAME}` is replaced by a variable of the
//! application.

use super::address::Address;
use super::egress::{self, Egress};
use super::http_options::HttpOptions;
use super::limits::{EffectLimits, KEY_BYTES_MAX, computed_key};
use super::provider::Provider;
use super::request::{EffectRequest, INPUTS, why_forbidden};
use super::schemas;
use super::secret::SecretHeader;
use super::worker::Worker;
use crate::cel::Variables;
use crate::program::dag::Expression;
use crate::program::payload::PayloadSchema;
use crate::program::reader::{Fields, Reader};
use crate::program::{Expected, Gas, ProgramError, Reads, shared_definitions};
use crate::source::yaml::Node;
use cloudlysis_machine::wire::id::Name;
use serde_json::Value;

/// The longest timeout of one attempt, in milliseconds.
pub(super) const TIMEOUT_MS_MAX: u64 = 300_000;

/// The longest time for all attempts together, in milliseconds: thirty days.
pub(super) const TOTAL_MS_MAX: u64 = 30 * 86_400_000;

/// How long we expect a service to remember an idempotency key, in milliseconds. Many services forget it after a day.
pub const KEY_RETENTION_MS: u64 = 23 * 3_600_000;

/// Statuses that mean "not now": this attempt did nothing.
pub const NOT_NOW_STATUSES: [u16; 6] = [401, 407, 409, 423, 425, 429];

/// Statuses with which a service or a proxy says that it does not accept the credentials of a call.
pub const UNAUTHORIZED_STATUSES: [u16; 2] = [401, 407];

/// Statuses besides 4xx that will not change with a retry: moved to another address, not implemented, HTTP version not
/// supported.
const NOT_HERE: [u16; 4] = [307, 308, 501, 505];

/// The delivery guarantee of an effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delivery {
    /// At least once, with one idempotency key for all attempts. It is exactly once if the service respects the key.
    AtLeastOnce,
    /// At most once: after an attempt without a response, the effect needs manual action.
    AtMostOnce,
}

/// What happens to an effect whose attempts or time are used up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UsedUp {
    /// It waits for an operator.
    Park,
    /// Its saga gets a failure.
    Fail,
}

/// The rules for retries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retry {
    /// The maximum number of attempts; `None` for no limit.
    pub attempts_max: Option<u32>,
    /// The latest start of an attempt after the effect was requested, in milliseconds.
    pub total_ms_max: u64,
    /// The first backoff, in milliseconds.
    pub backoff_ms: u64,
    /// The longest backoff, in milliseconds.
    pub backoff_ms_max: u64,
    pub then: UsedUp,
}

/// The meaning of a status.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StatusClass {
    /// The effect was carried out.
    Succeeded,
    /// This attempt was refused. An earlier attempt may have been carried out.
    Failed,
    /// This attempt did nothing: retry later.
    NotNow,
    /// It is unknown whether the effect was carried out: retry.
    Unclear,
}

/// The service that an effect calls. Calls with the same upstream share a circuit breaker.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Upstream {
    /// No service is called.
    Absent,
    /// The same for all calls.
    Fixed(String),
    /// The host and port of the computed URL, or the computed subject.
    OfTarget,
    Computed(Box<Expression>),
}

#[derive(Clone, PartialEq, Debug)]
pub struct EffectDef {
    pub name: Name,
    pub(super) provider: Provider,
    pub(super) upstream: Upstream,
    /// The timeout of one attempt, in milliseconds.
    pub timeout_ms: u64,
    pub delivery: Delivery,
    pub retry: Retry,
    /// The limits for calls in flight, and the rate of calls or jobs.
    pub limits: Option<EffectLimits>,
    /// The schema of the body of a response that means success. The saga that gets it checks it.
    pub response: Option<PayloadSchema>,
    /// The application has personal fields, so errors quote no values, and computed upstreams are forgotten soon.
    pub hides_values: bool,
    /// Open work always uses the current definition, whatever its pin is.
    pub auto_migrate: bool,
    /// It is in [`Deployment::renamed_fields`](super::Deployment::renamed_fields).
    pub has_renamed_field: bool,
    pub(super) succeeded: Option<Vec<u16>>,
    pub(super) failed: Option<Vec<u16>>,
    /// The manifest and its types as JSON. The ledger stores it for the calls that must keep their request.
    pub stored: String,
    /// A hash of `stored`.
    pub hash: String,
}

impl EffectDef {
    /// Whether the name of its upstream depends on the payload.
    #[must_use]
    pub const fn has_computed_upstream(&self) -> bool {
        matches!(self.upstream, Upstream::OfTarget | Upstream::Computed(_))
    }

    pub(super) fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "effect", reader);
        let name = fields.required("effect", reader).and_then(|name| reader.name(name));
        let provider = Provider::read(&mut fields, node.span, reader);
        let upstream = fields.optional("upstream");
        let timeout_ms = fields.optional("timeout_ms");
        let delivery = fields.optional("delivery");
        let retry = fields.optional("retry");
        let limits = fields.optional("limits");
        let succeeded = fields.optional("succeeded");
        let failed = fields.optional("failed");
        let auto_migrate = fields.optional("auto_migrate").is_some_and(|node| reader.flag(node));
        let response = schemas::read_only(fields.optional("schemas"), "response", reader);
        shared_definitions::accept(&mut fields);
        fields.finish(reader);

        let worker = provider.as_ref().and_then(Provider::worker);
        if worker.is_some() {
            Worker::refuse_fields_of_calls(node, reader);
        }

        let timeout_ms = timeout_ms.map_or(Some(10_000), |node| read_timeout_ms(node, reader));
        let delivery = delivery.map_or(Some(Delivery::AtLeastOnce), |node| read_delivery(node, reader));
        let retry = read_retry(retry, worker, reader);
        let limits = limits.map(|node| EffectLimits::read(node, reader));
        let upstream = read_upstream(upstream.filter(|_| worker.is_none()), provider.as_ref(), reader);
        let succeeded = succeeded.map(|node| read_statuses(node, &[], reader));
        let failed = failed.map(|node| read_statuses(node, succeeded.as_deref().unwrap_or_default(), reader));

        Some(Self {
            name: name?,
            provider: provider?,
            upstream: upstream?,
            timeout_ms: timeout_ms?,
            delivery: delivery?,
            retry: retry?,
            limits: match limits {
                Some(limits) => Some(limits?),
                None => None,
            },
            response,
            hides_values: false,
            auto_migrate,
            has_renamed_field: false,
            succeeded,
            failed,
            stored: String::new(),
            hash: String::new(),
        })
    }

    /// Gives its expressions the types of their inputs. Findings are added to the reader.
    pub(super) fn infer(&mut self, inputs: &Variables, reader: &mut Reader<'_>) {
        for template in self.provider.templates_mut() {
            template.infer(inputs, reader);
        }

        let upstream =
            if let Upstream::Computed(upstream) = &mut self.upstream { Some(&mut **upstream) } else { None };
        for key in upstream.into_iter().chain(self.limits.as_mut().and_then(|limits| limits.key.as_mut())) {
            key.infer(inputs, reader);
        }
    }

    /// What the templates of its request read.
    pub(super) fn reads(&self) -> Vec<&Reads> {
        self.provider.templates().into_iter().map(|template| &template.reads).collect()
    }

    /// The fields of the payload that its request reads, but not that of `other`, and whether each is optional.
    #[must_use]
    pub fn fields_beyond(&self, other: &Self) -> Vec<(String, bool)> {
        let is_shared = |path: &[String]| other.fields().any(|(own, _)| own.starts_with(path));
        self.fields()
            .filter(|(path, _)| !is_shared(path))
            .map(|(path, is_optional)| (path.join("."), is_optional))
            .collect()
    }

    /// Whether a payload lacks an optional field of its request.
    #[must_use]
    pub fn uses_default_for(&self, payload: &Value) -> bool {
        self.fields()
            .any(|(path, is_optional)| is_optional && path.iter().try_fold(payload, Value::get).is_none())
    }

    /// A hash of the expressions by which its request reads the payload.
    #[must_use]
    pub fn reading(&self) -> String {
        let assignments = self.provider.templates().into_iter().flat_map(|template| template.assignments());
        let reads_payload =
            |path: &Vec<String>| path[0] == "command" && path.get(1).is_none_or(|field| field == "payload");
        let formulas = assignments.map(|assignment| assignment.into_formula());

        let codes = Vec::from_iter(
            formulas.filter(|formula| formula.reads.iter().any(reads_payload)).map(|formula| formula.code),
        );
        format!(
            "{:.12}",
            cloudlysis_machine::wire::id::derive_hex(&Vec::from_iter(codes.iter().map(String::as_str)))
        )
    }

    /// Whether both build their requests with the same expressions, and send them to the same target.
    #[must_use]
    pub fn has_request_of(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|def| {
            let assignments =
                def.provider.templates().into_iter().flat_map(|template| template.assignments());
            Vec::from_iter(assignments.map(|assignment| assignment.into_formula().code))
        });
        own == others && self.provider.target() == other.provider.target()
    }

    /// The paths in the payload that its request reads, and whether each is optional.
    pub fn fields(&self) -> impl Iterator<Item = (&[String], bool)> {
        self.reads().into_iter().flat_map(Reads::in_command)
    }

    /// Builds the request for a command.
    ///
    /// # Errors
    /// [`ProgramError`] when an expression fails or gives a value of the wrong type.
    pub fn request(&self, command: &Value, gas: &mut Gas) -> Result<EffectRequest, ProgramError> {
        let address = self.address(command, gas)?;
        self.check_address(&address)?;
        self.request_to(address, command, gas)
    }

    /// Computes the URL or the subject for a command: the first step of [`request`](Self::request).
    ///
    /// # Errors
    /// [`ProgramError`] when its expression fails, or does not give one line of text.
    pub fn address(&self, command: &Value, gas: &mut Gas) -> Result<Address, ProgramError> {
        self.provider.address(command, gas)
    }

    /// Checks the values in an address: the second step.
    ///
    /// # Errors
    /// [`ProgramError`] when a value would move the call to another host, path or subject.
    pub fn check_address(&self, address: &Address) -> Result<(), ProgramError> {
        self.provider.check_address(address)
    }

    /// Builds the request to an address: the last step.
    ///
    /// # Errors
    /// [`ProgramError`] when an expression fails or gives a value of the wrong type.
    pub fn request_to(
        &self,
        address: Address,
        command: &Value,
        gas: &mut Gas,
    ) -> Result<EffectRequest, ProgramError> {
        self.provider.fill(address, command, gas)
    }

    /// The name of the upstream for operators: the name of the effect if it is computed, and `None` for `builtin` and `worker`.
    #[must_use]
    pub fn upstream(&self) -> Option<&str> {
        match &self.upstream {
            Upstream::Absent => None,
            Upstream::Fixed(name) => Some(name.as_str()),
            Upstream::OfTarget | Upstream::Computed(_) => Some(self.name.as_str()),
        }
    }

    /// Whether calls of this effect can have different upstreams.
    #[must_use]
    pub const fn computes_upstream(&self) -> bool {
        matches!(self.upstream, Upstream::OfTarget | Upstream::Computed(_))
    }

    /// The upstream of one call, at most 256 bytes. `None` if it is not computed, or if there is no address with a host.
    ///
    /// # Errors
    /// [`ProgramError`] when the expression of `upstream` fails, or does not give a short text or a number.
    pub fn computed_upstream(
        &self,
        address: Option<&Address>,
        command: &Value,
        gas: &mut Gas,
    ) -> Result<Option<String>, ProgramError> {
        match &self.upstream {
            Upstream::Absent | Upstream::Fixed(_) => Ok(None),
            Upstream::OfTarget => {
                let name = address.and_then(|address| self.provider.upstream_of(address));
                Ok(name.filter(|name| name.len() <= KEY_BYTES_MAX))
            }
            Upstream::Computed(expression) => computed_key(expression, command, gas).map(Some),
        }
    }

    /// The target in the form that [`Egress`](super::Egress) uses; `None` if an expression computes it.
    pub(super) fn target(&self) -> Option<String> {
        self.provider.target()
    }

    /// Its target, if that is fixed, and `egress` does not allow it.
    #[must_use]
    pub fn forbidden_target(&self, egress: &Egress) -> Option<String> {
        self.target().filter(|target| match target.strip_prefix(egress::NATS) {
            Some(subject) => !egress.allows_subject(subject),
            None => self.literal_url().is_none_or(|url| why_forbidden(url, egress).is_some()),
        })
    }

    /// The headers that contain secrets.
    #[must_use]
    pub fn secret_headers(&self) -> &[SecretHeader] {
        self.provider.secret_headers()
    }

    /// `None` if it makes no HTTP request.
    #[must_use]
    pub fn http_options(&self) -> Option<&HttpOptions> {
        self.provider.http_options()
    }

    /// The headers that the payload of a success has beside the body.
    #[must_use]
    pub fn response_headers(&self) -> &[String] {
        self.http_options().map_or(&[], |options| &options.response_headers)
    }

    /// `None` unless its calls are jobs for workers.
    #[must_use]
    pub fn worker(&self) -> Option<&Worker> {
        self.provider.worker()
    }

    /// Whether a value of the payload can choose the host of a call.
    pub(super) fn has_computed_host(&self) -> bool {
        self.provider.has_computed_host()
    }

    /// The URL, unless an expression computes it.
    pub(super) fn literal_url(&self) -> Option<&str> {
        self.provider.literal_url()
    }

    /// The meaning of a status for this effect.
    #[must_use]
    pub fn meaning(&self, status: u16) -> StatusClass {
        // A list in the manifest replaces the default.
        let matches = |list: &Option<Vec<u16>>, default: bool| {
            list.as_ref().map_or(default, |list| list.contains(&status))
        };

        // 408 is a timeout of the request, so a retry can succeed.
        let is_final_client_error =
            (400..500).contains(&status) && status != 408 && !NOT_NOW_STATUSES.contains(&status);
        let is_failure = is_final_client_error || NOT_HERE.contains(&status);

        let is_success = (200..300).contains(&status) || (status == 303 && self.provider.succeeds_with_303());

        if matches(&self.succeeded, is_success) {
            StatusClass::Succeeded
        } else if matches(&self.failed, is_failure) {
            StatusClass::Failed
        } else if NOT_NOW_STATUSES.contains(&status) {
            StatusClass::NotNow
        } else {
            StatusClass::Unclear
        }
    }
}

/// The upstream from the manifest, or the default of the provider. Returns `None` after an error.
fn read_upstream(
    node: Option<&Node>,
    provider: Option<&Provider>,
    reader: &mut Reader<'_>,
) -> Option<Upstream> {
    let provider = provider?;
    match node {
        Some(node) if !provider.sends_request() => {
            let message = "`builtin` calls no service, so it cannot have an `upstream`".to_owned();
            reader.error(node.span, message, None);
            None
        }
        Some(node) => {
            if reader.text(node)?.starts_with('=') {
                Some(Upstream::Computed(Box::new(Expression::compile(node, &INPUTS, Expected::Key, reader)?)))
            } else {
                Some(Upstream::Fixed(reader.name(node)?.to_string()))
            }
        }
        None if provider.sends_request() => {
            Some(provider.upstream().map_or(Upstream::OfTarget, Upstream::Fixed))
        }
        None => Some(Upstream::Absent),
    }
}

fn read_timeout_ms(node: &Node, reader: &mut Reader<'_>) -> Option<u64> {
    /// A number up to this one is probably meant as seconds.
    const SECONDS_MAX: u64 = 60;

    if node.to_json().as_u64().is_some_and(|ms| ms > TIMEOUT_MS_MAX) {
        let help = "for longer work, use `worker`".to_owned();
        reader.error(node.span, format!("expected an integer from 1 to {TIMEOUT_MS_MAX}"), Some(help));
        return None;
    }

    let timeout_ms = reader.integer(node, 1, TIMEOUT_MS_MAX)?;
    if timeout_ms <= SECONDS_MAX {
        let help = format!("for {timeout_ms} seconds, write {}", timeout_ms * 1_000);
        reader.warning(node.span, format!("few services respond within {timeout_ms} ms"), Some(help));
    }
    Some(timeout_ms)
}

fn read_delivery(node: &Node, reader: &mut Reader<'_>) -> Option<Delivery> {
    match reader.text(node)?.as_str() {
        "at_least_once" => Some(Delivery::AtLeastOnce),
        "at_most_once" => Some(Delivery::AtMostOnce),
        _ => {
            reader.error(node.span, "expected `at_least_once` or `at_most_once`".into(), None);
            None
        }
    }
}

fn read_retry(node: Option<&Node>, worker: Option<&Worker>, reader: &mut Reader<'_>) -> Option<Retry> {
    // The time that one job may take must not use up the time for its retries.
    let total_ms_max = KEY_RETENTION_MS + worker.map_or(0, |worker| worker.options.timeout_ms);
    let default = Retry {
        attempts_max: None,
        total_ms_max,
        backoff_ms: 100,
        backoff_ms_max: 10_000,
        then: UsedUp::Park,
    };
    let Some(node) = node else { return Some(default) };

    let mut fields = Fields::of(node, "retry policy", reader);
    let attempts = fields.optional("attempts_max");
    let total = fields.optional("total_ms_max");
    let backoff = fields.optional("backoff_ms");
    let backoff_max = fields.optional("backoff_ms_max");
    let then =
        fields.optional("then").and_then(|node| reader.one_of(node, "action", ["park", "fail"].into_iter()));
    fields.finish(reader);

    let attempts_max = match attempts {
        Some(node) => Some(u32::try_from(reader.integer(node, 1, 1_000)?).unwrap_or(1_000)),
        None => None,
    };
    let total_ms_max =
        total.map_or(Some(default.total_ms_max), |node| reader.integer(node, 1, TOTAL_MS_MAX))?;
    let backoff_ms = backoff.map_or(Some(default.backoff_ms), |node| reader.integer(node, 1, 3_600_000))?;
    let backoff_ms_max = backoff_max.map_or(Some(default.backoff_ms_max.max(backoff_ms)), |node| {
        reader.integer(node, backoff_ms, 86_400_000)
    })?;

    if let Some(total) = total.filter(|_| backoff_max.is_some() && total_ms_max < backoff_ms_max) {
        let message = "`total_ms_max` is less than `backoff_ms_max`".to_owned();
        reader.warning(total.span, message, Some("both are in milliseconds".to_owned()));
    }

    let then = if then == Some("fail") { UsedUp::Fail } else { UsedUp::Park };
    Some(Retry { attempts_max, total_ms_max, backoff_ms, backoff_ms_max, then })
}

/// Reads a list of statuses. A status for success cannot also be one for failure.
fn read_statuses(node: &Node, succeeded: &[u16], reader: &mut Reader<'_>) -> Vec<u16> {
    let mut statuses = Vec::new();
    for item in reader.items(node) {
        let status = reader.integer(item, 100, 599).and_then(|status| u16::try_from(status).ok());
        if let Some(status) = status.filter(|status| succeeded.contains(status)) {
            let help = Some("a status can be in one of the lists only: remove it from the other".to_owned());
            reader.error(item.span, format!("{status} is in both `succeeded` and `failed`"), help);
        }
        statuses.extend(status);
    }
    statuses
}

#[cfg(test)]
mod tests {
    use super::{KEY_RETENTION_MS, Name, StatusClass};
    use crate::shop::shop_with;

    fn meanings(more: &str, statuses: &[u16]) -> Vec<StatusClass> {
        meanings_of("GET", more, statuses)
    }

    fn meanings_of(method: &str, more: &str, statuses: &[u16]) -> Vec<StatusClass> {
        let text = format!("effect: ask\nhttp: {{ method: {method}, url: http://127.0.0.1:7070/x }}\n{more}");
        let app = shop_with(&[("effects/ask.yaml", &text)]);
        let definition = &app.effects[&Name::parse("ask").expect("a name")];
        assert_eq!(definition.retry.total_ms_max, KEY_RETENTION_MS);
        statuses.iter().map(|status| definition.meaning(*status)).collect()
    }

    #[test]
    fn the_manifest_or_the_defaults_determine_the_meaning_of_a_status() {
        use StatusClass::{Failed, NotNow, Succeeded, Unclear};
        assert_eq!(
            meanings("", &[200, 299, 400, 403, 404, 422]),
            [Succeeded, Succeeded, Failed, Failed, Failed, Failed]
        );
        assert_eq!(meanings("", &[307, 308, 501, 505]), [Failed; 4]);
        assert_eq!(meanings("", &[401, 407, 409, 423, 425, 429]), [NotNow; 6]);
        assert_eq!(meanings("failed: [401]", &[401, 407]), [Failed, NotNow]);
        assert_eq!(meanings("", &[302, 303, 408, 500, 503]), [Unclear; 5]);
        assert_eq!(meanings_of("POST", "", &[302, 303]), [Unclear, Succeeded], "see other: it is done");
        assert_eq!(meanings_of("POST", "succeeded: [200]", &[303]), [Unclear]);
        let listed = "succeeded: [200, 404]\nfailed: [402, 409]\n";
        assert_eq!(meanings(listed, &[404, 409, 402, 423]), [Succeeded, Failed, Failed, NotNow]);
        assert_eq!(meanings(listed, &[201, 422]), [Unclear; 2]);
    }
}
