//! Records peer traffic so that tests can replay it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// The recording limit per connection.
const MAX_BYTES: usize = 1 << 20;

/// The bytes that the dialing side of one connection sent.
#[derive(Clone, Default)]
pub struct Recording(Arc<Mutex<Vec<u8>>>);

impl Recording {
    pub fn push(&self, bytes: &[u8]) {
        let mut buffer = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let free_bytes = MAX_BYTES - buffer.len();
        buffer.extend_from_slice(&bytes[..bytes.len().min(free_bytes)]);
    }

    fn bytes(&self) -> Vec<u8> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// All recordings, each with the member that was dialed.
#[derive(Clone, Default)]
pub struct Recorder {
    is_active: Arc<AtomicBool>,
    recordings: Arc<Mutex<Vec<(usize, Recording)>>>,
}

impl Recorder {
    /// Starts recording new connections.
    pub fn start(&self) {
        self.is_active.store(true, Ordering::Relaxed);
    }

    /// Creates the recording for a connection to member `to`, if recording has started.
    pub fn recording(&self, to: usize) -> Option<Recording> {
        self.is_active.load(Ordering::Relaxed).then(|| {
            let recording = Recording::default();
            let recordings = self.recordings.lock();
            recordings
                .unwrap_or_else(PoisonError::into_inner)
                .push((to, recording.clone()));
            recording
        })
    }

    /// The recordings so far: the member that was dialed, and the bytes sent to it.
    pub fn recorded(&self) -> Vec<(usize, Vec<u8>)> {
        let recordings = self
            .recordings
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let recorded = recordings
            .iter()
            .map(|(to, recording)| (*to, recording.bytes()));
        recorded.filter(|(_, bytes)| !bytes.is_empty()).collect()
    }
}
