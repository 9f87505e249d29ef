//! The hotel in a world: the commands of its guests.

use super::clients::{Step, command};
use super::{MS, World};
use crate::hotel::{GUEST, Guest};
use cloudlysis_core::wire::envelope::Command;
use serde_json::json;

/// A command of a guest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Request {
    Arrive,
    Complain,
    Forget,
}

impl Request {
    pub(super) fn of(self, guest: &Guest) -> Box<Command> {
        let name = match self {
            Self::Arrive => "arrive",
            Self::Complain => "complain",
            Self::Forget => "forget",
        };
        let payload = json!({ "email": guest.email, "fails": guest.fails });
        command(&guest.key.tenant, GUEST, guest.key.id.as_str(), name, name, payload)
    }
}

impl World {
    pub(super) fn begin_hotel(&mut self) {
        for guest in 0..self.plan.guests.len() {
            let at_ms = self.plan.guests[guest].arrives_at_ms;
            self.step_later(at_ms * MS, Step::Guest { guest, request: Request::Arrive });
        }
    }

    /// Schedules what follows a command with a definite response.
    pub(super) fn on_guest_responded(&mut self, guest: usize, request: Request) {
        let Guest { key, complains_after_ms, erased_after_ms, .. } = self.plan.guests[guest].clone();
        match request {
            Request::Arrive => {
                self.step_later(complains_after_ms * MS, Step::Guest { guest, request: Request::Complain });
                if let Some(after_ms) = erased_after_ms {
                    self.step_later(after_ms * MS, Step::Guest { guest, request: Request::Forget });
                }
            }
            // Real nodes announce an erasure after its events are deleted. Here they stay in the stream, so this command may
            // have made a node read them again.
            Request::Complain if self.clients.erased.contains(&key) => self.announce_later(key),
            Request::Complain => {}
            Request::Forget => self.announce_later(key),
        }
    }
}
