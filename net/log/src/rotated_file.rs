//! A log file that is put aside when it is full. Names and rules are those of etcd's library, so that scripts find the files.

use super::timestamp;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

/// The rules of `--log-rotation-config-json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// A file that would grow beyond this is put aside.
    pub max_megabytes: u64,
    /// Older files are removed after so many days; 0 for never.
    pub max_age_days: u64,
    /// So many older files are kept; 0 for all.
    pub max_backups: u64,
    /// Whether they are compressed.
    pub is_compressed: bool,
}

const MEGABYTE: u64 = 1024 * 1024;
const DAY: Duration = Duration::from_secs(86_400);
const COMPRESSED: &str = ".gz";

pub(super) struct RotatedFile {
    place: Place,
    rules: Rotation,
    file: File,
    size: u64,
    /// Held while older files are looked after.
    tidying: Arc<Mutex<()>>,
}

impl RotatedFile {
    /// Goes on with a file that is there.
    pub(super) fn open(path: &Path, rules: Rotation) -> io::Result<RotatedFile> {
        let place = Place::new(path)?;
        std::fs::create_dir_all(&place.folder)?;
        let file = open(path)?;
        let size = file.metadata()?.len();
        Ok(RotatedFile {
            place,
            rules,
            file,
            size,
            tidying: Arc::default(),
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
        let path = self.place.current();
        match std::fs::rename(&path, self.place.aside(now)) {
            // Somebody else has taken it away.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            renamed => renamed?,
        }
        self.file = open(&path)?;
        let (place, rules, tidying) = (self.place.clone(), self.rules, Arc::clone(&self.tidying));
        // Compressing takes a while, in which more lines come.
        let tidy = move || {
            let _alone = tidying.lock().unwrap_or_else(PoisonError::into_inner);
            if let Err(error) = place.tidy(&rules, SystemTime::now()) {
                crate::warn!("failed to clean up old log files", "error" => error.to_string());
            }
        };
        std::thread::Builder::new()
            .name("log-files".to_owned())
            .spawn(tidy)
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

/// The folder and the name of the file, in parts.
#[derive(Clone)]
struct Place {
    folder: PathBuf,
    stem: String,
    /// With its dot.
    extension: String,
}

impl Place {
    fn new(path: &Path) -> io::Result<Place> {
        let name = path.file_name().and_then(|name| name.to_str());
        let name =
            name.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "not a file name"))?;
        let dot = name.rfind('.').unwrap_or(name.len());
        Ok(Place {
            folder: path.parent().unwrap_or(Path::new("")).to_path_buf(),
            stem: name[..dot].to_owned(),
            extension: name[dot..].to_owned(),
        })
    }

    fn current(&self) -> PathBuf {
        self.folder.join(format!("{}{}", self.stem, self.extension))
    }

    /// A name that is free for what is put aside now.
    fn aside(&self, now: SystemTime) -> PathBuf {
        let mut time = now;
        loop {
            let moment = timestamp::for_file(time);
            let path = self
                .folder
                .join(format!("{}-{moment}{}", self.stem, self.extension));
            if !path.exists() {
                return path;
            }
            time += Duration::from_millis(1);
        }
    }

    /// The moment in the name of a file that was put aside; `None` for any other.
    fn moment<'a>(&self, name: &'a str) -> Option<&'a str> {
        let name = name.strip_suffix(COMPRESSED).unwrap_or(name);
        let moment = name.strip_prefix(&self.stem)?.strip_prefix('-')?;
        let moment = moment.strip_suffix(&self.extension)?;
        let shape = |letter: char| if letter.is_ascii_digit() { '0' } else { letter };
        let is_moment = moment
            .chars()
            .map(shape)
            .eq(timestamp::FILE_PATTERN.chars());
        is_moment.then_some(moment)
    }

    /// Removes what is too old or too much, and compresses the rest, if it is to be.
    fn tidy(&self, rules: &Rotation, now: SystemTime) -> io::Result<()> {
        let folder = if self.folder.as_os_str().is_empty() {
            Path::new(".")
        } else {
            &self.folder
        };
        let mut names = Vec::new();
        for entry in std::fs::read_dir(folder)? {
            if let Ok(name) = entry?.file_name().into_string()
                && let Some(moment) = self.moment(&name)
            {
                names.push((moment.to_owned(), name));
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
        for (index, (moment, name)) in names.iter().enumerate() {
            let path = self.folder.join(name);
            if index >= count || *moment < oldest {
                std::fs::remove_file(path)?;
            } else if rules.is_compressed && !name.ends_with(COMPRESSED) {
                compress(&path)?;
            }
        }
        Ok(())
    }
}

fn compress(path: &Path) -> io::Result<()> {
    let with = |suffix: &str| {
        let mut name = path.as_os_str().to_owned();
        name.push(suffix);
        PathBuf::from(name)
    };
    let unfinished = with(".gz.part");
    let options = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&unfinished)?;
    let mut encoder = GzEncoder::new(options, Compression::default());
    io::copy(&mut File::open(path)?, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    std::fs::rename(&unfinished, with(COMPRESSED))?;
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

    fn names(folder: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(folder).unwrap();
        let name = |entry: io::Result<std::fs::DirEntry>| {
            entry.unwrap().file_name().into_string().unwrap()
        };
        let mut names: Vec<String> = entries.map(name).collect();
        names.sort();
        names
    }

    #[test]
    fn a_full_file_is_put_aside_and_nothing_is_lost() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/reeve.log");
        let mut file = RotatedFile::open(&path, rules(0, 0, false)).unwrap();
        let mut written = Vec::new();
        for number in 0..30 {
            let line = format!("{number}{}\n", "x".repeat(100_000));
            file.write(line.as_bytes()).unwrap();
            written.extend(line.into_bytes());
            if number == 15 {
                // A restart goes on where the last one ended.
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
    fn old_files_go_and_the_others_are_compressed() {
        let folder = tempfile::tempdir().unwrap();
        let place = Place::new(&folder.path().join("a.b.log")).unwrap();
        let day = |days: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(86_400 * days);
        for days in [1, 5, 6, 7, 8] {
            std::fs::write(place.aside(day(days)), format!("{days}")).unwrap();
        }
        for other in ["a.b.log", "a.b-x.log", "a-1970-01-02T00-00-00.000.log"] {
            std::fs::write(folder.path().join(other), "").unwrap();
        }
        place.tidy(&rules(3, 4, true), day(10)).unwrap();
        let expected = [
            "a-1970-01-02T00-00-00.000.log",
            "a.b-1970-01-07T00-00-00.000.log.gz",
            "a.b-1970-01-08T00-00-00.000.log.gz",
            "a.b-1970-01-09T00-00-00.000.log.gz",
            "a.b-x.log",
            "a.b.log",
        ];
        assert_eq!(names(folder.path()), expected);
        let packed = File::open(folder.path().join(expected[3])).unwrap();
        let mut text = String::new();
        flate2::read::GzDecoder::new(packed)
            .read_to_string(&mut text)
            .unwrap();
        assert_eq!(text, "8");
        place.tidy(&rules(0, 3, true), day(10)).unwrap();
        assert_eq!(names(folder.path()).len(), 5);
    }
}
