//! Describes the nodes of an expression without their source, so that two versions of it can be compared.
//!
//! Hashes of these texts are stored. If a text changes, all definitions that use it count as changed.

use super::{ExprKind, Literal, Loop, Node};

impl Node {
    /// What it does with its [children](Self::children). A scalar is written as in JSON.
    #[must_use]
    pub fn operation(&self) -> String {
        match &self.form {
            ExprKind::Literal(literal) => literal.text(),
            ExprKind::Variable(name) => name.clone(),
            ExprKind::Local(position) => format!("${position}"),
            ExprKind::Select { field, is_optional, .. } => {
                format!("{}{field}", if *is_optional { ".?" } else { "." })
            }
            ExprKind::Has(_) => "has".to_owned(),
            ExprKind::Index { is_optional, .. } => format!("index {is_optional}"),
            ExprKind::List(items) => {
                format!("list {:?}", Vec::from_iter(items.iter().map(|item| item.is_unwrapped)))
            }
            ExprKind::Map(fields) => {
                format!("map {:?}", Vec::from_iter(fields.iter().map(|(_, value)| value.is_unwrapped)))
            }
            ExprKind::Not(_) => "!".to_owned(),
            ExprKind::Negate(_) => "-".to_owned(),
            ExprKind::And(_) => "&&".to_owned(),
            ExprKind::Or(_) => "||".to_owned(),
            ExprKind::Conditional(_) => "?".to_owned(),
            ExprKind::Arithmetic(_, terms) => {
                format!("{:?}", Vec::from_iter(terms.iter().map(|term| term.operator)))
            }
            ExprKind::Compare(relation, _) => format!("{relation:?}"),
            ExprKind::Call(function, _) => function.name.to_owned(),
            ExprKind::Matches(_, pattern) => format!("matches {:?}", pattern.as_str()),
            ExprKind::Get(_) => "get".to_owned(),
            ExprKind::OrElse { stays_optional, .. } => format!("or {stays_optional}"),
            ExprKind::Definition(definition, _) => definition.text().to_owned(),
            ExprKind::Bind(binding, _) => format!("bind {binding:?}"),
            ExprKind::Loop(repetition) => {
                let Loop { kind, has_two_variables, .. } = **repetition;
                format!("{kind:?} {has_two_variables}")
            }
        }
    }

    /// The number of variables that it declares. All its children but the first can read them.
    #[must_use]
    pub fn declared_locals(&self) -> usize {
        if let ExprKind::Loop(repetition) = &self.form {
            return 1 + usize::from(repetition.has_two_variables);
        }
        usize::from(matches!(self.form, ExprKind::Bind(..)))
    }
}

impl Literal {
    fn text(&self) -> String {
        match self {
            Self::Null => "null".to_owned(),
            Self::Bool(value) => value.to_string(),
            Self::Int(value) => value.to_string(),
            Self::String(text) => serde_json::Value::from(text.as_str()).to_string(),
            Self::UInt(_) | Self::Double(_) | Self::Bytes(_) | Self::Type(_) => format!("{self:?}"),
        }
    }
}
