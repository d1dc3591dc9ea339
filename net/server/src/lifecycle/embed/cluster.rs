//! A cluster whose members all run in this process.

use super::{Builder, Error, Server};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How long the start waits for one member before it checks whether another has failed.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Several members that form one cluster. They keep their data and ports while they are stopped. Dropping the cluster stops them.
///
/// ```
/// let mut cluster = reeve_net::embed::Cluster::temporary(3)?;
/// println!("connect to {:?}", cluster.client_urls());
/// cluster.members()[0].stop()?;
/// cluster.restart(0)?.wait_ready(std::time::Duration::from_secs(60))?;
/// # Ok::<(), reeve_net::embed::Error>(())
/// ```
#[derive(Debug)]
#[must_use = "dropping a cluster stops it"]
pub struct Cluster {
    members: Vec<Server>,
}

impl Cluster {
    /// The maximum number of members. Raft gains nothing from more.
    pub const MAX_MEMBERS: usize = 9;

    /// Starts an empty cluster for a test; see [`Builder::temporary`].
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub fn temporary(members: usize) -> Result<Cluster, Error> {
        Self::start(std::iter::repeat_n(Builder::temporary(), members))
    }

    /// Starts a member for each builder, and waits until all are ready. This sets `--initial-cluster`. The default names are `m1`,
    /// `m2` and so on.
    ///
    /// # Errors
    /// The first error of any member, or the number of members is not between 1 and [`MAX_MEMBERS`](Self::MAX_MEMBERS). All
    /// members have then stopped.
    pub fn start(builders: impl IntoIterator<Item = Builder>) -> Result<Cluster, Error> {
        Self::start_unless(builders, &AtomicBool::new(false))
    }

    /// As [`start`](Self::start), but fails with [`Error::Stopped`] once `is_canceled` is set.
    pub(crate) fn start_unless(
        builders: impl IntoIterator<Item = Builder>,
        is_canceled: &AtomicBool,
    ) -> Result<Cluster, Error> {
        let builders: Vec<Builder> = builders.into_iter().take(Self::MAX_MEMBERS + 1).collect();
        if !(1..=Self::MAX_MEMBERS).contains(&builders.len()) {
            let reason = format!("a cluster needs 1 to {} members", Self::MAX_MEMBERS);
            return Err(Error::Config(reason));
        }
        let timeout = builders.iter().map(|builder| builder.ready_timeout).max();
        let prepare = |(builder, number): (Builder, usize)| {
            builder.default_flag("name", format!("m{number}")).prepare()
        };
        let prepared = builders.into_iter().zip(1..).map(prepare);
        let prepared = prepared.collect::<Result<Vec<_>, _>>()?;
        let configs = || prepared.iter().map(|member| &member.config);
        let names: BTreeSet<_> = configs().map(|config| &config.member.name).collect();
        let directories: BTreeSet<_> = configs().map(|config| &config.member.data_dir).collect();
        if names.len().min(directories.len()) < prepared.len() {
            let reason = "each member needs its own name and data directory";
            return Err(Error::Config(reason.to_owned()));
        }
        let entries: Vec<String> = configs()
            .map(crate::config::Config::initial_cluster_entries)
            .collect();
        let members = Vec::new();
        let mut cluster = Cluster { members };
        for mut member in prepared {
            member.config.cluster.initial_cluster = entries.join(",");
            cluster.members.push(Server::spawn(Arc::new(member))?);
        }
        cluster.wait_ready(timeout.unwrap_or_default(), is_canceled)?;
        Ok(cluster)
    }

    /// Waits for all members, but reports a failure at once, because the others might wait for the failed member forever.
    fn wait_ready(&self, timeout: Duration, is_canceled: &AtomicBool) -> Result<(), Error> {
        let started_at = Instant::now();
        loop {
            let mut is_ready = true;
            for member in &self.members {
                match member.wait_ready(POLL_INTERVAL) {
                    Err(Error::Timeout(_)) => is_ready = false,
                    outcome => outcome?,
                }
            }
            if is_ready {
                return Ok(());
            }
            if is_canceled.load(Ordering::Relaxed) {
                return Err(Error::Stopped);
            }
            if started_at.elapsed() >= timeout {
                return Err(Error::Timeout(timeout));
            }
        }
    }

    /// The members, including stopped ones, in the order of their builders.
    pub fn members(&self) -> &[Server] {
        &self.members
    }

    /// The client URL of each member.
    #[must_use]
    pub fn client_urls(&self) -> Vec<String> {
        self.members.iter().map(Server::client_url).collect()
    }

    /// The index of the leader; `None` during an election.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        self.members.iter().position(Server::is_leader)
    }

    /// Stops a member if it is running, and starts it again with the same data and ports. This does not wait for it to become
    /// ready, because that may need the restart of another member.
    ///
    /// # Errors
    /// There is no such member, or another socket has taken one of its ports.
    pub fn restart(&mut self, index: usize) -> Result<&Server, Error> {
        let member = self.members.get_mut(index);
        let member = member.ok_or(Error::NoSuchMember(index))?;
        // An earlier failure is no obstacle to a new attempt.
        let _ = member.stop();
        *member = member.respawn()?;
        Ok(member)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The leader stops last, so that it does not try to transfer its leadership to a member that is stopping.
        let (_leaders, followers): (Vec<_>, Vec<_>) =
            self.members.drain(..).partition(Server::is_leader);
        followers.iter().for_each(Server::begin_stop);
        drop(followers);
    }
}
