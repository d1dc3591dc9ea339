//! `txn`: reads a transaction from stdin.

use super::Context;
use super::keys::{delete_request, put_request, range};
use crate::client::UNLIMITED;
use crate::failure::Failure;
use crate::go_text::{quoted, unquoted};
use crate::options::{Delete, Get, Put, read};
use crate::output::print;
use clap::{Parser, Subcommand};
use reeve_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op::Request};
use reeve_platform::duration::GoDuration;
use std::ffi::OsString;
use std::io::BufRead;
use std::os::unix::ffi::OsStringExt as _;

/// One request line of a transaction.
#[derive(Debug, Parser)]
struct Line {
    #[command(subcommand)]
    request: Operation,
}

#[derive(Debug, Subcommand)]
enum Operation {
    Get(Get),
    Put(Put),
    Del(Delete),
}

pub(super) async fn txn(
    context: &Context,
    interactive: bool,
    words: &[String],
) -> Result<(), Failure> {
    super::require_no_arguments(words, "txn command does not accept argument")?;
    let mut globals = context.globals.clone();
    // No timeout, because the input may be typed interactively.
    globals.command_timeout = Some(GoDuration(UNLIMITED));
    let (client, display) = Context { globals }.connect().await?;
    let input = &mut std::io::stdin().lock();
    let prompt = |text: &str| {
        if interactive {
            print(text);
        }
    };
    prompt("compares:");
    let compare = read_section(input, read_compare)?;
    prompt("success requests (get, put, del):");
    let success = read_section(input, read_request)?;
    prompt("failure requests (get, put, del):");
    let failure = read_section(input, read_request)?;
    let request = pb::TxnRequest {
        compare,
        success,
        failure,
    };
    let response = client.call(kv_methods::TXN, &request).await?;
    display.show::<pb::TxnResponse>(&response)
}

/// Parses lines up to an empty one. Each is parsed immediately, so an interactive user sees errors at once.
fn read_section<T>(
    input: &mut impl BufRead,
    read: impl Fn(&str) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    let mut found = Vec::new();
    loop {
        let mut line = String::new();
        let length = input.read_line(&mut line);
        length.map_err(|error| Failure::input(error.to_string()))?;
        if !line.ends_with('\n') {
            return Err(Failure::input("EOF"));
        }
        match line.trim() {
            "" => return Ok(found),
            line => found.push(read(line)?),
        }
    }
}

fn read_request(line: &str) -> Result<pb::RequestOp, Failure> {
    let words = words(line)?;
    if words.len() < 2 {
        return Err(Failure::input(format!(
            "invalid txn compare request: {line}"
        )));
    }
    let parsed = read::<Line>(std::iter::once(OsString::new()).chain(words));
    let parsed = parsed.map_err(|_| Failure::input(format!("invalid txn request: {line}")))?;
    let request = match &parsed.request {
        Operation::Put(put) if put.ttl.is_some() => {
            let text = "`--ttl` cannot be used in a transaction: grant a lease and pass its ID with `--lease`";
            return Err(Failure::input(text));
        }
        Operation::Del(delete) if delete.dry_run => {
            return Err(Failure::input(
                "`--dry-run` cannot be used in a transaction",
            ));
        }
        Operation::Get(get) => Request::RequestRange(range(get)?),
        Operation::Put(put) => Request::RequestPut(put_request(put)?),
        Operation::Del(delete) => Request::RequestDeleteRange(delete_request(delete)?),
    };
    Ok(pb::RequestOp {
        request: Some(request),
    })
}

/// Splits a line at whitespace outside quotes.
pub(super) fn words(line: &str) -> Result<Vec<OsString>, Failure> {
    let (mut words, mut rest) = (Vec::new(), line.trim_start());
    while let Some(first) = rest.chars().next() {
        if first == '"' {
            let found = unquoted(rest);
            let (word, after) = found.ok_or_else(|| Failure::input("invalid syntax"))?;
            words.push(OsString::from_vec(word));
            rest = after;
        } else if let Some((word, after)) = rest
            .strip_prefix('\'')
            .and_then(|inside| inside.split_once('\''))
        {
            words.push(word.into());
            rest = after;
        } else {
            let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
            words.push(rest[..end].into());
            rest = &rest[end..];
        }
        rest = rest.trim_start();
    }
    Ok(words)
}

/// Parses a comparison such as `mod("key") > "0"`.
fn read_compare(line: &str) -> Result<pb::Compare, Failure> {
    let malformed = || Failure::input(format!("malformed comparison: {line}"));
    let (target, rest) = line.split_once('(').ok_or_else(malformed)?;
    let parts = (|| {
        let (key, rest) = unquoted(rest.trim_start())?;
        let rest = rest.strip_prefix(')')?.trim_start();
        let (relation, rest) = rest.split_once(char::is_whitespace)?;
        let (value, _) = unquoted(rest.trim_start())?;
        Some((key, relation, value))
    })();
    let Some((key, relation, value)) = parts else {
        return Err(Failure::input(format!(
            "malformed comparison: {line}; got {target}({}) {} {}",
            quoted(b""),
            "",
            quoted(b"")
        )));
    };
    let result = match relation {
        "=" => CompareResult::Equal,
        "!=" => CompareResult::NotEqual,
        ">" => CompareResult::Greater,
        "<" => CompareResult::Less,
        _ => return Err(Failure::input("Unknown result op")),
    };
    let number = || {
        let text = String::from_utf8_lossy(&value);
        let number = text.parse::<i64>();
        number.map_err(|_| Failure::input(format!("invalid txn compare request: {line}")))
    };
    let (target, value) = match target {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number()?)),
        "c" | "create" => (
            CompareTarget::Create,
            TargetUnion::CreateRevision(number()?),
        ),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number()?)),
        "val" | "value" => (CompareTarget::Value, TargetUnion::Value(value.into())),
        "lease" => {
            let id = read_lease(&String::from_utf8_lossy(&value), line)?;
            (CompareTarget::Lease, TargetUnion::Lease(id))
        }
        _ => {
            let text = format!("malformed comparison: {line} (unknown target {target})");
            return Err(Failure::input(text));
        }
    };
    Ok(pb::Compare {
        result: result as i32,
        target: target as i32,
        key: key.into(),
        range_end: Default::default(),
        target_union: Some(value),
    })
}

/// Parses a lease ID, which `lease list` prints in hexadecimal and JSON in decimal.
fn read_lease(text: &str, line: &str) -> Result<i64, Failure> {
    let (decimal, hexadecimal) = match text.split_once("0x") {
        Some((sign @ ("" | "-"), digits)) => {
            (None, super::lease_id(&format!("{sign}{digits}")).ok())
        }
        _ => (text.parse::<i64>().ok(), super::lease_id(text).ok()),
    };

    match (decimal, hexadecimal) {
        (Some(decimal), Some(hexadecimal)) if decimal != hexadecimal => {
            let sign = if decimal < 0 { "-" } else { "" };
            let [decimal, hexadecimal] = [decimal, hexadecimal].map(i64::unsigned_abs);
            Err(Failure::input(format!(
                "ambiguous lease ID in {line}: write \"{sign}0x{hexadecimal:x}\" if it is hexadecimal, as `lease list` prints it, \
                 or \"{sign}0x{decimal:x}\" if it is decimal"
            )))
        }
        (Some(id), _) | (_, Some(id)) => Ok(id),
        (None, None) => Err(Failure::input(format!(
            "invalid txn compare request: {line}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_words_and_comparisons() {
        let found = words("put 'a b' \"c\\td\" --lease=1  e").unwrap();
        assert_eq!(found, ["put", "a b", "c\td", "--lease=1", "e"]);
        assert_eq!(
            words("\"\\xff\"").unwrap(),
            [OsString::from_vec(vec![0xff])]
        );
        assert!(words("put \"a 1").is_err());
        let compare = read_compare("mod(\"k\") > \"5\"").unwrap();
        assert_eq!(compare.target_union, Some(TargetUnion::ModRevision(5)));
        for line in [
            "mod",
            "mod(k) > 5",
            "size(\"k\") > \"5\"",
            "mod(\"k\") > \"x\"",
        ] {
            assert!(read_compare(line).is_err(), "{line}");
        }
    }

    #[test]
    fn a_lease_id_has_one_meaning_or_is_refused() {
        let read = |id: &str| read_compare(&format!("lease(\"k\") = \"{id}\""));
        for (text, id) in [
            ("0", 0),
            ("0000000000000007", 7),
            ("694d77aa9e38260f", 0x694d_77aa_9e38_260f),
            ("7587852521871320591", 7_587_852_521_871_320_591),
            ("0x10", 16),
            ("-0x10", -16),
            ("-00000000000002a", -42),
        ] {
            assert_eq!(
                read(text).unwrap().target_union,
                Some(TargetUnion::Lease(id))
            );
        }
        for text in ["0000000000000010", "10", "-10"] {
            let error = read(text).unwrap_err().text;
            assert!(
                error.contains("0x10\"") && error.contains("0xa\""),
                "{error}"
            );
        }
        assert!(read("0x").is_err() && read("").is_err());
    }
}
