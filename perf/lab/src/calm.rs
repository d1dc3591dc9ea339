//! Waiting for a disk that is still busy with what came before.
//!
//! When the data of a server is removed, some hosts hold up all writes for a tenth of a second every two seconds, for ten seconds
//! or more. The next server would be charged for that.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::error::{LabError, LabResult};
use crate::say;

/// A flush that takes longer was held up.
const SLOW: Duration = Duration::from_millis(30);
/// So long none may be.
const CALM: Duration = Duration::from_secs(3);
/// A disk that is not calm by then is measured as it is.
const PATIENCE: Duration = Duration::from_secs(30);
/// Time between two flushes.
const PAUSE: Duration = Duration::from_millis(10);

/// Flushes a small file in `folder` until that has been quick for a while.
pub(crate) fn wait(folder: &Path) -> LabResult<()> {
    let path = folder.join(format!("calm-{}", std::process::id()));
    let file = File::create(&path).map_err(LabError::file(&path))?;
    fs::remove_file(&path).map_err(LabError::file(&path))?;
    let flush = || {
        std::thread::sleep(PAUSE);
        let began = Instant::now();
        file.write_all_at(&[0; 4096], 0)?;
        file.sync_data()?;
        Ok(began.elapsed())
    };
    if !becomes_calm(flush).map_err(LabError::file(&path))? {
        say("  the disk is still slow now and then; the figures may show that");
    }
    Ok(())
}

/// Whether the times that `flush` gives, each after a [`PAUSE`], become short before the patience ends.
fn becomes_calm(mut flush: impl FnMut() -> io::Result<Duration>) -> io::Result<bool> {
    let (mut passed, mut last_slow) = (Duration::ZERO, Duration::ZERO);
    while passed < PATIENCE {
        let took = flush()?;
        passed += PAUSE + took;
        if took > SLOW {
            last_slow = passed;
        } else if passed >= last_slow + CALM {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict and the number of flushes, where every two hundredth is slow until `last`.
    fn slow_until(last: u32) -> (bool, u32) {
        let mut flushes = 0;
        let flush = || {
            flushes += 1;
            let is_slow = flushes % 200 == 0 && flushes <= last;
            Ok(if is_slow { 5 * SLOW } else { Duration::ZERO })
        };
        let is_calm = becomes_calm(flush).unwrap();
        (is_calm, flushes)
    }

    #[test]
    fn it_outlasts_stalls_that_come_again_but_not_for_ever() {
        assert_eq!(slow_until(0), (true, 300));
        assert_eq!(slow_until(800), (true, 1100));
        let (is_calm, flushes) = slow_until(u32::MAX);
        assert!(!is_calm && flushes < 3000);
    }
}
