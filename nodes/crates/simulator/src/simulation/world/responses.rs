//! What a service responds if it has no fault: the recorded response, that of the simulation's program, or a made-up one.

use super::calls::{Call, body};
use super::{CheckResult, World};
use crate::format::responses::{refused_result, status_with};
use crate::simulation::format::Collection;
use crate::simulation::payloads;
use crate::simulation::story::Violation;
use cloudlysis_core::effect::Responded;
use cloudlysis_core::manifest::{EffectDef, EffectRequest, StatusClass};
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas, Program as _};
use cloudlysis_io_sim::rng::Rng;
use serde_json::{Value, json};

impl World<'_> {
    /// The number of this call among those that the service has carried out for the tenant, from 1.
    pub(super) fn nth_call(&self, call: &Call) -> usize {
        let effects = self.data.get(&call.key.0, Collection::Effects);
        effects[call.effect.as_str()].as_array().map_or(0, Vec::len) + 1
    }

    pub(super) fn decide(&self, call: &Call, def: &EffectDef) -> CheckResult<Responded> {
        // The flag says whether the step was done. The payload of a failure holds the status and the body of the response.
        match self.recorded_outcome(&call.key) {
            Some((true, body)) => return Ok(Responded::new(success_status(def), body)),
            Some((false, result)) => {
                let status = status_in(&result["status"]).unwrap_or_else(|| failure_status(def));
                return Ok(Responded::new(
                    status,
                    if call.is_job() { result } else { result["body"].clone() },
                ));
            }
            None => {}
        }

        let nth_call = self.nth_call(call);
        if let Some(response) = self.programmed_response(call, def, nth_call)? {
            if let Some(error) = refused_result(def, response.status, &response.body) {
                let title = format!("a worker cannot complete {} with this result", call.effect);
                return Err(
                    Violation::new(title, self.simulation.sources.head("effect", &call.effect)).with(error)
                );
            }
            return Ok(response);
        }

        Ok(match &call.request {
            EffectRequest::Builtin(builtin) => Responded::new(builtin.status, builtin.body.clone()),
            EffectRequest::Http(_) | EffectRequest::Nats(_) | EffectRequest::Job(_) => {
                Responded::new(success_status(def), self.made_up_body(def, nth_call)?)
            }
        })
    }

    /// A body that matches the schema of the response. Without a schema, it has a string in each field that sagas read.
    fn made_up_body(&self, def: &EffectDef, nth_call: usize) -> CheckResult<Value> {
        let Some(schema) = &def.response else {
            let made_up = |names: &[String]| -> Value {
                names.iter().map(|name| (name, format!("made-up-{nth_call}"))).collect()
            };
            let body = made_up(&self.simulation.services[&def.name].fields_read);
            return Ok(match def.response_headers() {
                [] => body,
                names => json!({ "headers": made_up(names), "body": body }),
            });
        };

        let files = &self.simulation.app.schema_files;
        let body = payloads::generate(schema, files, self.cluster.now().wall, &mut Rng::new(nth_call as u64));
        body.map_err(|error| {
            let title = format!("the simulation cannot make the response of {}", def.name);
            Violation::new(title, None)
                .with(format!("{error}: add `examples` to its schema, or write `response`"))
        })
    }

    /// Runs `response` of the service, which has carried out `n - 1` calls. `None` if it has no case for this call.
    fn programmed_response(&self, call: &Call, def: &EffectDef, n: usize) -> CheckResult<Option<Responded>> {
        let Some((program, location)) = &self.version_of(call).services[&call.effect].response else {
            return Ok(None);
        };
        let invalid = |detail: &str| {
            let title = format!("the simulation cannot make the response of {}", call.effect);
            Violation::new(title, Some(location.clone())).with(detail)
        };

        let tenant = &call.key.0;
        let inputs = [
            ("payload", &call.payload),
            ("request", body(&call.request)),
            ("effects", self.data.get(tenant, Collection::Effects)),
            ("n", &json!(n)),
            ("tenant_id", &json!(tenant)),
        ];
        let out = program
            .run(&inputs, &mut Gas::new(GAS_MAX_DEFAULT))
            .map_err(|error| invalid(&error.to_string()))?;

        let status = out.get("status").map(status_in);
        match (out.get("succeeded"), out.get("failed"), status, out.get("body")) {
            (Some(body), None, None, None) => Ok(Some(Responded::new(success_status(def), body.clone()))),
            (None, Some(body), None, None) => Ok(Some(Responded::new(failure_status(def), body.clone()))),
            (None, None, Some(Some(status)), body) => {
                Ok(Some(Responded::new(status, body.cloned().unwrap_or_default())))
            }
            (None, None, None, None) => Ok(None),
            _ => Err(invalid(
                "a case has `succeeded`, or `failed`, or a `status` from 100 to 599 with a `body`",
            )),
        }
    }
}

fn success_status(def: &EffectDef) -> u16 {
    status_with(def, StatusClass::Succeeded).unwrap_or(200)
}

fn failure_status(def: &EffectDef) -> u16 {
    status_with(def, StatusClass::Failed).unwrap_or(422)
}

/// The HTTP status in a JSON value.
fn status_in(value: &Value) -> Option<u16> {
    let status = u16::try_from(value.as_u64()?).ok()?;
    (100..600).contains(&status).then_some(status)
}
