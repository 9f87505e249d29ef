//! Applies an event to the state of an aggregate in place. So a replay costs what its events change, whatever the size of the
//! state is.
//!
//! | the case has | what is changed |
//! |---|---|
//! | `set: { n: = … }`, or `state: = state.merge(…)` | these fields |
//! | `set: { items: = state.items + … }` | the end of the list |
//! | `set: { prices: = state.prices.merge(…) }` | these fields of the object |
//! | any other `state` or `set` | the whole state |
//!
//! The result is that of [`contract::evolve`]. After an error, the state is unchanged.

use super::{Case, DagProgram};
use crate::cel::{Evaluator, ExprKind, Node, Operator, Value};
use crate::program::contract::{self, STATE_BYTES_MAX};
use crate::program::expr::{Expr, Run};
use crate::program::template::Template;
use crate::program::{Gas, Program as _, ProgramError};
use cloudlysis_machine::json::size_above;
use serde_json::{Map, Value as Json};

/// At least the size of a state as JSON, if that is known. It saves measuring the state after each event.
#[derive(Clone, Copy, Debug, Default)]
pub struct SizeBound(Option<usize>);

/// Always equal: it is no part of a state.
impl PartialEq for SizeBound {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

enum Update {
    /// The sections `state` and `set`, as every program gives them.
    Sections(Map<String, Json>),
    Fields(Vec<(String, Change)>),
}

enum Change {
    Replace(Json),
    /// Adds the items of a list or the fields of an object to another one.
    Extend(Json),
}

impl DagProgram {
    /// Runs an `evolve` program.
    ///
    /// # Errors
    /// [`ProgramError`] when the program fails, or the state becomes too large.
    pub fn evolve(
        &self,
        state: &mut Json,
        size: &mut SizeBound,
        event: &Json,
        gas: &mut Gas,
    ) -> Result<(), ProgramError> {
        let mut gas_at_start = *gas;
        let inputs = [("state", &*state), ("event", event)];
        let update = self.evaluate(&inputs, gas, |evaluator| match self.enter(evaluator)? {
            Some(case) => case.update(state, evaluator),
            None => Ok(Update::Fields(Vec::new())),
        })?;

        let next = match update {
            Update::Sections(mut sections) => contract::next_value(self, &mut sections, "state", state),
            Update::Fields(changes) if changes.is_empty() => Ok(None),
            Update::Fields(changes) => {
                let bound =
                    size.0.unwrap_or_else(|| bytes(state)) + changes.iter().map(growth).sum::<usize>();
                if bound <= STATE_BYTES_MAX {
                    size.0 = Some(bound);
                    apply(changes, state);
                    return Ok(());
                }

                let mut next = state.clone();
                apply(changes, &mut next);
                contract::bounded(next, "state", STATE_BYTES_MAX).map(Some)
            }
        };

        if let Some(next) = next.map_err(|error| error.at(self.location(&inputs, &mut gas_at_start)))? {
            *state = next;
            *size = SizeBound::default();
        }
        Ok(())
    }
}

impl Case {
    fn update<'a>(&'a self, state: &Json, evaluator: &mut Evaluator<'a>) -> Run<'a, Update> {
        match (self.sections.as_slice(), state) {
            ([("set", Template::Object(fields))], Json::Object(_)) => {
                let changes = fields
                    .iter()
                    .map(|(name, field)| Ok((name.clone(), change(name, field, state, evaluator)?)));
                return changes.collect::<Run<'a, _>>().map(Update::Fields);
            }
            ([("state", Template::Expr(expr))], Json::Object(_)) => {
                if let Some(Json::Object(fields)) = extension(expr, &["state"], state, evaluator)? {
                    return Ok(Update::Fields(
                        fields.into_iter().map(|(name, value)| (name, Change::Replace(value))).collect(),
                    ));
                }
            }
            _ => {}
        }
        self.fill(evaluator).map(Update::Sections)
    }
}

/// How `set` changes one field.
fn change<'a>(
    name: &str,
    field: &'a Template,
    state: &Json,
    evaluator: &mut Evaluator<'a>,
) -> Run<'a, Change> {
    if let Template::Expr(expr) = field
        && let Some(added) = extension(expr, &["state", name], &state[name], evaluator)?
    {
        return Ok(Change::Extend(added));
    }
    field.fill(evaluator).map(Change::Replace)
}

/// What the expression adds to the list or the object at `path`, which is `current`; `None` if it does something else.
fn extension<'a>(
    expr: &'a Expr,
    path: &[&str],
    current: &Json,
    evaluator: &mut Evaluator<'a>,
) -> Run<'a, Option<Json>> {
    let operands = match (&expr.root().form, current) {
        (ExprKind::Arithmetic(first, terms), Json::Array(_)) => match terms.as_slice() {
            [term] if term.operator == Operator::Add => Some((&**first, &term.operand)),
            _ => None,
        },
        (ExprKind::Call(function, arguments), Json::Object(_)) if function.name == "merge" => {
            arguments.first().zip(arguments.get(1))
        }
        _ => None,
    };
    let is_current = |base: &Node| !base.is_optional_path() && base.path().is_some_and(|own| own == path);
    let Some((_, added)) = operands.filter(|(base, _)| is_current(base) && expr.root().children().len() == 2)
    else {
        return Ok(None);
    };

    // With a value of another kind, the whole expression gives the error.
    let added = expr.locate(evaluator.eval(added))?;
    let is_same_kind =
        matches!((&added, current), (Value::List(_), Json::Array(_)) | (Value::Map(_), Json::Object(_)));
    is_same_kind.then(|| expr.to_json(&added, evaluator)).transpose()
}

fn bytes(value: &Json) -> usize {
    size_above(value, 0).unwrap_or(0)
}

/// The most bytes that a change adds. In JSON, a byte of a name takes at most six.
fn growth((name, change): &(String, Change)) -> usize {
    let (Change::Replace(value) | Change::Extend(value)) = change;
    6 * name.len() + "\"\":,".len() + bytes(value)
}

fn apply(changes: Vec<(String, Change)>, state: &mut Json) {
    for (name, change) in changes {
        match (change, &mut state[name]) {
            (Change::Extend(Json::Array(added)), Json::Array(items)) => items.extend(added),
            (Change::Extend(Json::Object(added)), Json::Object(fields)) => fields.extend(added),
            (Change::Replace(value) | Change::Extend(value), field) => *field = value,
        }
    }
}
