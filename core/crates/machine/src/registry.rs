//! The macro with which a machine lists its invariants, marks and injected faults.

/// Declares lists of [`Invariant`](crate::Invariant)s, [`Mark`](crate::Mark)s or
/// [`InjectedFault`](crate::InjectedFault)s. Each list is a module with a constant for each entry, and `ALL`.
///
/// ```
/// cloudlysis_machine::register! {
///     marks: Mark {
///         DOOR_JAMMED = "door_jammed", "the door did not open at the first attempt";
///     }
/// }
/// assert_eq!(marks::ALL, [marks::DOOR_JAMMED]);
/// ```
#[macro_export]
macro_rules! register {
    ($($list:ident: $kind:ident { $($name:ident = $id:literal, $sentence:literal;)* })*) => {
        $(pub mod $list {
            $(
                #[doc = $sentence]
                pub const $name: $crate::$kind = $crate::$kind::new($id, $sentence);
            )*

            /// The whole list, in the order of declaration.
            pub const ALL: &[$crate::$kind] = &[$($name),*];
        })*
    };
}

/// Defines the type of the entries of a list. `Debug` shows only the id.
macro_rules! entry_type {
    ($(#[$doc:meta])* $kind:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $kind {
            id: &'static str,
            sentence: &'static str,
        }

        impl $kind {
            /// For [`register!`](crate::register).
            #[must_use]
            pub const fn new(id: &'static str, sentence: &'static str) -> Self {
                Self { id, sentence }
            }

            /// Its stable name in reports, metrics and scripts.
            #[must_use]
            pub const fn id(self) -> &'static str {
                self.id
            }

            /// What it means.
            #[must_use]
            pub const fn sentence(self) -> &'static str {
                self.sentence
            }
        }

        impl std::fmt::Debug for $kind {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.id)
            }
        }
    };
}

pub(crate) use entry_type;
