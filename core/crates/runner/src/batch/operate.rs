//! Requests of operators: create a batch, add its items, and stop it.
//!
//! The items arrive in parts, so that no turn takes long. A batch begins only when it has all of them.

use super::item::ITEMS;
use super::keys::{self, Section};
use super::{
    ACTIVE_MAX, ACTIVE_OF_TENANT_MAX, Action, Active, Batch, BatchKey, BatchState, Batches, Counts, Item,
    PART_WAIT_MS, Row, TABLE, Target,
};
use cloudlysis_machine::operator::{Operated, Reason, Refusal, conflict};
use cloudlysis_machine::{Now, StoreCx};
use std::num::NonZeroU32;

#[derive(Clone, PartialEq, Debug)]
pub struct Operation {
    pub key: BatchKey,
    pub verb: Verb,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Verb {
    /// It is refused if the batch exists.
    Create(Box<NewBatch>),
    /// The next part of the items.
    Add(Vec<Target>),
    /// It changes nothing if the batch has ended.
    Stop { reason: Reason },
}

#[derive(Clone, PartialEq, Debug)]
pub struct NewBatch {
    pub action: Action,
    pub reason: Reason,
    pub dry_run: bool,
    pub per_second: NonZeroU32,
    /// See [`Row::request_hash`].
    pub request_hash: String,
    /// The number of items in all parts.
    pub items: u64,
    pub first_part: Vec<Target>,
}

impl Verb {
    /// The name in logs.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Create(_) => "start batch",
            Self::Add(_) => "add to batch",
            Self::Stop { .. } => "stop batch",
        }
    }

    #[must_use]
    pub fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Create(new) => Some(&new.reason),
            Self::Add(_) => None,
            Self::Stop { reason } => Some(reason),
        }
    }
}

impl Batches {
    /// Carries out a request.
    pub fn operate(
        &mut self,
        now: Now,
        Operation { key, verb }: &Operation,
        cx: &mut StoreCx<'_>,
    ) -> Operated<Batch> {
        match verb {
            Verb::Create(new) => self.create(now, key, new, cx),
            Verb::Add(part) => self.add(now, key, part, cx),
            Verb::Stop { reason } => {
                if let Some(stopped) = self.end(now, key, Some(reason.to_string()), cx) {
                    return Ok(stopped);
                }
                let ended = Row::read(cx.txn(), key)?.map(|row| row.batch);
                Ok(ended.ok_or_else(|| Refusal::NotFound { what: format!("batch `{}`", key.id) })?)
            }
        }
    }

    fn create(&mut self, now: Now, key: &BatchKey, new: &NewBatch, cx: &mut StoreCx<'_>) -> Operated<Batch> {
        let is_expired = cx.txn().get(TABLE, &keys::batch(Section::Expired, key))?.is_some();
        if is_expired || Row::read(cx.txn(), key)?.is_some() {
            return conflict(format!("batch `{}` exists already: repeat the request to see it", key.id));
        }

        let of_tenant = self.active.keys().filter(|other| other.tenant == key.tenant).count();
        if of_tenant >= ACTIVE_OF_TENANT_MAX || self.active.len() >= ACTIVE_MAX {
            return conflict(format!(
                "at most {ACTIVE_OF_TENANT_MAX} batches of a tenant and {ACTIVE_MAX} of a partition can run: wait \
                 for one, or stop it"
            ));
        }
        self.retention.make_room(now, &key.tenant, of_tenant, cx)?;

        let batch = Batch {
            id: key.id.clone(),
            tenant_id: key.tenant.clone(),
            action: new.action.name(),
            dry_run: new.dry_run,
            reason: new.reason.to_string(),
            per_second: new.per_second.get(),
            state: BatchState::Selecting,
            stopped_because: None,
            created_at: now.wall,
            ended_at: None,
            items: new.items,
            counts: Counts::default(),
        };
        let row = Row {
            batch,
            request_hash: new.request_hash.clone(),
            stored: 0,
            action: Some(new.action.clone()),
        };
        self.active.insert(key.clone(), Active::new(row, now.mono));
        self.add(now, key, &new.first_part, cx)
    }

    fn add(&mut self, now: Now, key: &BatchKey, part: &[Target], cx: &mut StoreCx<'_>) -> Operated<Batch> {
        let active =
            self.active.get_mut(key).filter(|active| active.row.batch.state == BatchState::Selecting);
        let Some(Active { row, due_at, .. }) = active else {
            return conflict(format!(
                "batch `{}` was stopped during its selection: no item was changed",
                key.id
            ));
        };

        for target in part {
            let item = Item { target: target.clone(), result: None };
            ITEMS.put(&keys::item(key, row.stored), &item, cx);
            row.stored += 1;
        }

        if row.stored == row.batch.items {
            row.batch.state = BatchState::Running;
            *due_at = now.mono;
        } else {
            *due_at = now.mono.plus_ms(PART_WAIT_MS);
        }
        cx.put(TABLE, &keys::batch(Section::Active, key), &row.encode());
        Ok(row.batch.clone())
    }
}
