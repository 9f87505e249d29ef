//! Plans the filter and the row rules together, in disjunctive normal form. Each branch can use another index.
//!
//! | the indexes of the branches | plan |
//! |---|---|
//! | continue with the same fields, as `[client, -at]` and `[freelancer, -at]` do | their keys are merged, at the cost of a page |
//! | are others, or have words | their ids are [gathered](super::gather) |
//!
//! An index with a hidden field serves only a branch whose rule fixes that field. A word index serves only a branch whose whole rule
//! is in its other fields. So neither the order nor the time of a response shows a value that the caller may not see.
//!
//! Limit: [`BRANCHES_MAX`]. Further alternatives are tested on the rows.

use super::plan::{QueryPlan, Source, fixed_value, reads_backwards};
use super::{Field, Index, QueryError, Search, SortField, Stage};
use cloudlysis_manifest::access::{BRANCHES_MAX, RuleBranch};
use cloudlysis_manifest::query::filter::Condition;
use std::cmp::Reverse;

/// One way in which the caller can get a row.
pub(super) struct Branch<'r> {
    /// Those of the rule come first.
    pub(super) parts: Vec<Condition>,
    pub(super) rule: &'r RuleBranch,
}

/// Multiplies the alternatives in some conditions out, as far as that gives at most `max` lists.
fn expand(parts: &[&Condition], max: usize, is_useful: &dyn Fn(&Condition) -> bool) -> Vec<Vec<Condition>> {
    let mut all = vec![Vec::new()];
    for part in parts {
        let room = max / all.len();
        let mut own = Vec::new();
        if let Condition::Any(any) = part
            && is_useful(part)
        {
            own.extend(any.iter().flat_map(|one| expand(&one.parts(), room / any.len(), is_useful)));
        } else if let Condition::OneOf(field, keys) = part
            && *field != Field::ID
            && is_useful(part)
        {
            own.extend(keys.iter().map(|key| vec![Condition::OneOf(field.clone(), vec![key.clone()])]));
        }

        if !(2..=room).contains(&own.len()) {
            own = vec![vec![(*part).clone()]];
        }
        all = all
            .iter()
            .flat_map(|earlier: &Vec<_>| own.iter().map(|next| [&earlier[..], next].concat()))
            .collect();
    }
    all
}

/// A plan with the rows of all branches. It is as good as the worst of them.
fn union_of(source: Source, mut branches: Vec<QueryPlan<'_>>, is_backwards: bool) -> QueryPlan<'_> {
    let is_exact = branches.iter().all(|plan| plan.is_exact);
    let score = branches.iter().map(|plan| plan.score).min().unwrap_or_default();

    branches.iter_mut().for_each(|plan| plan.is_backwards = is_backwards);
    branches.sort_by(|one, other| one.prefix.cmp(&other.prefix));
    branches.dedup_by(|one, other| matches!(one.source, Source::Ranges) && one.ranges == other.ranges);
    QueryPlan { source, branches, is_backwards, is_exact, score, ..QueryPlan::default() }
}

impl Search<'_> {
    /// The ways in which a row can be visible. There is at least one.
    pub(super) fn rule_branches(&self) -> Vec<RuleBranch> {
        let mut all = self.rules.map_or_else(|| vec![RuleBranch::EVERYTHING], |rules| rules.branches());
        if all.is_empty() {
            all.push(RuleBranch {
                parts: vec![Condition::OneOf(Field::ID, Vec::new())],
                ..RuleBranch::default()
            });
        }
        all
    }

    /// `is_useful` says whether the alternatives in a condition get branches of their own.
    pub(super) fn branches<'r>(
        &self,
        rules: &'r [RuleBranch],
        is_useful: &dyn Fn(&Condition) -> bool,
    ) -> Vec<Branch<'r>> {
        let of_rule = |rule: &'r RuleBranch| {
            let parts = Vec::from_iter(rule.parts.iter().chain(self.query.filter.parts()));
            let expanded = expand(&parts, BRANCHES_MAX / rules.len(), is_useful);
            expanded.into_iter().map(move |parts| Branch { parts, rule })
        };
        rules.iter().flat_map(of_rule).collect()
    }

    /// All plans that give this order and that the caller may use, the best one first.
    pub(super) fn plans<'i>(
        &self,
        indexes: &'i [Index],
        sort: &[SortField],
    ) -> Result<Vec<QueryPlan<'i>>, QueryError> {
        let rules = self.rule_branches();
        let is_common = |part: &&Condition| rules.iter().all(|rule| rule.parts.contains(part));
        let common = Vec::from_iter(rules[0].parts.iter().filter(is_common).chain(self.query.filter.parts()));

        let mut of_caller = rules[0].of_caller.clone();
        of_caller
            .retain(|field| rules[0].parts.iter().filter(is_common).any(|part| part.fields() == [field]));

        let usable = indexes.iter().filter(|index| self.may_use(index, &common));
        let (mut plans, error) = match QueryPlan::all(self.view, usable, &common, sort) {
            Ok(plans) => (plans, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        for plan in &mut plans {
            plan.prefer(&of_caller);
            plan.follows_rules = rules[0].parts.iter().any(|part| is_common(&part));
        }

        if rules.len() > 1 || !plans.first().is_some_and(|best| best.is_exact) {
            plans.extend(self.unions(indexes, &rules, &common, sort)?);
        }
        plans.sort_by_key(|plan| Reverse(plan.score));

        match error.filter(|_| plans.is_empty()) {
            Some(QueryError::NotIndexed { line })
                if QueryPlan::all(self.view, indexes.iter(), &common, sort).is_ok() =>
            {
                // The line is `NAME: FIELDS`.
                let fields = line.split_once(' ').map_or("", |(_, fields)| fields).to_owned();
                Err(QueryError::IndexHidden { fields })
            }
            Some(QueryError::NotIndexed { .. }) if rules.len() > 1 => {
                let line_of =
                    |rule: &RuleBranch| QueryPlan::suggest_index(&Vec::from_iter(&rule.parts), sort.to_vec());
                Err(QueryError::NotIndexed { line: Vec::from_iter(rules.iter().map(line_of)).join(", ") })
            }
            Some(error) => Err(error),
            None => Ok(plans),
        }
    }

    /// A hidden field reveals nothing if its value is fixed. Only a rule can do that.
    fn may_use(&self, index: &Index, parts: &[&Condition]) -> bool {
        index.fields.iter().all(|one| !self.is_hidden(&one.field) || fixed_value(&one.field, parts).is_some())
    }

    /// The plans that combine branches. `common` holds in all of them.
    fn unions<'i>(
        &self,
        indexes: &'i [Index],
        rules: &[RuleBranch],
        common: &[&Condition],
        sort: &[SortField],
    ) -> Result<Vec<QueryPlan<'i>>, QueryError> {
        let is_plain = |part: &&Condition| {
            !matches!(part, Condition::Any(_) | Condition::OneOf(..) | Condition::Words(_))
        };
        if self.rules.is_none() && common.iter().all(is_plain) {
            return Ok(Vec::new());
        }

        let is_indexed = |field: &Field| {
            let has_it = |index: &Index| {
                index.fields.iter().any(|one| one.field == *field) || index.words.contains(field)
            };
            *field == Field::ID || indexes.iter().any(has_it)
        };
        let branches = self.branches(rules, &|part| part.fields().into_iter().any(is_indexed));
        let is_alone = branches.len() == 1;
        if is_alone && self.rules.is_none() && self.query.filter.words().is_none() {
            return Ok(Vec::new());
        }

        let choices = branches.iter().map(|branch| self.plans_of_branch(indexes, branch));
        let choices = choices.collect::<Result<Vec<_>, _>>()?;

        let mut unions = Vec::new();
        for tail @ (fields, _) in choices[0].iter().filter_map(QueryPlan::tail).filter(|_| !is_alone) {
            let is_visible = fields.iter().all(|one| !self.is_hidden(&one.field));
            let Some(is_backwards) = reads_backwards(fields, sort, common).filter(|_| is_visible) else {
                continue;
            };

            let alike =
                choices.iter().map(|plans| plans.iter().find(|plan| plan.tail() == Some(tail)).cloned());
            unions.extend(
                alike.collect::<Option<_>>().map(|plans| union_of(Source::Merged, plans, is_backwards)),
            );
        }

        if let Some(is_backwards) = reads_backwards(&[], sort, common) {
            let best = choices.into_iter().filter_map(|plans| plans.into_iter().next()).collect();
            unions.push(union_of(Source::Gathered(None), best, is_backwards));
        }
        unions.retain(|plan| plan.score > 0);
        Ok(unions)
    }

    /// The plans of one branch in any order, the best one first.
    fn plans_of_branch<'i>(
        &self,
        indexes: &'i [Index],
        branch: &Branch<'_>,
    ) -> Result<Vec<QueryPlan<'i>>, QueryError> {
        let Branch { parts, rule } = branch;
        let parts = Vec::from_iter(parts);
        let usable =
            indexes.iter().filter(|index| index.stage == Stage::Ready && self.may_use(index, &parts));
        let mut plans = QueryPlan::all(self.view, usable.clone(), &parts, &[])?;

        let has_whole_rule = |index: &&Index| {
            let is_fixed = |part: &Condition| {
                part.equality()
                    .is_some_and(|(field, _)| index.leading_fields().iter().any(|one| one.field == *field))
            };
            rule.is_exact && parts[..rule.parts.len()].iter().all(|part| is_fixed(part))
        };
        plans.extend(
            usable.filter(has_whole_rule).filter_map(|index| QueryPlan::of_words(self.view, index, &parts)),
        );

        plans.iter_mut().for_each(|plan| plan.prefer(&rule.of_caller));
        plans.sort_by_key(|plan| Reverse(plan.score));
        Ok(plans)
    }
}
