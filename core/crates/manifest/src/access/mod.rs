//! Access control: who may do what, for which tenant.
//!
//! ```text
//! credential ─► Caller ─ Grants::rights_of ─► Rights ─┐
//!                        roles of the application ────┼─ decide ─► Allowed { tenant, rule, rows } or Denied
//!                        requested tenant, Action ────┘
//! ```
//!
//! - Roles belong to the application (`access/*.yaml`). Grants belong to the installation.
//! - Rules only allow, and they add up. A missing rule denies, and so does a condition that fails.
//! - A role counts only for the tenants of the grant that gives it.
//! - A decision reads no stored data, so it cannot reveal whether a tenant or an id exists.
//!
//! Not here: the verification of tokens, keys and certificates. The gateway does that.

mod caller;
mod decide;
pub mod grants;
pub(crate) mod role;
mod rows;
#[cfg(test)]
mod tests;
mod verb;

pub use caller::{Caller, CallerGrant, Credential, GrantedTenants, Rights};
pub use decide::{Action, Allowed, Denied, Message, decide, explain};
pub use role::{NODE_ROLE, Role, Roles};
pub use rows::{RowRule, RowRules};
pub use verb::{AdminVerb, Scope};

use crate::program::dag::Expression;
use crate::program::{Gas, ProgramError};
use crate::source::SourceFile;
use crate::source::yaml::Span;
use serde_json::Value;
use std::sync::Arc;

/// The gas limit of one condition.
const GAS_MAX: u64 = 100_000;

fn holds(condition: &Expression, inputs: &[(&str, &Value)], gas: &mut Gas) -> Result<bool, ProgramError> {
    let not_boolean = || ProgramError::Output { detail: "a condition must return a bool".to_owned() };
    condition.run(inputs, gas)?.as_bool().ok_or_else(not_boolean)
}

/// Names positions in a file as `FILE:LINE`.
struct Lines<'f> {
    path: &'f str,
    /// The position of each line break.
    ends: Vec<usize>,
}

impl<'f> Lines<'f> {
    fn of(file: &'f SourceFile) -> Self {
        Self { path: &file.path, ends: file.text.match_indices('\n').map(|(at, _)| at).collect() }
    }

    fn origin(&self, span: Span) -> Arc<str> {
        format!("{}:{}", self.path, self.ends.partition_point(|end| *end < span.start) + 1).into()
    }
}
