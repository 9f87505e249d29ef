//! Evaluates loops: `all`, `exists`, `map`, `filter` and the others.
//!
//! `all` and `exists` are like `&&` and `||`: they stop at the item that decides, and that item hides the faults of others.

use crate::eval::Evaluator;
use crate::syntax::{Loop, LoopKind};
use crate::values::compare;
use crate::values::fault::{Fault, Outcome};
use crate::values::value::{Value, key_order, sort_by_key};
use std::ops::ControlFlow;

/// One round of a loop.
struct Round<'a> {
    /// The position in a list, or the key in an object.
    key: Value<'a>,
    /// The item of a list, or the key in an object.
    item: Value<'a>,
    /// The value of the body.
    outcome: Outcome<Value<'a>>,
}

impl<'a> Evaluator<'a> {
    pub(crate) fn repeat(&mut self, repetition: &'a Loop) -> Outcome<Value<'a>> {
        match repetition.kind {
            LoopKind::All => self.search(repetition, false),
            LoopKind::Exists => self.search(repetition, true),
            LoopKind::ExistsOne => {
                let hits =
                    self.collect(repetition, |round| Ok(round.outcome?.as_condition()?.then_some(())))?;
                Ok(Value::Bool(hits.len() == 1))
            }
            LoopKind::Filter => {
                let items = self
                    .collect(repetition, |round| Ok(round.outcome?.as_condition()?.then_some(round.item)))?;
                Value::list(items, &mut self.meter)
            }
            LoopKind::Map => {
                let items = self.collect(repetition, |round| round.outcome.map(Some))?;
                Value::list(items, &mut self.meter)
            }
            LoopKind::TransformMap => {
                let entries = self.collect(repetition, |round| {
                    Ok(round.outcome?.content().map(|value| (round.key, value)))
                })?;
                Value::sorted_map(entries, &mut self.meter)
            }
            LoopKind::SortBy => self.sort_by(repetition),
            LoopKind::GroupBy => {
                let pairs =
                    self.collect(repetition, |round| Ok(Some((round.outcome?.into_key()?, round.item))))?;
                self.group(pairs)
            }
        }
    }

    fn sort_by(&mut self, repetition: &'a Loop) -> Outcome<Value<'a>> {
        let pairs = self.collect(repetition, |round| Ok(Some((round.outcome?, round.item))))?;
        let (keys, items): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();

        let sorted =
            compare::sort(&keys, &items, &mut self.meter).map_err(|fault| fault.in_function("sortBy"))?;
        Value::list(sorted, &mut self.meter)
    }

    /// Evaluates the body until it gives `decisive`.
    fn search(&mut self, repetition: &'a Loop, decisive: bool) -> Outcome<Value<'a>> {
        let mut first_fault = None;
        let flow = self.rounds(repetition, &mut |evaluator, round| {
            let condition = round.outcome.and_then(|value| value.as_condition());
            let is_decided = evaluator.defer(condition, &mut first_fault)? == Some(decisive);
            Ok(if is_decided { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;

        if flow.is_break() {
            return Ok(Value::Bool(decisive));
        }
        first_fault.map_or(Ok(Value::Bool(!decisive)), Err)
    }

    /// What `keep` makes of all rounds.
    fn collect<T>(
        &mut self,
        repetition: &'a Loop,
        keep: fn(Round<'a>) -> Outcome<Option<T>>,
    ) -> Outcome<Vec<T>> {
        let mut kept = Vec::new();
        let _ = self.rounds(repetition, &mut |evaluator, round| {
            // A growing vector takes up to twice its size.
            evaluator.meter.charge(size_of::<T>() / size_of::<Value<'_>>())?;
            kept.extend(keep(round)?);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(kept)
    }

    /// Calls `visit` for each item of the range that passes the filter.
    fn rounds(
        &mut self,
        repetition: &'a Loop,
        visit: &mut dyn FnMut(&mut Self, Round<'a>) -> Outcome<ControlFlow<()>>,
    ) -> Outcome<ControlFlow<()>> {
        let range = self.eval(&repetition.range)?;
        self.meter.charge(2)?;

        let is_list = matches!(range, Value::List(_));
        let pairs =
            pairs_of(&range).ok_or_else(|| Fault::expected("a list or an object for a loop", &range))?;

        for (key, value) in pairs {
            self.meter.charge(if is_list { 1 } else { 3 })?;
            let item = if is_list { value.clone() } else { key.clone() };

            let outer = self.locals.len();
            if repetition.has_two_variables {
                self.locals.extend([Ok(key.clone()), Ok(value)]);
            } else {
                self.locals.push(Ok(item.clone()));
            }
            let outcome = self.body(repetition).transpose();
            self.locals.truncate(outer);

            if let Some(outcome) = outcome
                && visit(self, Round { key, item, outcome })?.is_break()
            {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// The value of the body; `None` if the filter leaves this item out.
    fn body(&mut self, repetition: &'a Loop) -> Outcome<Option<Value<'a>>> {
        if let Some(filter) = &repetition.filter
            && !self.condition(filter)?
        {
            return Ok(None);
        }
        self.eval(&repetition.body).map(Some)
    }

    /// An object with a list of items for each key.
    fn group(&mut self, mut pairs: Vec<(Value<'a>, Value<'a>)>) -> Outcome<Value<'a>> {
        sort_by_key(&mut pairs, &mut self.meter)?;
        self.meter.charge(2 * pairs.len())?;

        let mut groups = Vec::new();
        for group in pairs.chunk_by(|(left, _), (right, _)| key_order(left, right).is_eq()) {
            let items = group.iter().map(|(_, item)| item.clone()).collect();
            groups.push((group[0].0.clone(), Value::list(items, &mut self.meter)?));
        }
        Value::sorted_map(groups, &mut self.meter)
    }
}

/// The items of a list with their positions, or the values of an object with their keys.
fn pairs_of<'a, 'r>(range: &'r Value<'a>) -> Option<Box<dyn Iterator<Item = (Value<'a>, Value<'a>)> + 'r>> {
    if let Value::List(list) = range {
        return Some(Box::new(
            list.iter().enumerate().map(|(position, item)| (Value::count(position), item)),
        ));
    }
    if let Value::Map(map) = range { Some(Box::new(map.iter())) } else { None }
}
