//! Parses a `/v2/keys` request. Fields are validated in the same order as in etcd, so that a request with several invalid fields
//! gets the same error.

use crate::clock;
use crate::error::{Code, Error};
use crate::form::Form;
use crate::message::Request;
use crate::path::KeyPath;
use crate::record::Ttl;
use crate::rules::{Expected, Operation, Write};

#[derive(Clone, Debug)]
pub(crate) struct Get {
    pub(crate) path: KeyPath,
    pub(crate) recursive: bool,
    pub(crate) quorum: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Wait {
    pub(crate) path: KeyPath,
    pub(crate) recursive: bool,
    pub(crate) stream: bool,
    /// `waitIndex`: the first index to report events from; 0 to wait for the next change.
    pub(crate) index: u64,
}

#[derive(Clone, Debug)]
pub(crate) enum KeysRequest {
    Get(Get),
    Wait(Wait),
    Write { write: Write, omit_nodes: bool },
}

impl KeysRequest {
    /// Parses a request. `key` is the percent-decoded path after `/v2/keys`.
    pub(crate) fn parse(request: &Request<'_>, key: &[u8], now: i64) -> Result<Self, Error> {
        let form = Form::of(request)?;
        let previous_index = form.number("prevIndex", Code::InvalidIndex)?;
        let index = form.number("waitIndex", Code::InvalidIndex)?;
        let recursive = form.flag("recursive")?;
        // `sorted` is validated but ignored, because listings are always sorted.
        form.flag("sorted")?;
        let wait = form.flag("wait")?;
        let directory = form.flag("dir")?;
        let quorum = form.flag("quorum")?;
        let stream = form.flag("stream")?;
        if wait && request.method != "GET" {
            return Err(Code::InvalidField.error("\"wait\" can only be used with GET requests"));
        }
        if form.get("prevValue").is_some_and(|value| value.is_empty()) {
            return Err(Code::PrevValueRequired.error("\"prevValue\" cannot be empty"));
        }
        let omit_nodes = form.flag("noValueOnSuccess")?;
        let ttl = parse_ttl(&form, now)?;
        let must_exist = form.boolean("prevExist")?;
        let refresh = form.flag("refresh")?;
        let value = form.get("value").cloned().unwrap_or_default();
        if refresh && !value.is_empty() {
            return Err(Code::RefreshWithValue.error("A value was provided on a refresh"));
        }
        if refresh && ttl.is_none() {
            return Err(Code::RefreshWithoutTtl.error("No TTL value set"));
        }
        let not_utf8 = |_| Code::InvalidField.error("key is not valid UTF-8");
        let path = KeyPath::parse(std::str::from_utf8(key).map_err(not_utf8)?)?;
        let expected = Expected {
            value: form.get("prevValue").cloned().unwrap_or_default(),
            index: previous_index,
        };
        let Some(operation) = Operation::choose(request.method, must_exist, expected, recursive)
        else {
            // etcd ignores `wait` in a quorum read.
            return Ok(if wait && !quorum {
                KeysRequest::Wait(Wait {
                    path,
                    recursive,
                    stream,
                    index,
                })
            } else {
                KeysRequest::Get(Get {
                    path,
                    recursive,
                    quorum,
                })
            });
        };
        let write = Write {
            path,
            operation,
            value,
            directory,
            ttl,
            refresh,
        };
        Ok(KeysRequest::Write { write, omit_nodes })
    }
}

fn parse_ttl(form: &Form, now: i64) -> Result<Option<Ttl>, Error> {
    if form.get("ttl").is_none_or(|value| value.is_empty()) {
        return Ok(None);
    }
    let too_large = |_| Code::InvalidTtl.error(format!("\"ttl\" must be at most {}", u32::MAX));
    let seconds = u32::try_from(form.number("ttl", Code::InvalidTtl)?).map_err(too_large)?;
    Ok(Some(Ttl {
        expiration: clock::after(now, seconds),
        seconds,
    }))
}
