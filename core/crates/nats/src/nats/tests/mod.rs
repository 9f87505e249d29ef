//! Tests of the client protocol: recorded answers of the original server, and property tests.

mod parsing;
mod recorded;
mod routing;
mod serving;
mod talk;
mod who;
mod writing;
