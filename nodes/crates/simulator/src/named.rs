//! Enums whose values have names in files.

/// An enum whose values have names.
pub(crate) trait Named: Copy + 'static {
    const ALL: &'static [Self];

    fn name(self) -> &'static str;

    /// The name in earlier releases, if it was another one.
    fn alias(self) -> Option<&'static str>;

    fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|value| value.name() == name || value.alias() == Some(name))
    }

    fn names() -> impl Iterator<Item = &'static str> {
        Self::ALL.iter().map(|value| value.name())
    }
}

macro_rules! named_enum {
    ($(#[$about:meta])* $type:ident { $($(#[$doc:meta])* $value:ident = $name:literal $(| $alias:literal)?,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub(crate) enum $type { $($(#[$doc])* $value,)* }

        impl $crate::named::Named for $type {
            const ALL: &'static [Self] = &[$(Self::$value,)*];

            fn name(self) -> &'static str {
                match self { $(Self::$value => $name,)* }
            }

            fn alias(self) -> Option<&'static str> {
                match self { $(Self::$value => [$($alias)?].into_iter().next(),)* }
            }
        }
    };
}
pub(crate) use named_enum;
