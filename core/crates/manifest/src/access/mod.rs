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

mod branches;
mod caller;
mod decide;
pub mod grants;
mod impersonation;
pub(crate) mod role;
mod rows;
#[cfg(test)]
mod tests;
mod verb;

pub use branches::{BRANCHES_MAX, RuleBranch};
pub use caller::{Caller, CallerGrant, Credential, GrantedTenants, Rights};
pub use decide::{Action, Allowed, Denied, JobStep, Message, decide, explain, may_use};
pub use impersonation::{Impersonation, ImpersonationError};
pub use role::{DEPLOYER_ROLE, NODE_ROLE, Role, Roles};
pub use rows::{RowRule, RowRules};
pub use verb::{AdminVerb, Scope};

use crate::cel::{Kind, Type, Variables};
use crate::program::dag::Expression;
use crate::program::{Gas, ProgramError};
use cloudlysis_machine::CollectTree;
use serde_json::Value;

/// The gas limit of one condition.
const GAS_MAX: u64 = 100_000;

fn holds(condition: &Expression, inputs: &[(&str, &Value)], gas: &mut Gas) -> Result<bool, ProgramError> {
    Ok(condition.run(inputs, gas)? == true)
}

/// The types of the variables of a rule: those that all rules have, and further ones.
pub(crate) fn variables<const N: usize>(further: [(&str, Type); N]) -> Variables {
    let string = || Type::from(Kind::String);
    let caller = Type::record(["id", "name", "kind"].map(|name| (name, string())));
    let common = [("caller", caller), ("claims", Type::dynamic()), ("tenant", string()), ("id", string())];
    common.into_iter().chain(further).map(|(name, of)| (name.to_owned(), of)).collect_tree()
}
