//! The commands for keys and directories.

use super::Failure;
use super::endpoints::{Endpoints, Fields};
use super::options::{Directory, Format, KeyValue, Read, Remove, Watch};
use super::print::Response;
use crate::output::print;
use reeve_v2::client::{ClientError, encode_key};
use std::io::Read as _;
use std::time::Duration;

/// The maximum size of a value read from stdin. No server accepts a larger value.
const MAX_VALUE_BYTES: u64 = 32 << 20;

const RECONNECT_DELAY: Duration = Duration::from_millis(200);

pub(super) struct Keys<'a> {
    pub(super) endpoints: &'a Endpoints,
    pub(super) format: Format,
}

fn field(name: &'static str, value: impl ToString) -> (&'static str, Vec<u8>) {
    (name, value.to_string().into_bytes())
}

pub(super) fn must_exist(must_exist: bool) -> Fields {
    vec![field("prevExist", must_exist)]
}

/// The compare fields of a conditional write. An empty value and an index of 0 are omitted, so they match anything.
pub(super) fn condition(value: String, index: u64) -> Fields {
    let value = (!value.is_empty()).then(|| field("prevValue", value));
    let index = (index != 0).then(|| field("prevIndex", index));
    value.into_iter().chain(index).collect()
}

fn key_path(key: Option<String>) -> Result<String, Failure> {
    let key = key.ok_or_else(|| Failure::Arguments("key required".to_owned()))?;
    Ok(format!("/v2/keys{}", encode_key(&key)))
}

fn read_stdin() -> Result<Vec<u8>, Failure> {
    let mut value = Vec::new();
    let mut input = std::io::stdin().take(MAX_VALUE_BYTES + 1);
    let length = input.read_to_end(&mut value);
    let length = length.map_err(|error| Failure::Arguments(format!("value required: {error}")))?;
    if length as u64 > MAX_VALUE_BYTES {
        let message = format!("value is larger than {} MiB", MAX_VALUE_BYTES >> 20);
        return Err(Failure::Arguments(message));
    }
    Ok(value)
}

impl Keys<'_> {
    async fn send(&self, method: &str, path: &str, fields: Fields) -> Result<Response, Failure> {
        let reply = self.endpoints.send(method, path, &fields).await?;
        Ok(Response::of(&reply)?)
    }

    pub(super) async fn write(
        &self,
        method: &str,
        kv: KeyValue,
        mut fields: Fields,
    ) -> Result<(), Failure> {
        let path = key_path(kv.key)?;
        let value = kv.value.map(String::into_bytes);
        fields.push(("value", value.map_or_else(read_stdin, Ok)?));
        fields.extend((kv.ttl != 0).then(|| field("ttl", kv.ttl)));
        self.send(method, &path, fields).await?.print(self.format);
        Ok(())
    }

    pub(super) async fn write_directory(
        &self,
        directory: Directory,
        mut fields: Fields,
    ) -> Result<(), Failure> {
        fields.push(field("dir", true));
        fields.extend((directory.ttl != 0).then(|| field("ttl", directory.ttl)));
        let response = self.send("PUT", &key_path(directory.key)?, fields).await?;
        if self.format != Format::Simple {
            response.print(self.format);
        }
        Ok(())
    }

    async fn read(&self, read: Read, recursive: bool) -> Result<Response, Failure> {
        let fields = vec![
            field("sorted", read.sort),
            field("quorum", read.quorum),
            field("recursive", recursive),
        ];
        self.send("GET", &key_path(read.key)?, fields).await
    }

    pub(super) async fn get(&self, read: Read) -> Result<(), Failure> {
        let response = self.read(read, false).await?;
        if response.node.dir {
            return Err(Failure::IsDirectory(response.node.key));
        }
        response.print(self.format);
        Ok(())
    }

    pub(super) async fn list(
        &self,
        mut read: Read,
        recursive: bool,
        slash: bool,
    ) -> Result<(), Failure> {
        read.key.get_or_insert_default();
        let response = self.read(read, recursive).await?;
        if self.format == Format::Simple {
            response.print_names(slash);
        } else {
            response.print(self.format);
        }
        Ok(())
    }

    pub(super) async fn remove(&self, remove: Remove) -> Result<(), Failure> {
        let mut fields = condition(remove.with_value, remove.with_index);
        fields.push(field("dir", remove.dir));
        fields.push(field("recursive", remove.recursive));
        self.delete(remove.key, fields).await
    }

    pub(super) async fn remove_directory(&self, key: Option<String>) -> Result<(), Failure> {
        self.delete(key, vec![field("dir", true)]).await
    }

    async fn delete(&self, key: Option<String>, fields: Fields) -> Result<(), Failure> {
        let response = self.send("DELETE", &key_path(key)?, fields).await?;
        if !response.node.dir || self.format != Format::Simple {
            response.print(self.format);
        }
        Ok(())
    }

    pub(super) async fn watch(&self, watch: Watch) -> Result<(), Failure> {
        let path = key_path(watch.key)?;
        let mut after = watch.after_index;
        loop {
            let mut fields = vec![field("wait", true), field("recursive", watch.recursive)];
            fields.extend((after != 0).then(|| field("waitIndex", after.saturating_add(1))));
            let reply = self.endpoints.send_without_timeout("GET", &path, &fields);
            let reply = match reply.await {
                // Retry only if the index to resume from is known. Otherwise events could be missed.
                Err(ClientError::Transport(_)) if after != 0 => {
                    tokio::time::sleep(RECONNECT_DELAY).await;
                    continue;
                }
                result => result?,
            };
            if reply.status.is_success() && reply.body.is_empty() {
                // The server has ended the wait without an event.
                after = if after == 0 { reply.index } else { after };
                continue;
            }
            let response = Response::of(&reply)?;
            after = response.node.modified_index;
            if response.node.dir {
                continue;
            }
            if watch.recursive {
                print(format!("[{}] {}", response.action, response.node.key));
            }
            response.print(self.format);
            if !watch.forever {
                return Ok(());
            }
        }
    }
}
