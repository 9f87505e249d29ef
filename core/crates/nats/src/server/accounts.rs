//! The accounts with JetStream. Each has a machine of its own, so that it knows nothing about the others.
//!
//! [`CapturingHost`] finds the machine for a published message.

use super::Captured;
use super::call;
use super::rows::Prefix;
use crate::jetstream::api::AccountLimits;
use crate::jetstream::{self, JetStream, OutageState};
use crate::nats::host::Host;
use crate::nats::{ConnectionId, Publish, server};
use cloudlysis_machine::cx::Machine;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use std::ops::{Index, IndexMut};

/// Identifies an account with JetStream. It stays the same while the configuration does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct AccountId(usize);

/// An account with JetStream.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Account {
    pub(super) name: String,
    pub(super) prefix: Prefix,
    /// `None` during an outage of the store.
    pub(super) engine: Option<JetStream>,
    /// What is left of the machine during an outage.
    pub(super) remains: OutageState,
}

impl Account {
    pub(super) fn captures(&self, subject: &str) -> bool {
        match &self.engine {
            Some(engine) => engine.captures(subject),
            None => self.remains.captures(subject),
        }
    }
}

/// In the order of their names. There is none if JetStream is disabled.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Accounts(pub(super) Vec<Account>);

impl Accounts {
    /// Recovers the machine of each account. The rows of `first` have no prefix.
    pub(super) fn recover(
        config: &server::Config,
        first: &str,
        limits: jetstream::Limits,
        incarnation: u64,
        txn: &dyn ReadTxn,
    ) -> Result<Self, Halt> {
        let settings = config.auth.account_settings();
        let allows_external_origins = !settings.imports.is_empty();
        let mut enabled = settings.jetstream.clone();
        enabled.entry(config.host_account.clone()).or_insert(AccountLimits::NONE);

        let mut accounts = Vec::new();
        for (name, account_limits) in enabled {
            let prefix = if name == first { Prefix::FIRST } else { Prefix::of(&name) };
            let mut engine = prefix.read(txn, |txn| JetStream::recover(limits, incarnation, txn))?;
            engine.set_account(jetstream::Account { limits: account_limits, allows_external_origins });
            accounts.push(Account { name, prefix, engine: Some(engine), remains: OutageState::default() });
        }
        Ok(Self(accounts))
    }

    pub(super) fn find(&self, name: &str) -> Option<AccountId> {
        self.0.binary_search_by(|account| account.name.as_str().cmp(name)).ok().map(AccountId)
    }

    /// The account with this name, if its JetStream takes messages on this subject.
    pub(super) fn taking(&self, name: &str, domain: Option<&str>, subject: &[u8]) -> Option<AccountId> {
        let account = self.find(name)?;
        let subject = std::str::from_utf8(subject).ok()?;
        (call::is_call(domain, subject) || self[account].captures(subject)).then_some(account)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = AccountId> + use<> {
        (0..self.0.len()).map(AccountId)
    }

    /// The machines. There is none during an outage.
    pub(super) fn engines(&self) -> impl Iterator<Item = (AccountId, &JetStream)> {
        self.ids().filter_map(|id| Some((id, self[id].engine.as_ref()?)))
    }

    /// Tells the machine of an account how much of the server's space the others take.
    pub(super) fn share_usage_with(&mut self, account: AccountId) {
        if self.0.len() < 2 || !self[account].engine.as_ref().is_some_and(JetStream::has_server_limits) {
            return;
        }

        let others = self.engines().filter(|(id, _)| *id != account).map(|(_, engine)| engine);
        let usage = jetstream::Usage::of(others);
        if let Some(engine) = &mut self[account].engine {
            engine.set_other_accounts(usage);
        }
    }

    /// Calls `check` with each machine and its rows.
    pub(super) fn check_each(
        &self,
        txn: &dyn ReadTxn,
        check: impl Fn(&JetStream, &dyn ReadTxn) -> Result<(), Halt>,
    ) -> Result<(), Halt> {
        self.engines().try_for_each(|(id, engine)| self[id].prefix.read(txn, |txn| check(engine, txn)))
    }
}

impl Index<AccountId> for Accounts {
    type Output = Account;

    fn index(&self, AccountId(index): AccountId) -> &Account {
        &self.0[index]
    }
}

impl IndexMut<AccountId> for Accounts {
    fn index_mut(&mut self, AccountId(index): AccountId) -> &mut Account {
        &mut self.0[index]
    }
}

/// The host of the core server: it collects the messages for JetStream.
pub(super) struct CapturingHost<'b> {
    accounts: &'b Accounts,
    domain: Option<&'b str>,
    pub(super) captured: Vec<Captured>,
    /// API requests in accounts that have no JetStream, with the name of the account.
    pub(super) refused: Vec<(String, Publish)>,
}

impl<'b> CapturingHost<'b> {
    pub(super) const fn new(accounts: &'b Accounts, domain: Option<&'b str>) -> Self {
        Self { accounts, domain, captured: Vec::new(), refused: Vec::new() }
    }
}

impl Host for CapturingHost<'_> {
    fn offer(&mut self, name: &str, from: Option<ConnectionId>, publish: &Publish) -> bool {
        if let Some(account) = self.accounts.taking(name, self.domain, &publish.subject) {
            self.captured.push(Captured { account, from, publish: publish.clone() });
            return true;
        }

        let is_refused = !self.accounts.0.is_empty()
            && self.accounts.find(name).is_none()
            && call::is_request(self.domain, publish);
        if is_refused {
            self.refused.push((name.to_owned(), publish.clone()));
        }
        is_refused
    }

    fn offer_to_stream(&mut self, name: &str, publish: &Publish) -> bool {
        let is_call =
            std::str::from_utf8(&publish.subject).is_ok_and(|subject| call::is_call(self.domain, subject));
        !is_call && self.offer(name, None, publish)
    }

    fn stream_of(&self, name: &str, publish: &Publish) -> Option<String> {
        let engine = self.accounts[self.accounts.find(name)?].engine.as_ref()?;
        let subject = std::str::from_utf8(&publish.subject).ok()?;
        engine.stream_of_subject(subject).map(str::to_owned)
    }
}
