//! What the rows of a view may lack: events that are dead letters, and what only its next version has.
//!
//! A client gets a mark. A saga waits, because it would act on a wrong row.
//!
//! - INV-PRJ-9: a view is marked as incomplete if an event of its tenant is one of its dead letters.

use super::View;
use crate::projection::ViewRow;
use crate::projection::keys::ViewMeta;
use crate::projection::registry::faults;
use crate::projection::rows::may_change_row;
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_consumer::fairness::{self, Flow};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::id::EntityId;
use cloudlysis_manifest::manifest::ProjectionDef;

/// With more dead letters of its tenant in a view, every row counts as incomplete.
const DEAD_LETTERS_READ_MAX: usize = 1_000;

/// Returns the paths in a row that sagas use. It is called only while an earlier version serves.
pub type UsedPaths<'a> = &'a dyn Fn() -> Vec<Vec<String>>;

impl View {
    /// Whether the rows of the tenant lack an event, because it is a dead letter.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_incomplete(&self, txn: &dyn ReadTxn) -> Result<bool, Halt> {
        // Most stores have no dead letter. Then a query builds no key.
        if Table::DeadLetter.first_key(txn, b"")?.is_none()
            || self.faults.has(faults::PROJECTION_HIDES_DEAD_LETTER)
        {
            return Ok(false);
        }

        let Some(of_tenant) = self.dead_letters() else { return Ok(false) };
        Ok(DeadLetters::search_all(txn, &of_tenant, |_, _| Some(()))?.is_some())
    }

    /// Whether the rows of the tenant include the events of an erased aggregate.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn includes_erased(&self, txn: &dyn ReadTxn) -> Result<bool, Halt> {
        self.version.includes_erased(txn, &self.tenant)
    }

    /// Whether the rows of the tenant may lack an erasure that the view has read up to this sequence.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn may_lack_erasure(&self, txn: &dyn ReadTxn, up_to: u64) -> Result<bool, Halt> {
        let flow = Flow { tenant: self.tenant.clone(), name: self.version.name.clone() };
        if fairness::first_order(txn, &flow)?.is_some_and(|first| first <= up_to) {
            return Ok(true);
        }

        let Some(of_tenant) = self.dead_letters() else { return Ok(false) };
        Ok(DeadLetters::search_all(txn, &of_tenant, EventMessage::decode_erasure)?.is_some())
    }

    /// Whether this definition has made the rows.
    #[must_use]
    pub fn is_made_by(&self, definition: &ProjectionDef) -> bool {
        definition.hash == self.version.hash
    }

    /// Why a saga must not read a row yet.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn why_saga_waits(
        &self,
        txn: &dyn ReadTxn,
        current: &ProjectionDef,
        id: &EntityId,
        used: UsedPaths<'_>,
    ) -> Result<Option<String>, Halt> {
        let name = &self.name;
        if let Some(key) = self.dead_letter_of_row(txn, current, id)? {
            let key = key.display();
            return Ok(Some(format!(
                "the row lacks an event that view `{name}` cannot apply: see `dlq show '{key}'`"
            )));
        }
        if self.is_made_by(current) {
            return Ok(None);
        }

        let doubt = match self.stored(txn, id)? {
            Some(row) => {
                let field = self.field_of_later_version(txn, current, &ViewRow::decode(row)?, used)?;
                field.map(|field| format!("lacks `{field}`"))
            }
            None => {
                let own = self.own_definition(txn, current)?;
                own.is_none_or(|own| current.may_have_other_rows_than(&own))
                    .then(|| "may be missing".to_owned())
            }
        };
        Ok(doubt.map(|doubt| {
            format!("the row {doubt} until the new version of view `{name}` serves: see `view ls`")
        }))
    }

    /// A used field that a row may lack only because an earlier version of the view serves.
    fn field_of_later_version(
        &self,
        txn: &dyn ReadTxn,
        current: &ProjectionDef,
        row: &ViewRow,
        used: UsedPaths<'_>,
    ) -> Result<Option<String>, Halt> {
        let mut absent = used();
        absent.retain(|path| path.iter().try_fold(&row.value, |value, field| value.get(field)).is_none());
        if absent.is_empty() {
            return Ok(None);
        }

        // The others are optional in the earlier version too.
        let own = self.own_definition(txn, current)?;
        let is_new = |path: &&Vec<String>| !own.as_ref().is_some_and(|own| own.nested_row.names(path));
        Ok(absent.iter().find(is_new).map(|path| path.join(".")))
    }

    fn own_definition(
        &self,
        txn: &dyn ReadTxn,
        current: &ProjectionDef,
    ) -> Result<Option<ProjectionDef>, Halt> {
        let manifest = json::read_meta(txn, &ViewMeta::Manifest.of(&self.version.name))?;
        let names = json::read_meta(txn, &ViewMeta::EventNames.of(&self.version.name))?;
        Ok(manifest.and_then(|manifest| current.earlier(&manifest, names.as_ref(), &self.version.hash)))
    }

    /// What the keys of its dead letters begin with.
    fn dead_letters(&self) -> Option<DeadLetterKey> {
        DeadLetterKey::source(self.version.consumer.as_str(), &format!("tenant.{}.", self.tenant.token()))
    }

    /// The blocked key with an event that a row may lack, if there is one (INV-PRJ-8).
    fn dead_letter_of_row(
        &self,
        txn: &dyn ReadTxn,
        definition: &ProjectionDef,
        id: &EntityId,
    ) -> Result<Option<DeadLetterKey>, Halt> {
        let is_checked = !self.faults.has(faults::PROJECTION_READ_PASSES_DEAD_LETTER);
        let Some(of_tenant) = self.dead_letters().filter(|_| is_checked) else { return Ok(None) };
        let consumer = self.version.consumer.as_str();

        let mut read = 0;
        DeadLetters::search_all(txn, &of_tenant, |subject, payload| {
            read += 1;
            let is_missing = read > DEAD_LETTERS_READ_MAX || may_change_row(definition, subject, payload, id);
            is_missing.then(|| DeadLetterKey::source(consumer, subject)).flatten()
        })
    }
}
