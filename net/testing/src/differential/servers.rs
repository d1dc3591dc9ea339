//! The servers of one side. Any of them may be asked, and then knows what the others have been told.

use std::mem::replace;
use std::path::PathBuf;

use super::{Members, Routes, Setup};
use crate::http1::Http;

/// All members of a side, with a connection for HTTP to each.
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
            https: servers.map(|it| Http::connect(&it.endpoint())).collect(),
            members,
            routes,
            asked: 0,
        }
    }

    /// The same after an end and a new start.
    pub(super) fn again(mut self, is_clean: bool) -> Servers {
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

    /// Whom the last request went to.
    pub(super) fn asked(&self) -> usize {
        self.asked
    }

    /// `127.0.0.1:port` of each.
    pub(super) fn endpoints(&mut self) -> Vec<String> {
        let servers = self.members.servers().iter();
        servers.map(|it| it.endpoint()).collect()
    }

    /// The next request goes to this member, which may lag behind the one before. A read that may not be old waits until it does
    /// not; this one needs no rights.
    pub(super) fn turn_to(&mut self, member: usize) {
        if replace(&mut self.asked, member) != member {
            // An alarm may refuse it after it has waited.
            let _told = self.http().ask("GET", "/readyz/linearizable_read", &[], "");
        }
    }

    /// The connection to whoever is asked.
    pub(super) fn http(&mut self) -> &mut Http {
        &mut self.https[self.asked]
    }

    /// What they have printed, for messages.
    pub(super) fn printed(&mut self) -> String {
        let servers = self.members.servers().iter_mut();
        servers.map(|it| it.printed()).collect()
    }
}
