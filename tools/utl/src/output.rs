//! Output in etcdutl's formats.

use crate::hash::HistoryHash;
use crate::options::Format;
use crate::status::Status;
use reeve_cli::{human_bytes, table};
use reeve_datadir::failure::Failure;
use reeve_node::CLUSTER_VERSION;

/// The etcdutl version that this tool is compatible with.
const ETCDUTL_VERSION: &str = "3.7.5";

pub(crate) fn version() -> String {
    let api = CLUSTER_VERSION
        .rsplit_once('.')
        .map_or(CLUSTER_VERSION, |(api, _)| api);
    let reeve_version = env!("CARGO_PKG_VERSION");
    format!(
        "etcdutl version: {ETCDUTL_VERSION}\nAPI version: {api}\nReeve version: {reeve_version}\n"
    )
}

pub(crate) fn status(status: &Status, format: Format) -> Result<String, Failure> {
    let Status {
        hash,
        revision,
        total_keys: keys,
        total_bytes: bytes,
        version,
        ..
    } = status;
    let header = ["hash", "revision", "total keys", "total size", "version"];
    let row = || {
        let numbers = [format!("{hash:x}"), revision.to_string(), keys.to_string()];
        let [hash, revision, keys] = numbers;
        [hash, revision, keys, human_bytes(*bytes), version.clone()]
    };
    Ok(match format {
        Format::Simple => format!("{}\n", row().join(", ")),
        Format::Table => table(&header, &[row().to_vec()]),
        Format::Fields => format!(
            "\"Hash\" : {hash}\n\"Revision\" : {revision}\n\"Keys\" : {keys}\n\"Size\" : {bytes}\n\"Version\" : {version}\n"
        ),
        Format::Json => {
            let version = serde_json::Value::from(version.as_str());
            format!(
                "{{\"hash\":{hash},\"revision\":{revision},\"totalKey\":{keys},\"totalSize\":{bytes},\"version\":{version}}}\n"
            )
        }
        Format::Protobuf => return Err(Failure::Format("protobuf")),
    })
}

/// The output of etcdctl 3.4 and 3.5, which has no version and draws its table in ASCII.
pub(crate) fn etcdctl_status(status: &Status, format: Format) -> Result<String, Failure> {
    let (hash, revision) = (status.hash, status.revision);
    let (keys, bytes) = (status.total_records, status.total_bytes);
    let row = vec![
        format!("{hash:x}"),
        revision.to_string(),
        keys.to_string(),
        human_bytes(bytes),
    ];
    let to_ascii = |character: char| match character {
        '─' => '-',
        '│' => '|',
        _ if character.is_ascii() => character,
        _ => '+',
    };
    Ok(match format {
        Format::Simple => format!("{}\n", row.join(", ")),
        Format::Table => {
            let header = ["hash", "revision", "total keys", "total size"];
            table(&header, &[row]).chars().map(to_ascii).collect()
        }
        Format::Fields => format!(
            "\"Hash\" : {hash}\n\"Revision\" : {revision}\n\"Keys\" : {keys}\n\"Size\" : {bytes}\n"
        ),
        Format::Json => format!(
            "{{\"hash\":{hash},\"revision\":{revision},\"totalKey\":{keys},\"totalSize\":{bytes}}}\n"
        ),
        Format::Protobuf => return Err(Failure::Format("protobuf")),
    })
}

pub(crate) fn hash(hash: &HistoryHash, format: Format) -> Result<String, Failure> {
    let HistoryHash {
        hash,
        hash_revision: at,
        compact_revision: compacted,
    } = hash;
    let header = ["hash", "hash revision", "compact revision"];
    let row = [hash.to_string(), at.to_string(), compacted.to_string()];
    Ok(match format {
        Format::Simple => format!("{}\n", row.join(", ")),
        Format::Table => table(&header, &[row.to_vec()]),
        Format::Fields => format!(
            "\"Hash\" : {hash}\n\"Hash revision\" : {at}\n\"Compact revision\" : {compacted}\n"
        ),
        Format::Json => {
            format!("{{\"hash\":{hash},\"hashRevision\":{at},\"compactRevision\":{compacted}}}\n")
        }
        Format::Protobuf => return Err(Failure::Format("protobuf")),
    })
}
