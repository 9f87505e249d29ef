//! Operators who use batches instead of single requests: they pause, resume, migrate, cancel and kill many instances of a
//! tenant at once. After the faults have ended they resume everything.
//!
//! They select from committed rows, as `nodes::admin` does. Several batches can run at once, and can have the same instances.

use super::World;
use super::operators::{IRREVERSIBLE, reason};
use crate::node_id::NodeId;
use crate::plan::Application;
use cloudlysis_core::batch::operate::{self, NewBatch, Verb};
use cloudlysis_core::batch::select::Selection;
use cloudlysis_core::batch::{Action, BatchId, BatchKey, ItemKind, Target};
use cloudlysis_core::runner::operate::Operation;
use cloudlysis_core::runner::{Input, Runner};
use cloudlysis_core::saga::keys;
use cloudlysis_core::saga::queries::{self, InstanceFilter, StatusFilter};
use cloudlysis_core::wire::id::{CommandId, TenantId};
use std::collections::BTreeSet;
use std::num::NonZeroU32;

/// The slowest and the fastest rate, in items per second. A slow batch lasts long enough to be hit by a fault.
const PER_SECOND: (u64, u64) = (2, 100);

impl World {
    pub(super) fn on_batch_operator_acted(&mut self) {
        let open = self.open_instances();
        let tenants: BTreeSet<TenantId> =
            open.iter().filter_map(|(key, _)| keys::parse_saga(key)).map(|(tenant, ..)| tenant).collect();

        if self.faults_ended_at.is_some() {
            tenants.into_iter().for_each(|tenant| self.plan_batch(tenant, Action::Resume));
        } else if let Some((tenant, action, targets)) =
            self.operators.selected.take_if(|_| self.random.operators.one_in(2))
        {
            self.start_batch(tenant, action, targets);
        } else if !tenants.is_empty() {
            let tenant = self.random.operators.pick(&Vec::from_iter(tenants)).clone();
            let action = match self.random.operators.below(12) {
                0 => Action::Kill,
                1 => Action::Cancel,
                2 | 3 => Action::Migrate,
                4..8 => Action::Pause,
                _ => Action::Resume,
            };
            self.plan_batch(tenant, action);
        }
    }

    /// Only paused instances are cancelled or killed. The batch must skip one that was resumed meanwhile, because it could
    /// have started an irreversible step. A generated application has no such step, so there any instance can be selected.
    fn select_for(&mut self, tenant: &TenantId, action: &Action) -> Vec<Target> {
        let is_free = self.plan.application == Application::Generated
            && *action != Action::Resume
            && self.random.operators.one_in(2);
        let is_for_paused = !is_free && matches!(action, Action::Resume | Action::Cancel | Action::Kill);
        let open = InstanceFilter { tenant: Some(tenant.clone()), open: true, ..InstanceFilter::default() };
        let listed = if is_free { self.list_instances(open).unwrap_or_default() } else { Vec::new() };
        let causes = Vec::from_iter(listed.into_iter().map(|instance| instance.cause));
        let is_by_cause = !causes.is_empty() && (*action == Action::Pause || self.random.operators.one_in(2));
        let cause = if is_by_cause { *self.random.operators.pick(&causes) } else { None };

        let filter = InstanceFilter {
            tenant: Some(tenant.clone()),
            open: true,
            cause,
            moment: cause.and_then(|_| self.moment()),
            status: is_for_paused.then_some(StatusFilter::Paused),
            ..InstanceFilter::default()
        };

        let rows = self.nodes.runner.store.committed();
        let is_irreversible = |target: &Target| {
            let Target::Instance { saga, correlation, .. } = target else { return false };
            let instance = queries::show(&rows, tenant, saga, correlation).ok().flatten();
            instance.is_some_and(|instance| {
                instance.works.iter().any(|work| IRREVERSIBLE.contains(&work.name.as_str()))
            })
        };

        let natives = self.nodes.runner.config.natives.clone();
        let selection =
            Selection::Instances { filter: Box::new(filter), natives, only_by_name: BTreeSet::new() };
        let mut targets = selection.targets(&rows, tenant, self.plan.injected).unwrap_or_default();
        targets.retain(|target| *action != Action::Cancel || !is_irreversible(target));
        targets
    }

    /// A selection by cause is used only at a later turn of the operator, as after a dry run. The cause can end meanwhile.
    fn plan_batch(&mut self, tenant: TenantId, action: Action) {
        let targets = self.select_for(&tenant, &action);
        if matches!(targets.first(), Some(Target::Instance { cause: Some(_), .. })) {
            self.operators.selected = Some((tenant, action, targets));
        } else {
            self.start_batch(tenant, action, targets);
        }
    }

    fn start_batch(&mut self, tenant: TenantId, action: Action, targets: Vec<Target>) {
        if targets.is_empty() || !self.is_up(NodeId::Runner) {
            return;
        }

        let per_second = self.random.operators.within(PER_SECOND.0, PER_SECOND.1);
        let is_generated = self.plan.application == Application::Generated;
        let dry_run =
            self.faults_ended_at.is_none() && self.random.operators.one_in(if is_generated { 3 } else { 8 });
        if dry_run && is_generated {
            self.operators.selected = Some((tenant.clone(), action.clone(), targets.clone()));
        } else {
            self.note_decisions(&tenant, &action, &targets);
        }

        let new = NewBatch {
            action,
            reason: reason(),
            dry_run,
            per_second: u32::try_from(per_second)
                .ok()
                .and_then(NonZeroU32::new)
                .expect("a small positive number"),
            request_hash: String::new(),
            items: targets.len() as u64,
            first_part: targets,
        };

        let ticket = self.operators.open_request(self.now_ns).ticket;
        let id = BatchId::derive(ItemKind::Saga, &CommandId::derive(&[&ticket.to_string()]));
        let key = BatchKey { tenant, id };
        self.oracles.operations.on_batch(&key, &new, &self.nodes.runner.store.committed());

        let operation = operate::Operation { key, verb: Verb::Create(Box::new(new)) };
        let operation = Box::new(Operation::Batch(operation));
        self.push::<Runner>(NodeId::Runner, Input::OperatorRequest { ticket, operation });
    }

    fn note_decisions(&mut self, tenant: &TenantId, action: &Action, targets: &[Target]) {
        for target in targets {
            let Target::Instance { saga, correlation, .. } = target else { continue };
            let key = keys::saga(tenant, saga, correlation);
            if matches!(action, Action::Cancel | Action::Kill) {
                self.oracles.on_ended(key);
            } else if *action == Action::Resume {
                self.oracles.on_decided(key);
            } else if *action == Action::Migrate {
                self.oracles.on_migration_requested();
            }
        }
    }
}
