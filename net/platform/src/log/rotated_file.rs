//! A log file with size-based rotation. File names and retention rules match etcd's (lumberjack), so existing scripts find the
//! files.

use super::timestamp;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

/// The settings of `--log-rotation-config-json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The file is rotated before it would exceed this size.
    pub max_megabytes: u64,
    /// Rotated files are deleted after this many days; 0 for no limit.
    pub max_age_days: u64,
    /// The number of rotated files to keep; 0 for no limit.
    pub max_backups: u64,
    /// Whether rotated files are compressed with gzip.
    pub is_compressed: bool,
}

const MEGABYTE: u64 = 1024 * 1024;
const DAY: Duration = Duration::from_secs(86_400);
const GZIP_SUFFIX: &str = ".gz";

pub(super) struct RotatedFile {
    log_path: LogPath,
    rules: Rotation,
    file: File,
    size: u64,
    /// Serializes the cleanup of rotated files.
    cleanup_lock: Arc<Mutex<()>>,
}

impl RotatedFile {
    /// Opens the file for appending.
    pub(super) fn open(path: &Path, rules: Rotation) -> io::Result<RotatedFile> {
        let log_path = LogPath::new(path)?;
        std::fs::create_dir_all(&log_path.directory)?;
        let file = open(path)?;
        let size = file.metadata()?.len();
        Ok(RotatedFile {
            log_path,
            rules,
            file,
            size,
            cleanup_lock: Arc::default(),
        })
    }

    pub(super) fn write(&mut self, line: &[u8]) -> io::Result<()> {
        let length = line.len() as u64;
        let limit = self.rules.max_megabytes.saturating_mul(MEGABYTE);
        if self.size > 0 && self.size.saturating_add(length) > limit {
            if let Err(error) = self.rotate(SystemTime::now()) {
                crate::warn!("failed to rotate the log file; continuing with the current one", "error" => error.to_string());
            }
            self.size = 0;
        }
        self.file.write_all(line)?;
        self.size += length;
        Ok(())
    }

    fn rotate(&mut self, now: SystemTime) -> io::Result<()> {
        let path = self.log_path.current();
        match std::fs::rename(&path, self.log_path.rotated(now)) {
            // Another process has moved or deleted the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            renamed => renamed?,
        }
        self.file = open(&path)?;
        let (log_path, rules, cleanup_lock) = (
            self.log_path.clone(),
            self.rules,
            Arc::clone(&self.cleanup_lock),
        );
        // Compression is slow, so it must not block logging.
        let clean_up = move || {
            let _guard = cleanup_lock.lock().unwrap_or_else(PoisonError::into_inner);
            if let Err(error) = log_path.clean_up(&rules, SystemTime::now()) {
                crate::warn!("failed to clean up old log files", "error" => error.to_string());
            }
        };
        std::thread::Builder::new()
            .name("log-files".to_owned())
            .spawn(clean_up)
            .map(drop)
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
}

/// The log file's path, split into parts.
#[derive(Clone)]
struct LogPath {
    directory: PathBuf,
    stem: String,
    /// Includes the dot.
    extension: String,
}

impl LogPath {
    fn new(path: &Path) -> io::Result<LogPath> {
        let name = path.file_name().and_then(|name| name.to_str());
        let name =
            name.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "not a file name"))?;
        let dot = name.rfind('.').unwrap_or(name.len());
        Ok(LogPath {
            directory: path.parent().unwrap_or(Path::new("")).to_path_buf(),
            stem: name[..dot].to_owned(),
            extension: name[dot..].to_owned(),
        })
    }

    fn current(&self) -> PathBuf {
        self.directory
            .join(format!("{}{}", self.stem, self.extension))
    }

    /// An unused path for a file that is rotated at `now`.
    fn rotated(&self, now: SystemTime) -> PathBuf {
        let mut time = now;
        loop {
            let time_in_name = timestamp::for_file(time);
            let path = self
                .directory
                .join(format!("{}-{time_in_name}{}", self.stem, self.extension));
            if !path.exists() {
                return path;
            }
            time += Duration::from_millis(1);
        }
    }

    /// The timestamp in the name of a rotated file; `None` for other files.
    fn time_in_name<'a>(&self, name: &'a str) -> Option<&'a str> {
        let name = name.strip_suffix(GZIP_SUFFIX).unwrap_or(name);
        let time_in_name = name.strip_prefix(&self.stem)?.strip_prefix('-')?;
        let time_in_name = time_in_name.strip_suffix(&self.extension)?;
        let shape = |character: char| {
            if character.is_ascii_digit() {
                '0'
            } else {
                character
            }
        };
        let is_timestamp = time_in_name
            .chars()
            .map(shape)
            .eq(timestamp::FILE_PATTERN.chars());
        is_timestamp.then_some(time_in_name)
    }

    /// Deletes rotated files beyond the age and count limits, and compresses the rest if configured.
    fn clean_up(&self, rules: &Rotation, now: SystemTime) -> io::Result<()> {
        let directory = if self.directory.as_os_str().is_empty() {
            Path::new(".")
        } else {
            &self.directory
        };
        let mut names = Vec::new();
        for entry in std::fs::read_dir(directory)? {
            if let Ok(name) = entry?.file_name().into_string()
                && let Some(time_in_name) = self.time_in_name(&name)
            {
                names.push((time_in_name.to_owned(), name));
            }
        }
        names.sort_by(|one, other| other.cmp(one));
        let age = DAY.saturating_mul(u32::try_from(rules.max_age_days).unwrap_or(u32::MAX));
        let oldest = now.checked_sub(age).filter(|_| rules.max_age_days > 0);
        let oldest = oldest.map(timestamp::for_file).unwrap_or_default();
        let count = match rules.max_backups {
            0 => usize::MAX,
            count => usize::try_from(count).unwrap_or(usize::MAX),
        };
        for (index, (time_in_name, name)) in names.iter().enumerate() {
            let path = self.directory.join(name);
            if index >= count || *time_in_name < oldest {
                std::fs::remove_file(path)?;
            } else if rules.is_compressed && !name.ends_with(GZIP_SUFFIX) {
                compress(&path)?;
            }
        }
        Ok(())
    }
}

fn compress(path: &Path) -> io::Result<()> {
    let with_suffix = |suffix: &str| {
        let mut name = path.as_os_str().to_owned();
        name.push(suffix);
        PathBuf::from(name)
    };
    let unfinished = with_suffix(".gz.part");
    let options = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&unfinished)?;
    let mut encoder = GzEncoder::new(options, Compression::default());
    io::copy(&mut File::open(path)?, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    std::fs::rename(&unfinished, with_suffix(GZIP_SUFFIX))?;
    std::fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read as _;

    fn rules(max_backups: u64, max_age_days: u64, is_compressed: bool) -> Rotation {
        Rotation {
            max_megabytes: 1,
            max_age_days,
            max_backups,
            is_compressed,
        }
    }

    fn names(directory: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(directory).unwrap();
        let name = |entry: io::Result<std::fs::DirEntry>| {
            entry.unwrap().file_name().into_string().unwrap()
        };
        let mut names: Vec<String> = entries.map(name).collect();
        names.sort();
        names
    }

    #[test]
    fn rotation_loses_no_lines() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("new/reeve.log");
        let mut file = RotatedFile::open(&path, rules(0, 0, false)).unwrap();
        let mut written = Vec::new();
        for number in 0..30 {
            let line = format!("{number}{}\n", "x".repeat(100_000));
            file.write(line.as_bytes()).unwrap();
            written.extend(line.into_bytes());
            if number == 15 {
                // After a restart, logging continues in the same file.
                file = RotatedFile::open(&path, rules(0, 0, false)).unwrap();
            }
        }
        let found = names(path.parent().unwrap());
        assert_eq!(found.len(), 3, "{found:?}");
        let mut read = Vec::new();
        for name in &found {
            let content = std::fs::read(path.with_file_name(name)).unwrap();
            assert!(content.len() <= 1 << 20, "{name}");
            read.extend(content);
        }
        assert!(read == written);
    }

    #[test]
    fn old_files_are_deleted_and_the_rest_compressed() {
        let directory = tempfile::tempdir().unwrap();
        let log_path = LogPath::new(&directory.path().join("a.b.log")).unwrap();
        let day = |days: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(86_400 * days);
        for days in [1, 5, 6, 7, 8] {
            std::fs::write(log_path.rotated(day(days)), format!("{days}")).unwrap();
        }
        for other in ["a.b.log", "a.b-x.log", "a-1970-01-02T00-00-00.000.log"] {
            std::fs::write(directory.path().join(other), "").unwrap();
        }
        log_path.clean_up(&rules(3, 4, true), day(10)).unwrap();
        let expected = [
            "a-1970-01-02T00-00-00.000.log",
            "a.b-1970-01-07T00-00-00.000.log.gz",
            "a.b-1970-01-08T00-00-00.000.log.gz",
            "a.b-1970-01-09T00-00-00.000.log.gz",
            "a.b-x.log",
            "a.b.log",
        ];
        assert_eq!(names(directory.path()), expected);
        let compressed = File::open(directory.path().join(expected[3])).unwrap();
        let mut text = String::new();
        flate2::read::GzDecoder::new(compressed)
            .read_to_string(&mut text)
            .unwrap();
        assert_eq!(text, "8");
        log_path.clean_up(&rules(0, 3, true), day(10)).unwrap();
        assert_eq!(names(directory.path()).len(), 5);
    }
}
