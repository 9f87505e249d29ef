//! The way of a message through a runner, one file for each stage. Stages 1 to 5 of one message are in one commit, with its checkpoint.
//!
//! | | stage | the message can wait |
//! |--:|---|---|
//! | 1 | `delivery`: from a stream to a decoded message. `versions` drops one whose version is taken | behind an earlier timer or message (`streams::order`); behind dead letters of its subject |
//! | 2 | `deferred`: the time slice of its tenant, for each saga that reads it | deferred |
//! | 3 | `correlate`: from an event to its instances. It calls stage 2 first | behind dead letters of its subject, for one saga |
//! | 4 | `instance`: into `Sagas::receive` | behind dead letters of its instance; in the inbox |
//! | 5 | `work`: what the instance requests | as a hold of a rebuilt instance; in the outbox |
//! | 6 | the machine of effects makes the call, or `jobs` gives it to a worker | in the ledger |
//! | 7 | `outcomes`: the end of that work goes to stage 2 | |
//!
//! Timers (`timers`) enter at stage 2, and occurrences of schedules (`occurrence`) at stage 4 or 5.

pub(crate) mod correlate;
pub(crate) mod deferred;
pub(crate) mod delivery;
pub(crate) mod instance;
pub(crate) mod jobs;
pub(crate) mod occurrence;
pub(crate) mod outcomes;
pub(crate) mod rows;
pub(crate) mod timers;
pub(crate) mod versions;
mod work;
