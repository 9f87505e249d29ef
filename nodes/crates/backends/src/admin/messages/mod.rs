//! The requests and answers of the HTTP admin API. The routes and the command line use the same types.
//!
//! A node and a command line can be of different releases:
//!
//! - A node refuses fields that it does not know. So a request leaves out a field that earlier releases did not have, unless
//!   it is used.
//! - A field that earlier releases of the node did not send has a default.

pub mod aggregates;
pub mod batches;
pub mod clock;
pub mod dead_letters;
pub mod effects;
pub mod erasures;
pub mod process;
pub mod sagas;
pub mod schedules;
mod time;
pub mod versions;
pub mod views;

pub use super::rows::PageRequest;
pub use time::Rfc3339;

/// A page of a list.
pub trait Page {
    type Item;

    /// The items, and the start of the next page; `None` on the last page.
    fn into_parts(self) -> (Vec<Self::Item>, Option<String>);
}

/// Defines a page. Each list has its own name for the field with the items.
macro_rules! page {
    ($(#[$doc:meta])* $page:ident, $items:ident: $item:ty) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Debug, ::serde::Serialize, ::serde::Deserialize)]
        pub struct $page<T = $item> {
            pub $items: Vec<T>,
            /// The `after` of the next page; `None` on the last page.
            pub next: Option<String>,
        }

        impl<T> $crate::admin::messages::Page for $page<T> {
            type Item = T;

            fn into_parts(self) -> (Vec<T>, Option<String>) {
                (self.$items, self.next)
            }
        }
    };
}

use page;

#[cfg(test)]
mod tests;
