//! One of the two clusters (etcd or the server under test) in a differential test. A request can go to any member and still observe
//! all earlier writes.

use std::mem::replace;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::{Members, Routes, Setup};
use crate::http1::Http;

/// All members of the cluster, with an HTTP connection to each.
pub(super) struct Servers {
    pub members: Box<dyn Members>,
    pub routes: Routes,
    http_connections: Vec<Http>,
    selected: usize,
}

impl Servers {
    pub(super) fn start(setup: &Setup, program: PathBuf, arguments: &[&str]) -> Servers {
        Servers::connect((setup.start)(program, arguments), setup.routes)
    }

    fn connect(mut members: Box<dyn Members>, routes: Routes) -> Servers {
        let servers = members.servers().iter();
        Servers {
            http_connections: servers
                .map(|server| Http::connect(&server.endpoint()))
                .collect(),
            members,
            routes,
            selected: 0,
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
        self.members.restart();
        Servers::connect(self.members, self.routes)
    }

    /// Waits until administrative requests have stable results. etcd sets its cluster and storage versions in the background.
    pub(super) fn settle(&mut self) {
        self.members.settle();
        let deadline = Instant::now() + Duration::from_secs(60);
        for http in &mut self.http_connections {
            loop {
                let versions = http.request("GET", "/version", &[], "").body;
                if versions.matches("\"3.7.0\"").count() == 2 {
                    break;
                }
                assert!(Instant::now() < deadline, "timed out: {versions}");
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    }

    /// The index of the selected member.
    pub(super) fn selected(&self) -> usize {
        self.selected
    }

    /// The client endpoint of each member.
    pub(super) fn endpoints(&mut self) -> Vec<String> {
        let servers = self.members.servers().iter();
        servers.map(|server| server.endpoint()).collect()
    }

    /// Selects the member for the next request. That member may lag behind the previously selected one, so this waits for a
    /// linearizable read on it, using an endpoint that needs no permissions.
    pub(super) fn select(&mut self, member: usize) {
        if replace(&mut self.selected, member) != member {
            // The status is ignored: an active alarm may fail the check, but the member has caught up by then.
            let _status = self
                .http()
                .request("GET", "/readyz/linearizable_read", &[], "");
        }
    }

    /// The HTTP connection to the selected member.
    pub(super) fn http(&mut self) -> &mut Http {
        &mut self.http_connections[self.selected]
    }

    /// The output of all members, for assertion messages.
    pub(super) fn printed(&mut self) -> String {
        let servers = self.members.servers().iter_mut();
        servers.map(|server| server.printed()).collect()
    }
}
