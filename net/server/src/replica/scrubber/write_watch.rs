//! Reports writes to a file through inotify, so that no thread has to poll for them.

use crate::runtime::reactor::{self, Task, Watched};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// Watches files until it is dropped. It misses writes through a mapping, and writes from other hosts.
pub(super) struct WriteWatch {
    events: Rc<Watched<OwnedFd>>,
    _task: Task<()>,
}

impl WriteWatch {
    /// Calls `on_write` on this reactor after writes, at most once per `interval`.
    pub(super) fn start(interval: Duration, on_write: impl Fn() + 'static) -> io::Result<Self> {
        let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        let events = Rc::new(Watched::new(events));

        let watched = Rc::clone(&events);
        let task = reactor::spawn(async move {
            loop {
                // If waiting fails, this becomes a poll.
                drop(watched.readable().await);
                // The kernel merges equal events, so there are only a few.
                while rustix::io::read(watched.get_ref(), &mut [0_u8; 512]).is_ok() {}
                on_write();
                reactor::sleep(interval).await;
            }
        });
        Ok(WriteWatch {
            events,
            _task: task,
        })
    }

    /// Watches the file that `path` names now, until that file is deleted.
    pub(super) fn add(&self, path: &Path) -> io::Result<()> {
        inotify::add_watch(self.events.get_ref(), path, WatchFlags::MODIFY)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::reactor::Signal;

    #[test]
    fn every_write_is_followed_by_a_report() {
        reactor::run_here(async {
            let file = tempfile::NamedTempFile::new().unwrap();
            let reported = Rc::new(Signal::default());
            let report = Rc::clone(&reported);
            let watch =
                WriteWatch::start(Duration::from_millis(1), move || report.raise()).unwrap();
            watch.add(file.path()).unwrap();

            for _ in 0..3 {
                std::fs::write(file.path(), b"x").unwrap();
                let hang = async {
                    reactor::sleep(Duration::from_secs(60)).await;
                    panic!("the write was not reported");
                };
                futures_lite::future::or(reported.wait(), hang).await;
            }
        });
    }
}
