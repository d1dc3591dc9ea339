//! `endpoint hashkv`: prints the hash of each endpoint's keys.

use super::responses::{call_each, json};
use crate::context::Context;
use crate::failure::Failure;
use crate::go_text::quoted;
use crate::options::Format;
use crate::output::{header, table};
use reeve_api::etcdserverpb::{self as pb, maintenance_methods};

pub(super) async fn run(context: &Context, cluster: bool, revision: i64) -> Result<(), Failure> {
    let display = context.display()?;
    let path = maintenance_methods::HASH_KV;
    let request = pb::HashKvRequest { revision };
    let (responses, failed) = call_each(context, cluster, path, &request, "hash").await?;

    let mut hashes = Vec::new();
    for (endpoint, response) in &responses {
        hashes.push((endpoint, response.read::<pb::HashKvResponse>()?));
    }
    let row = |(endpoint, hash): &(&String, pb::HashKvResponse)| {
        let numbers = [hash.hash.to_string(), hash.hash_revision.to_string()];
        [&[endpoint.to_string()][..], &numbers].concat()
    };

    display.render(|text| {
        match display.format {
            Format::Simple => hashes
                .iter()
                .for_each(|hash| text.line(row(hash).join(", "))),
            Format::Table => {
                let rows: Vec<_> = hashes.iter().map(row).collect();
                let header = ["endpoint", "hash", "hash_revision"];
                text.0.extend_from_slice(table(&header, &rows).as_bytes());
            }
            Format::Json => text.line(json(&responses, "HashKV")?),
            Format::Fields => {
                for (endpoint, hash) in &hashes {
                    header(&display, &hash.header, text);
                    text.line(format!("\"Endpoint\" : {}", quoted(endpoint.as_bytes())));
                    text.line(format!("\"Hash\" : {}", hash.hash));
                    text.line(format!("\"HashRevision\" : {}", hash.hash_revision));
                    text.line("");
                }
            }
            Format::Protobuf => return Err(display.unsupported()),
        }
        Ok(())
    })?;
    failed.map_or(Ok(()), Err)
}
