//! The disjunctive normal form of a row rule, with which a query finds the rows of its caller in indexes.
//!
//! It understands `||`, `&&`, `==`, `in`, bool fields, and the parts that do not read the row. Any other part counts as true. So
//! each visible row is in a branch, and the rule itself still tests each row.
//!
//! Limit: [`BRANCHES_MAX`]. A part with more counts as true.

use super::GAS_MAX;
use crate::cel::{ExprKind, Node, Relation};
use crate::program::Gas;
use crate::program::dag::Expression;
use crate::query::Field;
use crate::query::filter::{Condition, typed_key};
use serde_json::Value;

pub const BRANCHES_MAX: usize = 32;

/// One way in which a row can be visible. The default stands for an unknown one.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct RuleBranch {
    /// Each one allows some values of a field.
    pub parts: Vec<Condition>,
    /// The fields whose values depend on the caller.
    pub of_caller: Vec<Field>,
    /// All rows with these values are visible.
    pub is_exact: bool,
}

impl RuleBranch {
    pub const EVERYTHING: Self = Self { parts: Vec::new(), of_caller: Vec::new(), is_exact: true };

    fn and(&self, other: &Self) -> Self {
        Self {
            parts: [&self.parts[..], &other.parts].concat(),
            of_caller: [&self.of_caller[..], &other.of_caller].concat(),
            is_exact: self.is_exact && other.is_exact,
        }
    }

    pub fn fields(&self) -> impl Iterator<Item = &Field> {
        self.parts.iter().flat_map(Condition::fields)
    }
}

/// Joins branches with `||`.
pub(super) fn any(branches: impl Iterator<Item = RuleBranch>) -> Vec<RuleBranch> {
    let all = Vec::from_iter(branches);
    if all.contains(&RuleBranch::EVERYTHING) {
        vec![RuleBranch::EVERYTHING]
    } else if all.len() > BRANCHES_MAX {
        vec![RuleBranch::default()]
    } else {
        all
    }
}

pub(super) struct Rule<'a> {
    pub(super) condition: &'a Expression,
    /// The variables without the row. `None` for any caller: then only the fields of the branches have a meaning.
    pub(super) inputs: Option<&'a [(&'a str, &'a Value)]>,
}

impl Rule<'_> {
    pub(super) fn branches(&self) -> Vec<RuleBranch> {
        self.of_node(self.condition.root())
    }

    fn of_node(&self, node: &Node) -> Vec<RuleBranch> {
        self.if_understood(node).unwrap_or_else(|| vec![RuleBranch::default()])
    }

    fn if_understood(&self, node: &Node) -> Option<Vec<RuleBranch>> {
        if !reads_row(node) {
            // It is not `EVERYTHING`, which would absorb the branches of the other callers.
            let for_some_callers =
                || vec![RuleBranch { of_caller: vec![Field::ID], ..RuleBranch::EVERYTHING }];
            let Some(inputs) = self.inputs else { return Some(for_some_callers()) };

            let is_true = self.value_of(node, inputs) == Some(Value::Bool(true));
            return Some(Vec::from_iter(is_true.then_some(RuleBranch::EVERYTHING)));
        }

        if let ExprKind::Or(parts) = &node.form {
            Some(any(parts.iter().flat_map(|part| self.of_node(part))))
        } else if let ExprKind::And(parts) = &node.form {
            Some(self.of_all(parts))
        } else if let ExprKind::Compare(relation @ (Relation::Equal | Relation::In), sides) = &node.form {
            self.of_comparison(*relation, &sides[0], &sides[1])
        } else if let ExprKind::Not(inner) = &node.form {
            self.with_values(inner, &[false.into()], false)
        } else {
            self.with_values(node, &[true.into()], false)
        }
    }

    fn of_all(&self, parts: &[Node]) -> Vec<RuleBranch> {
        let mut all = vec![RuleBranch::EVERYTHING];
        for part in parts {
            let mut own = self.of_node(part);
            if all.len() * own.len() > BRANCHES_MAX {
                own = vec![RuleBranch::default()];
            }
            all = all.iter().flat_map(|earlier| own.iter().map(|next| earlier.and(next))).collect();
        }
        all
    }

    fn of_comparison(&self, relation: Relation, left: &Node, right: &Node) -> Option<Vec<RuleBranch>> {
        let is_in = relation == Relation::In;
        if reads_row(right) {
            if reads_row(left) {
                return None;
            }
            if !is_in {
                return self.of_comparison(relation, right, left);
            }

            // `caller.id in [row.client, row.freelancer]` fails if a row lacks one of the fields.
            let ExprKind::List(items) = &right.form else { return None };
            let of_items = items.iter().map(|item| self.of_comparison(Relation::Equal, &item.node, left));
            let branches = of_items.collect::<Option<Vec<_>>>()?.into_iter().flatten();
            return Some(any(branches.map(|branch| RuleBranch { is_exact: false, ..branch })));
        }

        let is_of_caller = reads(right, &["caller", "claims"]);
        let Some(inputs) = self.inputs else { return self.with_values(left, &[], is_of_caller) };

        // A claim that the caller lacks admits no row.
        let Some(value) = self.value_of(right, inputs) else { return right.path().map(|_| Vec::new()) };
        let values = if is_in { value.as_array()? } else { std::slice::from_ref(&value) };
        if !values.iter().all(|value| has_one_spelling(value, right)) {
            return None;
        }
        self.with_values(left, values, is_of_caller)
    }

    /// The branch in which a field of the row has one of these values.
    fn with_values(&self, node: &Node, values: &[Value], is_of_caller: bool) -> Option<Vec<RuleBranch>> {
        if let ExprKind::OrElse { operands, stays_optional: false } = &node.form {
            let [optional, default] = &**operands;
            let default = Some(default).filter(|default| matches!(default.form, ExprKind::Literal(_)))?;
            let default = Field::ID.key_of(Some(&self.value_of(default, &[])?));
            let admits_default = values.iter().any(|value| Field::ID.key_of(Some(value)) == default);
            return self.with_values(optional, values, is_of_caller).filter(|_| !admits_default);
        }

        let field = self.field_of(node)?;
        let mut keys = Vec::from_iter(values.iter().map(|value| field.key_of(Some(value))));
        keys.sort_unstable();
        keys.dedup();

        let of_caller = Vec::from_iter(is_of_caller.then(|| field.clone()));
        Some(vec![RuleBranch { parts: vec![Condition::OneOf(field, keys)], of_caller, is_exact: true }])
    }

    /// `None` also for a decimal or a time, which is compared by value.
    fn field_of(&self, node: &Node) -> Option<Field> {
        match &node.path()?[..] {
            ["id"] => Some(Field::ID),
            ["row", path @ ..] if !path.is_empty() => {
                let row = self.condition.reads.shapes().and_then(|all| all.get("row"));
                let is_plain = row.is_none_or(|row| !row.at(path).is_typed_string());
                is_plain.then(|| Field::at(path.iter().copied().map(str::to_owned).collect()))
            }
            _ => None,
        }
    }

    fn value_of(&self, node: &Node, inputs: &[(&str, &Value)]) -> Option<Value> {
        self.condition.run_part(node, inputs, &mut Gas::new(GAS_MAX))
    }
}

/// Whether all values that equal this result of a node have its key.
fn has_one_spelling(value: &Value, node: &Node) -> bool {
    let Some(text) = value.as_str() else { return value.is_boolean() || value.is_i64() };
    let key = Field::ID.key_of(Some(value));

    // An id of digits is a string, unless a function has made it from a number.
    let is_written = node.path().is_some() || node.as_string_literal().is_some();
    typed_key(&key) == key || (is_written && text.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}

fn reads_row(node: &Node) -> bool {
    reads(node, &["row", "id"])
}

fn reads(node: &Node, variables: &[&str]) -> bool {
    matches!(&node.form, ExprKind::Variable(name) if variables.contains(&name.as_str()))
        || node.children().into_iter().any(|child| reads(child, variables))
}
