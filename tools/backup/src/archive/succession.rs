//! The empty file whose name records a cluster's predecessors in a destination.

use std::fmt;

/// Where a cluster's data came from, and when its backups began. It displays as the name of its file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Succession {
    pub(super) identity: u64,
    /// When the cluster was first backed up to the destination. A predecessor with a later backup still runs.
    pub(super) since_ms: i64,
    /// The revision at which the cluster took over.
    pub revision: i64,
    /// Newest first.
    pub predecessors: Vec<u64>,
    /// The cluster was restored with `--drill`.
    pub is_drill: bool,
}

impl Succession {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let (stem, extension) = name.rsplit_once('.')?;
        let hexadecimal = |text: &str| u64::from_str_radix(text, 16).ok();
        let mut parts = stem.split('_');
        let succession = Succession {
            identity: hexadecimal(parts.next()?)?,
            since_ms: parts.next()?.strip_prefix('t')?.parse().ok()?,
            revision: parts.next()?.strip_prefix('r')?.parse().ok()?,
            predecessors: parts.map(hexadecimal).collect::<Option<_>>()?,
            is_drill: extension == "drill",
        };
        (succession.to_string() == name).then_some(succession)
    }
}

impl fmt::Display for Succession {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (identity, since_ms, revision) = (self.identity, self.since_ms, self.revision);
        write!(formatter, "{identity:016x}_t{since_ms}_r{revision}")?;
        for predecessor in &self.predecessors {
            write!(formatter, "_{predecessor:016x}")?;
        }
        let extension = if self.is_drill { "drill" } else { "successor" };
        write!(formatter, ".{extension}")
    }
}
