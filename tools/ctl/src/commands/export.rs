//! `export`: keys and values as lines of JSON.

use super::lines::Line;
use super::pages::{Pages, size};
use super::{Context, interval};
use crate::client::Client;
use crate::failure::Failure;
use crate::options::{Export, Format};
use crate::output::{print, say};
use crate::progress::{Progress, Unit};
use reeve_api::etcdserverpb::{self as pb, kv_methods, lease_methods};
use reeve_api::mvccpb::KeyValue;
use reeve_cli::AtomicFile;
use std::collections::HashMap;
use std::io::{BufWriter, ErrorKind, IsTerminal as _, Write};

/// Leases whose time to live is remembered.
const KNOWN_LEASES: usize = 100_000;

pub(super) async fn export(context: &Context, export: &Export) -> Result<(), Failure> {
    let (client, display) = context.connect().await?;
    if !matches!(display.format, Format::Simple | Format::Json) {
        return Err(display.unsupported());
    }
    let range = interval(export.prefix.as_deref().unwrap_or_default(), true, false);
    let request = pb::RangeRequest {
        key: range.0.clone(),
        count_only: true,
        revision: export.rev.max(0),
        ..pb::RangeRequest::default()
    };
    let answer = client.call(kv_methods::RANGE, &request).await?;
    let found: pb::RangeResponse = answer.read()?;
    let revision = match export.rev {
        ..=0 => found.header.map_or(0, |header| header.revision),
        revision => revision,
    };
    let is_shown = export.output.is_none() && std::io::stdout().is_terminal();
    let total = Some(found.count.unsigned_abs());
    let progress = (!is_shown).then(|| Progress::new("Exporting", Unit::Keys, total));
    let writing = Writing {
        pages: Pages::new(&client, range, revision),
        leases: Leases {
            client: &client,
            known: HashMap::new(),
        },
        progress,
    };
    let Some(path) = &export.output else {
        let mut out = BufWriter::new(std::io::stdout().lock());
        let outcome = writing.run(&mut out).await;
        return match outcome
            .and_then(|counts| out.flush().map(|()| counts).map_err(ExportError::Output))
        {
            Ok(counts) => {
                counts.tell_of_ended();
                Ok(())
            }
            // Whoever reads has seen enough.
            Err(ExportError::Output(error)) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
            Err(ExportError::Output(error)) => {
                Err(Failure::file(format!("could not write: {error}")))
            }
            Err(ExportError::Failure(failure)) => Err(failure),
        };
    };
    let mut file = AtomicFile::create(path).map_err(Failure::file)?;
    let counts = writing.run(&mut file).await.map_err(|stop| match stop {
        ExportError::Output(error) => Failure::file(file.named(&error)),
        ExportError::Failure(failure) => failure,
    })?;
    file.finish().map_err(Failure::file)?;
    counts.tell_of_ended();
    let path = path.display();
    print(format!(
        "{} keys of revision {revision} exported to {path}",
        counts.written
    ));
    Ok(())
}

/// Why an export ends early.
enum ExportError {
    Output(std::io::Error),
    Failure(Failure),
}

impl From<Failure> for ExportError {
    fn from(failure: Failure) -> Self {
        ExportError::Failure(failure)
    }
}

#[derive(Default)]
struct Counts {
    written: u64,
    /// Keys that have ended with their leases since the revision that is read.
    ended: u64,
}

impl Counts {
    fn tell_of_ended(&self) {
        if self.ended > 0 {
            let ended = self.ended;
            say(&format!(
                "{ended} keys are left out: their leases have ended meanwhile"
            ));
        }
    }
}

struct Writing<'a> {
    pages: Pages<'a>,
    leases: Leases<'a>,
    progress: Option<Progress>,
}

impl Writing<'_> {
    async fn run(mut self, out: &mut impl Write) -> Result<Counts, ExportError> {
        let mut counts = Counts::default();
        loop {
            let pairs = self.pages.next().await.map_err(advised)?;
            if pairs.is_empty() {
                return Ok(counts);
            }
            for pair in &pairs {
                let Some(line) = self.line(pair).await? else {
                    counts.ended += 1;
                    continue;
                };
                let mut text = Vec::with_capacity(size(pair) + 64);
                let written = serde_json::to_writer(&mut text, &line);
                written.map_err(|error| ExportError::Output(error.into()))?;
                text.push(b'\n');
                out.write_all(&text).map_err(ExportError::Output)?;
                counts.written += 1;
            }
            if let Some(progress) = &self.progress {
                progress.add(pairs.len() as u64);
            }
        }
    }

    /// The line of a pair, unless its lease has ended.
    async fn line<'a>(&mut self, pair: &'a KeyValue) -> Result<Option<Line<'a>>, Failure> {
        let mut line = Line::new(&pair.key, &pair.value);
        if pair.lease != 0 {
            let ttl = self.leases.time_to_live(pair.lease).await?;
            if ttl <= 0 {
                return Ok(None);
            }
            line.lease = Some(format!("{:016x}", pair.lease).into());
            line.ttl = Some(ttl);
        }
        Ok(Some(line))
    }
}

/// Says what to do when the history that is read has gone.
fn advised(failure: Failure) -> Failure {
    match failure.text.contains("has been compacted") {
        true => failure.within(
            "the revision was compacted before all was read: export parts, or stop compacting meanwhile",
        ),
        false => failure,
    }
}

struct Leases<'a> {
    client: &'a Client,
    known: HashMap<i64, i64>,
}

impl Leases<'_> {
    /// The time that a lease was granted for; zero or less if it has ended.
    async fn time_to_live(&mut self, id: i64) -> Result<i64, Failure> {
        if let Some(ttl) = self.known.get(&id) {
            return Ok(*ttl);
        }
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let path = lease_methods::LEASE_TIME_TO_LIVE;
        let answer = self
            .client
            .call_with_retry(path, &request, usize::MAX)
            .await?;
        let answer: pb::LeaseTimeToLiveResponse = answer.read()?;
        let ttl = if answer.ttl < 0 {
            0
        } else {
            answer.granted_ttl
        };
        if self.known.len() >= KNOWN_LEASES {
            self.known.clear();
        }
        self.known.insert(id, ttl);
        Ok(ttl)
    }
}
