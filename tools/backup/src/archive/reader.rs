//! Reads a snapshot and the changes after it. Every change is checked against the hash that the cluster computed.

use super::block::{Block, BlockReader};
use super::catalog::{Catalog, Cluster, History, Target};
use super::change::{Change, Changes, Position};
use super::error::{ArchiveError, FileProblem};
use super::selection::Point;
use super::snapshot::Snapshot;
use super::storage::Storage;
use crate::name::{ClusterLabel, Name};
use crate::{Identities, print_stderr};
use prost::Message as _;
use reeve_api::journalpb::entry::Effect;
use std::fs::File;
use std::path::PathBuf;

/// How many times in a row the archive is listed again because a file is missing. A listing can miss files that are being merged.
const MAX_RELISTS: u32 = 3;

/// The end of an idle cluster's archive is at most this old while an archiver runs, even with the longest `--flush-interval`.
pub(super) const MAX_IDLE_LAG_MS: i64 = 15_000;

/// The flags of the commands that read an archive.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ReadOptions {
    /// File with the age private key of an encrypted backup; may be repeated
    #[arg(long, value_name = "FILE")]
    pub identity: Vec<PathBuf>,
    /// Read this history, as listed by `reevectl backup status`, and the later ones of its cluster
    #[arg(long, value_name = "ID")]
    pub history: Option<String>,
    /// Where to find a bucket
    #[command(flatten)]
    pub s3: S3Options,
}

/// The flags that locate a bucket.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct S3Options {
    /// URL of an S3-compatible service; defaults to AWS_ENDPOINT_URL_S3, then AWS_ENDPOINT_URL, then Amazon S3
    #[arg(long)]
    pub s3_endpoint: Option<String>,
    /// Region of the bucket; defaults to AWS_REGION, then AWS_DEFAULT_REGION, then us-east-1
    #[arg(long)]
    pub s3_region: Option<String>,
}

/// An archive that is open for reading.
pub struct Archive {
    pub(super) storage: Storage,
    pub(super) identities: Identities,
    pub(super) wanted_history: Option<String>,
}

impl Archive {
    /// Opens the archive in a directory or at `s3://BUCKET/PREFIX`.
    pub async fn open(location: &str, options: &ReadOptions) -> Result<Self, ArchiveError> {
        let region = options.s3.s3_region.as_deref().unwrap_or_default();
        Ok(Archive {
            identities: Identities::load(&options.identity)?,
            storage: Storage::open(location, options.s3.s3_endpoint.as_deref(), region).await?,
            wanted_history: options.history.clone(),
        })
    }

    /// Lists the destination. Fails if it has a file that this release might wrongly leave out.
    pub async fn list(&self) -> Result<Catalog, ArchiveError> {
        let catalog = Catalog::new(self.storage.list().await?);
        match catalog.unknown_names.first() {
            Some(name) => Err(self.storage.file_error(name, FileProblem::UnknownName)),
            None => Ok(catalog),
        }
    }

    /// Records an operator's consent that the cluster with this identity replaces others, as they were in the catalog.
    pub async fn adopt(
        &self,
        catalog: &Catalog,
        identity: u64,
        replaced: &[&Cluster],
    ) -> Result<(), ArchiveError> {
        let names = catalog.claims(identity, replaced);
        Ok(self.storage.mark(names).await?)
    }

    /// As [`Archive::list`], but also fails without a continuous backup.
    pub async fn catalog(&self) -> Result<Catalog, ArchiveError> {
        let catalog = self.list().await?;
        if catalog.histories.is_empty() {
            return Err(ArchiveError::Empty(self.storage.location().to_owned()));
        }
        Ok(catalog)
    }

    /// Fails if a snapshot backup that may be of the same cluster is newer than the history, unless `--history` has selected that.
    pub(super) fn check_is_latest(
        &self,
        catalog: &Catalog,
        history: &History,
    ) -> Result<(), ArchiveError> {
        let end = history.end;
        let own = catalog.inventory.own(&ClusterLabel(history.identity));
        let is_newer = |name: &&Name| {
            // Changes of users, roles and leases have no revision.
            let is_same = name.revision == end.revision;
            let lag_ms = if is_same { MAX_IDLE_LAG_MS } else { 0 };
            // Within one cluster, revisions are ordered whatever the clock of the backup's host showed.
            (name.revision > end.revision && own.contains(name))
                || name.time_ms > end.time_ms.saturating_add(lag_ms)
        };
        let unknown = catalog.inventory.own(&ClusterLabel::UNKNOWN);
        match own.iter().chain(&unknown).filter(is_newer).max() {
            Some(name) if self.wanted_history.is_none() => Err(ArchiveError::NewerBackup {
                history: history.id,
                end,
                file: self.storage.path(name),
            }),
            _ => Ok(()),
        }
    }

    /// Returns the history that contains `target`, and restricts later reads to it. It ignores other clusters if one with this identity
    /// contains `target`. `--history` takes precedence. An identity of 0 is unknown, and prefers no history.
    pub async fn select_history_preferring(
        &mut self,
        target: Target,
        identity: u64,
    ) -> Result<History, ArchiveError> {
        let mut catalog = self.catalog().await?;
        let mut own = catalog.clone();
        own.clusters = catalog.copies_of(identity).into_iter().cloned().collect();
        if self.wanted_history.is_none() && own.select(target, None).is_ok() {
            catalog = own;
        }
        let history = self.locate(&catalog, target).await?.0.clone();
        self.wanted_history = Some(history.id.to_string());
        Ok(history)
    }

    /// The one point that `target` stands for.
    async fn locate<'c>(
        &self,
        catalog: &'c Catalog,
        target: Target,
    ) -> Result<(&'c History, Point), ArchiveError> {
        let candidates = catalog.candidates(target, self.wanted_history.as_deref())?;
        if let [only] = &candidates[..] {
            return Ok(only.clone());
        }
        let mut revisions = Vec::new();
        for (history, point) in candidates {
            let ends = history.files().map(|file| file.end);
            let start = ends
                .filter(|end| point.includes(end))
                .max_by_key(Position::order);
            let mut reader = ChangeReader::new(self, history, start.unwrap_or_default(), point);
            while reader.next().await?.is_some() {}
            revisions.push(reader.position.revision);
        }
        revisions.dedup();
        let target = target.to_string();
        Err(ArchiveError::RepeatedTime { target, revisions })
    }

    /// Copies the newest usable snapshot before `target` into `output`. Returns it with the changes from there to the target.
    pub async fn read(
        &self,
        target: Target,
        output: &File,
    ) -> Result<(Snapshot, ChangeReader<'_>), ArchiveError> {
        let catalog = self.catalog().await?;
        let (history, point) = self.locate(&catalog, target).await?;
        if target == Target::Latest {
            self.check_is_latest(&catalog, history)?;
        }
        catalog.report_choice(history, target);
        let mut snapshots = history
            .snapshots
            .iter()
            .rev()
            .filter(|file| point.includes(&file.end))
            .peekable();
        while let Some(file) = snapshots.next() {
            let error = match Snapshot::fetch(&self.storage, *file, &self.identities, output).await
            {
                Ok(snapshot) => {
                    let reader = ChangeReader::new(self, history, file.end, point.clone());
                    return Ok((snapshot, reader));
                }
                Err(error) => error,
            };
            let ArchiveError::File { problem, .. } = &error else {
                return Err(error);
            };
            match (problem, snapshots.peek()) {
                (_, None) => {
                    return Err(ArchiveError::NoUsableSnapshot {
                        cause: Box::new(error),
                        history: history.id,
                    });
                }
                // The keys were changed while the cluster was idle.
                (FileProblem::Key(_), Some(next)) if next.end.index == file.end.index => {}
                (FileProblem::Truncated | FileProblem::Corrupt(_) | FileProblem::Foreign, _) => {
                    print_stderr(&format!(
                        "Warning: {error}. Starting from an earlier snapshot"
                    ));
                }
                _ => return Err(error),
            }
        }
        unreachable!("the selected history must have a snapshot before the target")
    }

    /// The changes of a history up to `target`, from the first file that reaches `since_ms`. This needs no snapshot.
    pub fn changes_since(
        &self,
        history: &History,
        since_ms: i64,
        target: Target,
    ) -> Option<ChangeReader<'_>> {
        let first = history
            .changes
            .iter()
            .find(|file| file.end.time_ms >= since_ms)?;
        let start = Position {
            index: first.after_index,
            ..Position::default()
        };
        let mut point = Point::new(target);
        if let Target::Time(time_ms) = target {
            // If the clock has stepped, read up to the last moment at which it showed the time, or else an earlier one.
            let periods = history
                .periods()
                .into_iter()
                .filter(|period| period.first_ms <= time_ms);
            let last = periods.max_by_key(|period| period.contains(time_ms));
            point.period = last.unwrap_or(point.period);
        }
        Some(ChangeReader::new(self, history, start, point))
    }
}

/// Reads consecutive changes, one block at a time.
pub struct ChangeReader<'a> {
    archive: &'a Archive,
    history: History,
    point: Point,
    /// Reading ends here at the latest, even if the archive grows meanwhile.
    pub(super) end: Position,
    /// The position after the changes returned so far. Its revision is 0 until it is known.
    position: Position,
    file: Option<BlockReader<'a>>,
    is_done: bool,
    /// Whether a corrupt file is an error even if another file has its changes.
    pub(super) is_strict: bool,
    /// Set if the next change may have been made before the target time, although its recorded time is later.
    unknown_times: Option<ArchiveError>,
}

impl<'a> ChangeReader<'a> {
    pub(super) fn new(
        archive: &'a Archive,
        history: &History,
        start: Position,
        point: Point,
    ) -> Self {
        ChangeReader {
            archive,
            history: history.clone(),
            point,
            end: history.end,
            position: start,
            file: None,
            is_done: false,
            is_strict: false,
            unknown_times: None,
        }
    }

    /// The history that is being read.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The position up to which changes have been read.
    pub fn position(&self) -> Position {
        self.position
    }

    /// Makes the reader pass its target, and stop at the end of the history. Call it before [`ChangeReader::next`].
    pub fn continue_to_end(&mut self) {
        self.point = Point::new(Target::Latest);
    }

    /// The time from which the changes are complete. Call it before [`ChangeReader::next`].
    pub async fn start_time_ms(&self) -> Result<i64, ArchiveError> {
        let mut reader = ChangeReader::new(
            self.archive,
            &self.history,
            self.position,
            self.point.clone(),
        );
        for _ in 0..MAX_RELISTS {
            match reader.open_next_file()?.next().await {
                Err(error) if error.is_missing_file() => reader.relist().await?,
                block => {
                    return Ok(block?
                        .and_then(|block| block.header.start)
                        .map_or(0, |start| start.time_ms));
                }
            }
        }
        Err(ArchiveError::MissingFile(self.end.to_string()))
    }

    async fn relist(&mut self) -> Result<(), ArchiveError> {
        if let Some(history) = self.archive.catalog().await?.history(self.history.id) {
            self.history = history.clone();
        }
        Ok(())
    }

    /// The next changes, which may be none, or `None` once the target is reached.
    pub async fn next(&mut self) -> Result<Option<Vec<Change>>, ArchiveError> {
        let mut relists = 0;
        while !self.is_done && self.position.order() < self.end.order() {
            match self.next_block().await {
                Ok(changes) => return Ok(Some(changes)),
                Err(error) if error.is_missing_file() && relists < MAX_RELISTS => {
                    relists += 1;
                    self.relist().await?;
                }
                Err(error @ ArchiveError::Storage(_)) => {
                    return Err(error);
                }
                Err(error) if self.avoid_corrupt_file(&error) => {
                    print_stderr(&format!(
                        "Warning: {error}. Reading another copy of its changes"
                    ));
                }
                Err(error) if self.point.is_reached_at(&self.position) => {
                    print_stderr(&format!(
                        "Warning: {error}. Stopping at {}, which is not affected",
                        self.position
                    ));
                    self.is_done = true;
                }
                Err(error) if self.position.revision == 0 => return Err(error),
                Err(cause) => {
                    return Err(ArchiveError::Incomplete {
                        cause: Box::new(cause),
                        last: self.position,
                    });
                }
            }
        }
        // Only a later change ends the reading, because the end of a block has the time that a follower estimated.
        if let Target::Time(time_ms) = self.point.target
            && !self.point.includes(&self.position)
        {
            (self.position.time_ms, self.is_done) = (time_ms, true);
        }
        self.unknown_times.take().map_or(Ok(None), Err)
    }

    /// Forgets the file that `error` reports as corrupt. Returns whether another file, such as a second archiver's, continues here.
    fn avoid_corrupt_file(&mut self, error: &ArchiveError) -> bool {
        let ArchiveError::File {
            file: path,
            problem: FileProblem::Truncated | FileProblem::Corrupt(_),
        } = error
        else {
            return false;
        };
        let storage = &self.archive.storage;
        self.history
            .changes
            .retain(|file| storage.path(file) != *path);
        !self.is_strict && self.history.file_after(&self.position).is_some()
    }

    async fn next_block(&mut self) -> Result<Vec<Change>, ArchiveError> {
        loop {
            let mut file = match self.file.take() {
                Some(file) => file,
                None => self.open_next_file()?,
            };
            if let Some(block) = file.next().await? {
                let changes = self
                    .advance(&block)
                    .map_err(|problem| file.error(problem))?;
                self.file = Some(file);
                return Ok(changes);
            }
        }
    }

    fn open_next_file(&self) -> Result<BlockReader<'a>, ArchiveError> {
        let storage = &self.archive.storage;
        if let Some(file) = self.history.file_after(&self.position) {
            return Ok(BlockReader::new(storage, file));
        }
        let mut files = self.history.changes.iter().chain(&self.history.snapshots);
        let later = files.find(|file| file.end.order() > self.position.order());
        Err(ArchiveError::MissingFile(later.map_or_else(
            || self.end.to_string(),
            |file| storage.path(file),
        )))
    }

    /// Returns the block's changes between the current position and the target. On failure, the position is unchanged.
    fn advance(&mut self, block: &Block) -> Result<Vec<Change>, FileProblem> {
        let (start, end) = (block.header.start.unwrap_or_default(), block.header.end);
        if end.order() <= self.position.order() {
            return Ok(Vec::new());
        }
        let mut position = if self.position.revision == 0 {
            start
        } else {
            self.position
        };
        if start.index == position.index && position.digest != 0 && start.digest != position.digest
        {
            return Err(FileProblem::Foreign);
        }
        let contents = block.contents(&self.archive.identities)?;
        let all = Changes::decode(contents)
            .map_err(FileProblem::corrupt)?
            .changes;
        let mut changes = Vec::with_capacity(all.len());
        for change in all {
            let next = Position::after(&change.entry);
            if next.index <= position.index {
                continue;
            }
            check(&change, position.revision)?;
            if !self.point.includes(&next) || next.index > self.end.index {
                let start_ms = position.time_ms.max(start.time_ms);
                let is_ambiguous =
                    matches!(self.point.target, Target::Time(time_ms) if start_ms < time_ms);
                if change.entry.replayed
                    && is_ambiguous
                    && self.point.period.indexes.contains(&next.index)
                {
                    self.unknown_times = Some(ArchiveError::UnknownTimes {
                        revision: position.revision,
                        start_ms,
                        end_ms: next.time_ms,
                    });
                }
                (self.position, self.is_done) = (position, true);
                return Ok(changes);
            }
            position = next;
            changes.push(change);
        }
        if position.revision != end.revision {
            return Err(FileProblem::corrupt(format!(
                "revision {} is missing",
                position.revision + 1
            )));
        }
        self.position = end;
        Ok(changes)
    }
}

fn check(change: &Change, previous_revision: i64) -> Result<(), FileProblem> {
    let revision = previous_revision + i64::from(!change.events.is_empty());
    if change.entry.revision != revision {
        return Err(FileProblem::corrupt(format!(
            "revision {} is missing",
            previous_revision + 1
        )));
    }
    if !change.matches_hash() {
        return Err(FileProblem::corrupt(format!(
            "revision {revision} does not match the cluster's hash"
        )));
    }
    let is_known = match &change.entry.effect {
        Some(Effect::AuthChanged(auth)) => i32::from(auth.action()) != 0,
        Some(_) => true,
        None => !change.events.is_empty(),
    };
    if is_known {
        Ok(())
    } else {
        Err(FileProblem::corrupt("a change is of an unknown kind"))
    }
}
