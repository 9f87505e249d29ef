//! Many saga instances at once: lists, totals, and the causes for which they wait.
//!
//! These queries can read thousands of rows, so each gets a thread of its own.

use super::fields;
use super::messages::sagas::{Causes, CountedCause, InstancesQuery};
use super::rows::{self, PAGE, PageRequest};
use super::sagas::{Sagas, find_blocked_key};
use cloudlysis_core::dead_letters::Page;
use cloudlysis_core::effect::queries::Stage;
use cloudlysis_core::manifest::Subject;
use cloudlysis_core::manifest::searchable::{has_spellings, search_text};
use cloudlysis_core::saga::queries::{self, InstanceFilter, ListedInstance, Order, Totals, WaitsFor};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_core::{CollectTree, Halt, ReadTxn};
use cloudlysis_process::admin_error::{AdminError, Kind};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// An instance in a list.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListItem {
    #[serde(flatten)]
    pub listed: ListedInstance,
    /// Whether the instance has dead letters.
    pub quarantined: bool,
    /// Present if an effect for which it waits is failing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing_effect: Option<FailingEffect>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FailingEffect {
    pub effect: Name,
    /// It is no longer retried, and needs manual action.
    pub parked: bool,
}

/// An effect of an open instance whose last attempt has failed. One that needs manual action comes first.
fn find_failing_effect(txn: &dyn ReadTxn, listed: &ListedInstance) -> Result<Option<FailingEffect>, Halt> {
    // An instance that has ended waits for nothing.
    let ListedInstance { tenant_id, saga, correlation, ended_at: None, .. } = listed else { return Ok(None) };
    let Some(instance) = queries::show(txn, tenant_id, saga, correlation)? else { return Ok(None) };
    let failing = queries::in_flight(txn, tenant_id, &instance)?.into_iter().filter_map(|work| {
        let WaitsFor::Work { effect: Some(waited), .. } = work else { return None };
        let parked = waited.stage == Stage::NeedsAttention;
        let is_retried = waited.stage == Stage::Open && waited.last.is_some();
        (parked || is_retried).then_some(FailingEffect { effect: waited.effect, parked })
    });
    Ok(failing.max_by_key(|failing| failing.parked))
}

/// Reads the parameter `fields`: a JSON object with the values by their paths.
fn parse_fields(json: &str) -> Result<BTreeMap<String, String>, AdminError> {
    let invalid = || {
        AdminError::invalid(
            "fields",
            r#"expected a JSON object with strings, numbers or booleans, such as {"customer":"c-1"}"#,
        )
    };
    let values: BTreeMap<String, Value> = serde_json::from_str(json).map_err(|_| invalid())?;
    values
        .into_iter()
        .map(|(path, value)| Ok((path, search_text(&value).ok_or_else(invalid)?)))
        .try_collect_tree()
}

/// Refuses conditions that cannot be met, or that the list would ignore.
fn check_consistency(filter: &InstanceFilter) -> Result<(), AdminError> {
    if filter.since.zip(filter.until).is_some_and(|(since, until)| since >= until) {
        return Err(AdminError::invalid("until", "it must be after `since`"));
    }

    let is_by_id = filter.id.is_some() || filter.prefix.is_some();
    if is_by_id && matches!(filter.order, Some(Order::Newest | Order::Oldest)) {
        return Err(AdminError::invalid("sort", "a list with `id` or `prefix` is always sorted by id"));
    }
    Ok(())
}

impl Sagas {
    /// The filter and the page that a query asks for.
    ///
    /// # Errors
    /// When a field of the query is invalid.
    pub fn parse_query(
        &self,
        query: InstancesQuery,
        tenant: Option<TenantId>,
    ) -> Result<(InstanceFilter, PageRequest), AdminError> {
        let name = |field, text: Option<String>| text.map(|text| fields::name(field, &text)).transpose();
        let id = |field, text: Option<String>| {
            text.map(|text| fields::parsed(field, EntityId::parse(&text))).transpose()
        };
        let time = |field, text: Option<String>| text.map(|text| fields::time(field, &text)).transpose();

        let filter = InstanceFilter {
            tenant,
            saga: name("saga", query.saga)?,
            id: id("id", query.id)?,
            prefix: id("prefix", query.prefix)?,
            open: query.open,
            status: query.status,
            step: name("step", query.step)?,
            cause: query.cause,
            since: time("since", query.since)?,
            until: time("until", query.until)?,
            fields: query.fields.as_deref().map(parse_fields).transpose()?.unwrap_or_default(),
            with_spellings: if query.fields.is_some() {
                self.fields_with_spellings()
            } else {
                BTreeSet::new()
            },
            by_hand: query.by_hand,
            related_id: query.related_id,
            reacted_since: query.reacted_since,
            version: query.version,
            versions: self.application.borrow().app.deployment.definitions.clone(),
            order: query.sort,
            moment: Some(self.moment()),
        };
        check_consistency(&filter)?;
        self.check_searchable(&filter)?;
        Ok((filter, PageRequest { after: query.after, limit: query.limit }))
    }

    fn fields_with_spellings(&self) -> BTreeSet<(Name, String)> {
        let app = &self.application.borrow().app;
        let mut fields = BTreeSet::new();
        for saga in app.sagas.values() {
            let state = app.types.of(&Subject::Instance(saga.name.clone()));
            let paths = saga.searchable.iter().filter(|path| has_spellings(&state, path));
            fields.extend(paths.map(|path| (saga.name.clone(), path.clone())));
        }
        fields
    }

    /// Refuses a field that no saga of the list declares. An empty list would hide the mistake.
    fn check_searchable(&self, filter: &InstanceFilter) -> Result<(), AdminError> {
        let application = self.application.borrow();
        let sagas = application
            .app
            .sagas
            .values()
            .filter(|saga| filter.saga.as_ref().is_none_or(|name| *name == saga.name));
        let declared: BTreeSet<&str> =
            sagas.flat_map(|saga| &saga.searchable).map(String::as_str).collect_tree();

        let Some(unknown) = filter.fields.keys().find(|path| !declared.contains(path.as_str())) else {
            return Ok(());
        };
        let known = if declared.is_empty() { "none".to_owned() } else { Vec::from_iter(declared).join(", ") };
        let detail =
            format!("`{unknown}` is not in `searchable` of the saga; the searchable fields are: {known}");
        Err(AdminError::invalid("fields", detail))
    }

    /// A page of the instances that match a filter.
    ///
    /// # Errors
    /// When the cursor belongs to another list, or the rows cannot be read.
    pub async fn list(&self, which: InstanceFilter, page: PageRequest) -> Result<Page<ListItem>, AdminError> {
        if !which.accepts_cursor(page.after.as_bytes()) {
            let detail = "after: expected the `next` value of a page with the same filter";
            return Err(AdminError::new(Kind::Invalid, "invalid_query", detail));
        }

        let limit = page.effective_limit(PAGE);
        let natives = self.application.borrow().app.natives.clone();
        let read = move |txn: &dyn ReadTxn| {
            if queries::is_interrupted(txn, page.after.as_bytes())? {
                return Ok(None);
            }

            let queries::Page { instances, next } =
                queries::list(txn, &natives, &which, page.after.as_bytes(), limit)?;
            let items = instances.into_iter().map(|listed| ListItem::read(txn, listed));
            Ok(Some(Page { items: items.collect::<Result<_, Halt>>()?, next: rows::next(next) }))
        };

        rows::read_in_thread(&self.snapshots, read).await?.ok_or_else(|| {
            let detail = "after: the runner builds its index again: begin with the first page";
            AdminError::new(Kind::Invalid, "invalid_query", detail)
        })
    }

    /// The numbers of instances of one tenant, or of all.
    ///
    /// # Errors
    /// When the rows cannot be read.
    pub async fn totals(&self, tenant: Option<TenantId>) -> Result<Totals, AdminError> {
        rows::read_in_thread(&self.snapshots, move |txn| queries::totals(txn, tenant.as_ref())).await
    }

    /// The unusual causes for which instances of one tenant, or of all, wait.
    ///
    /// # Errors
    /// When the rows cannot be read.
    pub async fn causes(&self, tenant: Option<TenantId>) -> Result<Causes, AdminError> {
        let delays = self.moment().delays;
        let census =
            rows::read_in_thread(&self.snapshots, move |txn| queries::census(txn, tenant.as_ref(), &delays))
                .await?;

        let causes = census.groups.into_iter().map(|group| CountedCause { text: group.cause.into(), group });
        Ok(Causes { causes: causes.collect(), complete: census.complete })
    }
}

impl ListItem {
    fn read(txn: &dyn ReadTxn, listed: ListedInstance) -> Result<Self, Halt> {
        let quarantined =
            find_blocked_key(txn, &listed.tenant_id, &listed.saga, &listed.correlation)?.is_some();
        let failing_effect = find_failing_effect(txn, &listed)?;
        Ok(Self { listed, quarantined, failing_effect })
    }
}
