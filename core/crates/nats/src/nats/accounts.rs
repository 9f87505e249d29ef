//! The settings of accounts: which have JetStream, what they share, and which one is the system account.
//!
//! ```text
//!  stream import:   a message in the exporter ──────────► a copy in each importer
//!  service import:  a request in the importer ──────────► the exporter, and its response back
//! ```
//!
//! Invariants: an export allows every import, and no message can return to an import that it has passed.
//!
//! Limits: [`JETSTREAM_ACCOUNTS_MAX`], [`NAME_BYTES_MAX`] and [`IMPORTS_MAX`].

use super::mapping::{Mapping, MappingError};
use cloudlysis_machine::wire::jetstream::AccountLimits;
use cloudlysis_machine::wire::subject::Filter;
use std::collections::BTreeMap;
use std::sync::Arc;
use thiserror::Error;

/// Maximum number of accounts with JetStream.
pub const JETSTREAM_ACCOUNTS_MAX: usize = 1024;
/// Maximum length of the name of an account with JetStream. The name is a part of the keys in the store.
pub const NAME_BYTES_MAX: usize = 255;
/// Maximum number of imports of all accounts together.
pub const IMPORTS_MAX: usize = 10_000;

/// The settings of all accounts. See the module documentation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Accounts {
    /// The accounts with JetStream, and their limits. If there is none, the host's account has it, without limits.
    pub jetstream: BTreeMap<String, AccountLimits>,
    /// The account that receives the events of the server, and may ask for its state.
    pub system: Option<String>,
    pub imports: Imports,
}

/// How a service responds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Responses {
    /// Whether a request can have more than one response. Then an empty message is the last one.
    pub is_streamed: bool,
    /// How long a response is awaited, in milliseconds.
    pub wait_ms: u64,
}

impl Responses {
    /// The defaults of the original server.
    pub const DEFAULT: Self = Self { is_streamed: false, wait_ms: 120_000 };
}

/// Subjects that an account offers to others.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Export {
    pub subject: Filter,
    /// `None` for a stream.
    pub service: Option<Responses>,
    /// The accounts that may import it; all if there is none.
    pub accounts: Vec<String>,
    /// An importer must have its own name in this token of the subject. The first token is 1.
    pub account_token: Option<usize>,
}

impl Export {
    fn allows(&self, import: &Import) -> bool {
        match self.account_token {
            Some(position) => {
                let token = import.subject.as_str().split('.').nth(position.saturating_sub(1));
                token == Some(import.importer.as_str())
            }
            None => self.accounts.is_empty() || self.accounts.contains(&import.importer),
        }
    }
}

/// Subjects that an account takes from another one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Import {
    pub importer: String,
    pub exporter: String,
    /// The subjects in the exporter.
    pub subject: Filter,
    /// The subjects in the importer.
    pub to: String,
    pub is_service: bool,
    /// Whether the service learns who sent a request, and not only from which account.
    pub shares_client: bool,
}

/// Why an import is refused.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ImportError {
    #[error("import not authorized")]
    NotAuthorized,
    #[error("import already exists")]
    Duplicate,
    #[error("import forms a cycle")]
    Cycle,
    #[error("there are more than {IMPORTS_MAX} imports")]
    TooMany,
    #[error(transparent)]
    Mapping(#[from] MappingError),
}

/// The way of messages from one account into another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Link {
    /// The account in which the messages arrive.
    pub(super) to: Arc<str>,
    pub(super) mapping: Mapping,
    /// `None` for a stream.
    pub(super) service: Option<Responses>,
    pub(super) shares_client: bool,
}

/// All imports, by the account that their messages leave.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Imports {
    links: BTreeMap<String, Vec<Link>>,
    count: usize,
}

impl Imports {
    /// Adds an import. `exports` are those of its exporter.
    ///
    /// # Errors
    /// [`ImportError`]. Then nothing is changed.
    pub fn add(&mut self, import: &Import, exports: &[Export]) -> Result<(), ImportError> {
        if self.count >= IMPORTS_MAX {
            return Err(ImportError::TooMany);
        }
        let export = export_for(import, exports).ok_or(ImportError::NotAuthorized)?;

        let (from, to, mapping) = if import.is_service {
            (&import.importer, &import.exporter, Mapping::to_exporter(&import.subject, &import.to)?)
        } else {
            (&import.exporter, &import.importer, Mapping::to_importer(&import.subject, &import.to)?)
        };
        let link = Link {
            to: to.as_str().into(),
            mapping,
            service: export.service,
            shares_client: import.shares_client,
        };

        let is_duplicate =
            |other: &Link| other.to == link.to && other.mapping.input() == link.mapping.input();
        if self.of_same_kind(from, &link).any(is_duplicate) {
            return Err(ImportError::Duplicate);
        }
        if self.returns_to(from, &link) {
            return Err(ImportError::Cycle);
        }

        self.links.entry(from.clone()).or_default().push(link);
        self.count += 1;
        Ok(())
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The links by which messages leave an account.
    pub(super) fn leaving(&self, account: &str) -> &[Link] {
        self.links.get(account).map_or(&[], Vec::as_slice)
    }

    fn of_same_kind(&self, account: &str, link: &Link) -> impl Iterator<Item = &Link> + use<'_> {
        let is_service = link.service.is_some();
        self.leaving(account).iter().filter(move |other| other.service.is_some() == is_service)
    }

    /// Whether the messages of a new link, which leaves the account `from`, can reach that link again.
    fn returns_to(&self, from: &str, new: &Link) -> bool {
        let mut visited: Vec<&Link> = Vec::new();
        let mut to_visit = vec![new];
        while let Some(link) = to_visit.pop() {
            let continues = |next: &Link| link.mapping.output().overlaps(next.mapping.input());
            if *link.to == *from && continues(new) {
                return true;
            }

            for next in self.of_same_kind(&link.to, new).filter(|next| continues(next)) {
                if !visited.iter().any(|seen| std::ptr::eq(*seen, next)) {
                    visited.push(next);
                    to_visit.push(next);
                }
            }
        }
        false
    }
}

/// The export that allows an import. An export of exactly its subject decides alone; if there are several, each must allow it.
fn export_for<'e>(import: &Import, exports: &'e [Export]) -> Option<&'e Export> {
    let of_kind = || exports.iter().filter(|export| export.service.is_some() == import.is_service);
    let exact = || of_kind().filter(|export| export.subject == import.subject);
    match exact().next() {
        Some(first) => exact().all(|export| export.allows(import)).then_some(first),
        None => of_kind().find(|export| export.subject.covers(&import.subject) && export.allows(import)),
    }
}
