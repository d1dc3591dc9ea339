//! A dedicated thread for deliberately slow work: hashing and verifying passwords, one at a time.
//!
//! Each user has a bounded queue, and the queues are served round-robin, so a flood of login attempts delays only the affected
//! user. The thread runs at a lower priority than the reactors, so that other requests are barely affected.
//!
//! Any number of callers can wait for one job, so a thousand clients that log in as one user cost one hash. Two rules keep that
//! from helping to guess a password by comparing it with a queued one: a full queue refuses a caller before any comparison, and a
//! job runs even if its callers are gone. Each distinct password therefore costs a whole hash.

use aws_lc_rs::digest::{Context, SHA256};
use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// The maximum number of distinct jobs per user, about two seconds of work at the default cost.
const MAX_JOBS_PER_USER: usize = 32;

/// The maximum number of users with jobs. It is high because most clients do not retry a refused login, but would wait for minutes.
const MAX_USERS: usize = 4096;

/// The nice value of the thread. It is small, because a lower priority would starve the thread on a busy machine and make
/// authentication fail.
const NICENESS: i32 = 2;

/// The queue is full, or the server is stopping.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many pending password checks")]
pub(crate) struct Busy;

/// Identifies the jobs that have the same result. It is a digest, so that the time of a comparison reveals nothing about a password.
#[derive(PartialEq, Eq)]
pub(crate) struct JobId(Box<[u8]>);

impl JobId {
    /// `inputs` must include everything that the result depends on.
    pub(crate) fn of(inputs: &[&[u8]]) -> Self {
        let mut digest = Context::new(&SHA256);
        for input in inputs {
            digest.update(&input.len().to_le_bytes());
            digest.update(input);
        }
        JobId(digest.finish().as_ref().into())
    }
}

type Work = Box<dyn FnOnce() + Send>;

/// Holds `None` until the job has run.
type JobResult<T> = watch::Receiver<Option<T>>;

struct Job {
    id: Option<JobId>,
    /// `None` while it runs.
    work: Option<Work>,
    /// Its [`JobResult`].
    result: Box<dyn Any + Send>,
}

/// A handle to the hashing thread, which exits when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct HashingThread(Arc<StopOnDrop>);

struct StopOnDrop(Arc<SharedQueue>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.lock().is_stopped = true;
        self.0.arrived.notify_one();
    }
}

#[derive(Default)]
struct SharedQueue {
    queue: Mutex<Queue>,
    arrived: Condvar,
}

#[derive(Default)]
struct Queue {
    users: BTreeMap<Vec<u8>, VecDeque<Job>>,
    /// The users with jobs, in round-robin order. The running job is the first one of the first user.
    round_robin: VecDeque<Vec<u8>>,
    is_stopped: bool,
}

impl SharedQueue {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    /// Adds a job, unless the user has one with the same ID.
    fn push<T: Send + Sync + 'static>(
        &mut self,
        user: &[u8],
        id: Option<JobId>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<JobResult<T>, Busy> {
        match self.users.get(user) {
            Some(jobs) if jobs.len() < MAX_JOBS_PER_USER => {}
            None if self.users.len() < MAX_USERS => self.round_robin.push_back(user.to_vec()),
            _ => return Err(Busy),
        }
        let jobs = self.users.entry(user.to_vec()).or_default();
        let same = jobs.iter().find(|job| id.is_some() && job.id == id);
        if let Some(result) = same.and_then(|job| job.result.downcast_ref::<JobResult<T>>()) {
            return Ok(result.clone());
        }
        let (sender, result) = watch::channel(None);
        jobs.push_back(Job {
            id,
            work: Some(Box::new(move || _ = sender.send(Some(work())))),
            result: Box::new(result.clone()),
        });
        Ok(result)
    }

    /// Takes the work of the next job. Callers can join the job until [`Queue::finish`].
    fn begin(&mut self) -> Option<Work> {
        let jobs = self.users.get_mut(self.round_robin.front()?)?;
        jobs.front_mut()?.work.take()
    }

    /// Removes the running job.
    fn finish(&mut self) -> Option<Job> {
        let user = self.round_robin.pop_front()?;
        let jobs = self.users.get_mut(&user)?;
        let job = jobs.pop_front();
        if jobs.is_empty() {
            self.users.remove(&user);
        } else {
            self.round_robin.push_back(user);
        }
        job
    }
}

impl std::fmt::Debug for HashingThread {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str("Hashing")
    }
}

impl HashingThread {
    /// Starts the thread.
    pub(crate) fn start() -> std::io::Result<Self> {
        let shared = Arc::<SharedQueue>::default();
        if crate::runtime::simulation::host().is_some() {
            return Ok(HashingThread(Arc::new(StopOnDrop(shared))));
        }
        let for_thread = Arc::clone(&shared);
        std::thread::Builder::new()
            .name("passwords".to_owned())
            .spawn(crate::runtime::scope::awaited(move || {
                // If this is not permitted, the thread keeps its normal priority.
                if !reeve_engine::seccomp::Optional::Priority.is_fatal() {
                    let _ = rustix::process::nice(NICENESS);
                }
                serve(&for_thread);
            }))?;
        Ok(HashingThread(Arc::new(StopOnDrop(shared))))
    }

    /// Runs `work` on the thread, in the queue of `user`, or waits for the job with the same `id` in that queue.
    ///
    /// # Errors
    /// [`Busy`].
    pub(crate) async fn run<T: Clone + Send + Sync + 'static>(
        &self,
        user: &[u8],
        id: Option<JobId>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Busy> {
        if let Some(host) = crate::runtime::simulation::host() {
            crate::runtime::reactor::sleep(host.thread_delay()).await;
            return Ok(work());
        }
        let shared = &self.0.0;
        let mut result = shared.lock().push(user, id, work)?;
        shared.arrived.notify_one();
        let finished = result.wait_for(Option::is_some).await;
        finished.ok().and_then(|value| value.clone()).ok_or(Busy)
    }
}

fn serve(shared: &SharedQueue) {
    let mut queue = shared.lock();
    while !queue.is_stopped {
        match queue.begin() {
            Some(work) => {
                drop(queue);
                work();
                queue = shared.lock();
                queue.finish();
            }
            None => {
                queue = shared
                    .arrived
                    .wait(queue)
                    .unwrap_or_else(PoisonError::into_inner);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A queue whose jobs return their password, and record that they have run.
    #[derive(Default)]
    struct Logins {
        queue: Queue,
        hashed: Arc<Mutex<Vec<usize>>>,
    }

    impl Logins {
        fn push(&mut self, user: &[u8], password: usize) -> Result<JobResult<usize>, Busy> {
            let (id, hashed) = (JobId::of(&[&password.to_le_bytes()]), self.hashed.clone());
            self.queue.push(user, Some(id), move || {
                hashed.lock().unwrap().push(password);
                password
            })
        }

        /// Runs all jobs, and returns the passwords in the order in which they were hashed.
        fn run(&mut self) -> Vec<usize> {
            while let Some(work) = self.queue.begin() {
                work();
                self.queue.finish();
            }
            assert!(self.queue.users.is_empty());
            std::mem::take(&mut self.hashed.lock().unwrap())
        }
    }

    #[test]
    fn callers_share_a_job_until_it_has_finished() {
        let mut logins = Logins::default();
        let mut results: Vec<_> = (0..1000).map(|_| logins.push(b"ann", 7)).collect();
        let other = logins.push(b"ann", 8).unwrap();
        let running = logins.queue.begin().unwrap();
        results.push(logins.push(b"ann", 7));
        running();
        logins.queue.finish();
        results.push(logins.push(b"ann", 7));
        assert_eq!(logins.run(), [7, 8, 7]);
        for result in results {
            assert_eq!(*result.unwrap().borrow(), Some(7));
        }
        assert_eq!(*other.borrow(), Some(8));
    }

    #[test]
    fn a_guess_costs_a_hash_or_learns_nothing() {
        let mut logins = Logins::default();
        for password in 0..MAX_JOBS_PER_USER {
            drop(logins.push(b"ann", password).unwrap());
        }
        for guess in [0, MAX_JOBS_PER_USER] {
            assert_eq!(logins.push(b"ann", guess).err(), Some(Busy));
        }
        assert_eq!(logins.run().len(), MAX_JOBS_PER_USER);
    }

    #[test]
    fn a_flood_of_jobs_delays_only_its_own_user() {
        let mut logins = Logins::default();
        while logins
            .push(b"eve", logins.queue.users.values().flatten().count())
            .is_ok()
        {}
        logins.push(b"ann", 777).unwrap();
        assert_eq!(logins.run()[..3], [0, 777, 1]);
    }

    #[test]
    fn the_number_of_queued_users_is_limited() {
        let mut logins = Logins::default();
        for user in 0..MAX_USERS {
            logins.push(&user.to_le_bytes(), 0).unwrap();
        }
        assert_eq!(logins.push(b"one more", 0).err(), Some(Busy));
        assert_eq!(logins.run().len(), MAX_USERS);
        assert!(logins.push(b"one more", 0).is_ok());
    }

    #[test]
    fn the_boundaries_of_the_inputs_are_part_of_the_id() {
        assert!(JobId::of(&[b"an", b"n"]) != JobId::of(&[b"ann", b""]));
    }
}
