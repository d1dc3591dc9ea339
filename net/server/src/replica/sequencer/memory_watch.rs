//! Follows the memory limit, which can change while the member runs, as when Kubernetes resizes a pod in place.

use crate::metrics::TimedDisk;
use crate::replica::storage::{cache_share, certain_memory_limit, dirty_share, memory_limit};
use crate::runtime::budget::budget;
use crate::runtime::reactor::{self, Task};
use reeve_node::Node;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Neither cgroups nor resource limits report a change.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct MemoryWatch {
    /// The limit that the member is sized for.
    limit: Option<u64>,
    /// The limit that was read last, until the next tick.
    found: Rc<Cell<Option<u64>>>,
    /// `--checkpoint-bytes` is set.
    has_fixed_checkpoints: bool,
    _poll: Task<()>,
}

impl MemoryWatch {
    pub(super) fn start(has_fixed_checkpoints: bool) -> Self {
        let found = Rc::<Cell<_>>::default();
        let to_set = Rc::clone(&found);
        let poll = reactor::spawn(async move {
            loop {
                reactor::sleep(POLL_INTERVAL).await;
                // Reading the statistics of a cgroup can take milliseconds.
                to_set.set(reactor::spawn_blocking(certain_memory_limit).await);
            }
        });

        MemoryWatch {
            limit: memory_limit(),
            found,
            has_fixed_checkpoints,
            _poll: poll,
        }
    }

    /// Resizes the member if the limit has changed. Call this on every tick.
    pub(super) fn tick(&mut self, node: &mut Node<TimedDisk>) {
        let Some(bytes) = self.found.take().filter(|bytes| Some(*bytes) != self.limit) else {
            return;
        };
        let previous = self.limit.replace(bytes);

        budget().resize(bytes);
        node.limit_responses(budget().write_response_limit());
        node.reader()
            .space()
            .set_cache_bytes(cache_share(self.limit));
        if !self.has_fixed_checkpoints {
            node.set_dirty_bytes(dirty_share(self.limit));
        }

        crate::info!(
            "the memory limit has changed; resized the page cache, the dirty pages and the memory for clients",
            "previous-bytes" => previous.unwrap_or(0),
            "limit-bytes" => bytes,
            "unchanged-until-restart" => "the number of reactors, the allocator's mode, the buffer of watch events, the spare page buffers, the snapshot window and the WAL's size",
            "unchanged-until-reconnect" => "the windows and socket buffers of client connections",
        );
    }
}
