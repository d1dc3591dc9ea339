//! Counts the bytes written to the block device that holds a server's data.
//!
//! The device's counter treats all kinds of write equally. `write_bytes` in `/proc/PID/io` does not: it overcounts direct writes
//! through io_uring, and the file system adds its journal to buffered writes.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::unistd::syncfs;

use crate::error::{LabError, LabResult};
use crate::server::Server;

const DISKSTATS: &str = "/proc/diskstats";
/// The unit of `/proc/diskstats`, in bytes.
const SECTOR_BYTES: u64 = 512;

/// Bytes that all processes have written so far to the device that holds the server's data. Calls `syncfs` first, so that dirty
/// pages are attributed to the period in which they were written.
pub(crate) fn written(server: &Server) -> LabResult<u64> {
    let directory = server.directory();
    let opened = File::open(directory).map_err(LabError::file(directory))?;
    syncfs(&opened).map_err(|error| LabError::file(directory)(error.into()))?;
    let metadata = opened.metadata().map_err(LabError::file(directory))?;
    let text = fs::read_to_string(DISKSTATS).map_err(LabError::file(DISKSTATS))?;
    let device = metadata.dev();
    sectors_written(&text, major(device), minor(device)).map(|sectors| sectors * SECTOR_BYTES)
}

/// The device that holds `path`, as `major:minor`.
pub(crate) fn number(path: &Path) -> LabResult<String> {
    let device = fs::metadata(path).map_err(LabError::file(path))?.dev();
    Ok(format!("{}:{}", major(device), minor(device)))
}

/// Extracts a device's count of written sectors from the text of `/proc/diskstats`.
fn sectors_written(text: &str, major: u64, minor: u64) -> LabResult<u64> {
    let device = [major.to_string(), minor.to_string()];
    for line in text.lines() {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        if fields.len() > 9 && fields[..2] == device {
            return fields[9]
                .parse()
                .map_err(|_| LabError::Unsupported(format!("{DISKSTATS}: {line:?}")));
        }
    }
    Err(LabError::Unsupported(format!(
        "device {major}:{minor} is not in {DISKSTATS}"
    )))
}

/// Major number of a device, as Linux encodes it.
fn major(device: u64) -> u64 {
    (device >> 8 & 0xfff) | (device >> 32 & !0xfff)
}

/// Minor number of a device, as Linux encodes it.
fn minor(device: u64) -> u64 {
    (device & 0xff) | (device >> 12 & !0xff)
}

#[cfg(test)]
mod tests {
    use super::sectors_written;

    #[test]
    fn the_right_device_and_column_are_read() {
        let text = "   7       0 loop0 1 2 3 4 5 6 70 8 9 10 11\n \
                    254      0 vda 10 20 30 40 50 60 700 80 0 100 110\n";
        assert_eq!(sectors_written(text, 254, 0).ok(), Some(700));
        assert_eq!(sectors_written(text, 7, 0).ok(), Some(70));
        assert!(sectors_written(text, 254, 1).is_err());
    }
}
