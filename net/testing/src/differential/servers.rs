//! The members of one side. Requests can go to any of them and still observe all earlier writes.

use std::mem::replace;
use std::path::PathBuf;

use super::{Members, Routes, Setup};
use crate::http1::Http;

/// All members of a side, with an HTTP connection to each.
pub(super) struct Servers {
    pub members: Box<dyn Members>,
    pub routes: Routes,
    https: Vec<Http>,
    asked: usize,
}

impl Servers {
    pub(super) fn start(setup: &Setup, program: PathBuf, arguments: &[&str]) -> Servers {
        Servers::connect((setup.start)(program, arguments), setup.routes)
    }

    fn connect(mut members: Box<dyn Members>, routes: Routes) -> Servers {
        let servers = members.servers().iter();
        Servers {
            https: servers
                .map(|server| Http::connect(&server.endpoint()))
                .collect(),
            members,
            routes,
            asked: 0,
        }
    }

    /// Stops all members, gracefully or with SIGKILL, and starts them again.
    pub(super) fn restart(mut self, is_clean: bool) -> Servers {
        for server in self.members.servers() {
            if is_clean {
                server.terminate();
            } else {
                server.kill();
            }
        }
        self.members.start_again();
        Servers::connect(self.members, self.routes)
    }

    /// The index of the selected member.
    pub(super) fn asked(&self) -> usize {
        self.asked
    }

    /// The client endpoint of each member.
    pub(super) fn endpoints(&mut self) -> Vec<String> {
        let servers = self.members.servers().iter();
        servers.map(|server| server.endpoint()).collect()
    }

    /// Selects the member for the next request. It may lag behind the previous one, so this waits for a linearizable read, using an
    /// endpoint that needs no permissions.
    pub(super) fn select(&mut self, member: usize) {
        if replace(&mut self.asked, member) != member {
            // With an alarm active the check may fail, but only after it has waited.
            let _status = self
                .http()
                .request("GET", "/readyz/linearizable_read", &[], "");
        }
    }

    /// The HTTP connection to the selected member.
    pub(super) fn http(&mut self) -> &mut Http {
        &mut self.https[self.asked]
    }

    /// The output of all members, for assertion messages.
    pub(super) fn printed(&mut self) -> String {
        let servers = self.members.servers().iter_mut();
        servers.map(|server| server.printed()).collect()
    }
}
