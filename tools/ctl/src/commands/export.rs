//! `export`: writes keys and values as JSON Lines.

use super::lines::Line;
use super::pages::{Pages, size};
use super::{Context, interval};
use crate::client::{BULK_RETRY_TIMEOUT, Client};
use crate::failure::Failure;
use crate::options::{Export, Format};
use crate::output::{print, print_stderr};
use crate::progress::{Progress, Unit};
use reeve_api::etcdserverpb::{self as pb, kv_methods, lease_methods};
use reeve_api::lease_to_hex;
use reeve_api::mvccpb::KeyValue;
use reeve_cli::{AtomicFile, counted};
use std::collections::HashMap;
use std::io::{BufWriter, ErrorKind, IsTerminal as _, Write};

/// The maximum number of cached lease TTLs.
const MAX_CACHED_LEASES: usize = 100_000;

pub(super) async fn export(context: &Context, export: &Export) -> Result<(), Failure> {
    let (client, display) = context.connect_retrying(BULK_RETRY_TIMEOUT).await?;
    if !matches!(display.format, Format::Simple | Format::Json) {
        return Err(display.unsupported());
    }
    let range = interval(export.prefix.as_deref().unwrap_or_default(), true, false);
    let request = pb::RangeRequest {
        key: range.0.clone(),
        range_end: range.1.clone(),
        count_only: true,
        revision: export.rev.max(0),
        ..pb::RangeRequest::default()
    };
    let response = client
        .call_with_retry(kv_methods::RANGE, &request, usize::MAX)
        .await?;
    let found: pb::RangeResponse = response.read()?;
    let revision = match export.rev {
        ..=0 => found.header.map_or(0, |header| header.revision),
        revision => revision,
    };
    let prints_to_terminal = export.output.is_none() && std::io::stdout().is_terminal();
    let total = Some(found.count.unsigned_abs());
    let progress = (!prints_to_terminal).then(|| Progress::new("Exporting", Unit::Keys, total));
    let exporter = Exporter {
        pages: Pages::new(&client, range, revision),
        leases: Leases {
            client: &client,
            cached_ttls: HashMap::new(),
        },
        progress,
    };
    let Some(path) = &export.output else {
        let mut out = BufWriter::new(std::io::stdout().lock());
        let outcome = exporter.run(&mut out).await;
        return match outcome
            .and_then(|counts| out.flush().map(|()| counts).map_err(ExportError::Output))
        {
            Ok(counts) => {
                counts.report_expired();
                Ok(())
            }
            // The reader has closed the pipe, as `head` does.
            Err(ExportError::Output(error)) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
            Err(ExportError::Output(error)) => {
                Err(Failure::file(format!("could not write: {error}")))
            }
            Err(ExportError::Failure(failure)) => Err(failure),
        };
    };
    crate::signals::remove_files_on_signal()?;
    let mut file = AtomicFile::create(path).map_err(Failure::file)?;
    let counts = exporter.run(&mut file).await.map_err(|stop| match stop {
        ExportError::Output(error) => Failure::file(file.named(&error)),
        ExportError::Failure(failure) => failure,
    })?;
    file.finish().map_err(Failure::file)?;
    counts.report_expired();
    let path = path.display();
    print(format!(
        "{} of revision {revision} exported to {path}",
        counted(counts.written, "key")
    ));
    Ok(())
}

/// Why an export failed.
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
    /// Keys skipped because their leases have expired since the exported revision.
    expired: u64,
}

impl Counts {
    fn report_expired(&self) {
        if self.expired == 1 {
            print_stderr("1 key was skipped because its lease expired during the export");
        } else if self.expired > 0 {
            let expired = self.expired;
            print_stderr(&format!(
                "{expired} keys were skipped because their leases expired during the export"
            ));
        }
    }
}

struct Exporter<'a> {
    pages: Pages<'a>,
    leases: Leases<'a>,
    progress: Option<Progress>,
}

impl Exporter<'_> {
    async fn run(mut self, out: &mut impl Write) -> Result<Counts, ExportError> {
        let mut counts = Counts::default();
        loop {
            let kvs = self.pages.next().await.map_err(add_compaction_advice)?;
            if kvs.is_empty() {
                return Ok(counts);
            }
            for kv in &kvs {
                let Some(line) = self.line(kv).await? else {
                    counts.expired += 1;
                    continue;
                };
                let mut text = Vec::with_capacity(size(kv) + 64);
                let written = serde_json::to_writer(&mut text, &line);
                written.map_err(|error| ExportError::Output(error.into()))?;
                text.push(b'\n');
                out.write_all(&text).map_err(ExportError::Output)?;
                counts.written += 1;
            }
            if let Some(progress) = &self.progress {
                progress.add(kvs.len() as u64);
            }
        }
    }

    /// The line for a key, or `None` if its lease has expired.
    async fn line<'a>(&mut self, kv: &'a KeyValue) -> Result<Option<Line<'a>>, Failure> {
        let mut line = Line::new(&kv.key, &kv.value);
        if kv.lease != 0 {
            let ttl = self.leases.time_to_live(kv.lease).await?;
            if ttl <= 0 {
                return Ok(None);
            }
            line.lease = Some(lease_to_hex(kv.lease).into());
            line.ttl = Some(ttl);
        }
        Ok(Some(line))
    }
}

/// Adds advice to a compaction error.
fn add_compaction_advice(failure: Failure) -> Failure {
    if failure.text.contains("has been compacted") {
        failure.with_context(
            "the revision was compacted during the export: export smaller prefixes, or pause compaction",
        )
    } else {
        failure
    }
}

struct Leases<'a> {
    client: &'a Client,
    cached_ttls: HashMap<i64, i64>,
}

impl Leases<'_> {
    /// The granted TTL of a lease; zero or less if it has expired.
    async fn time_to_live(&mut self, id: i64) -> Result<i64, Failure> {
        if let Some(ttl) = self.cached_ttls.get(&id) {
            return Ok(*ttl);
        }
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let path = lease_methods::LEASE_TIME_TO_LIVE;
        let response = self
            .client
            .call_with_retry(path, &request, usize::MAX)
            .await?;
        let response: pb::LeaseTimeToLiveResponse = response.read()?;
        let ttl = if response.ttl < 0 {
            0
        } else {
            response.granted_ttl
        };
        if self.cached_ttls.len() >= MAX_CACHED_LEASES {
            self.cached_ttls.clear();
        }
        self.cached_ttls.insert(id, ttl);
        Ok(ttl)
    }
}
