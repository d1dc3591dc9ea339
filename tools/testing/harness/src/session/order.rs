//! Sorts output whose order may differ between two equivalent servers.
//!
//! Members are listed by ID, and the ID of an added member depends on the time. The output of `member` commands is therefore sorted
//! again, after checking the server's order. etcd lists a lease's keys in arbitrary order.

use serde_json::Value;

/// Sorts members by peer URL (JSON) or by line (text), and a lease's keys by name.
pub(super) fn normalized(words: &[String], output: Vec<u8>) -> Vec<u8> {
    if words.iter().any(|word| word == "timetolive") {
        return with_sorted_keys(output);
    }
    if words.first().is_none_or(|word| word != "member") {
        return output;
    }
    if let Ok(mut response) = serde_json::from_slice::<Value>(&output) {
        if let Some(members) = response.get_mut("members").and_then(Value::as_array_mut) {
            let id = |member: &Value| member["ID"].as_u64();
            assert!(
                members.is_sorted_by_key(id),
                "members are not sorted by ID: {members:?}"
            );
            members.sort_by_key(|member| member["peerURLs"].to_string());
        }
        return format!("{response}\n").into_bytes();
    }
    let text = String::from_utf8_lossy(&output).into_owned();
    let mut lines: Vec<String> = text.lines().map(normalized_line).collect();
    if words.get(1).is_some_and(|word| word == "list") {
        lines.sort_by(|one, other| without_id(one).cmp(without_id(other)));
    }
    let mut text = lines.join("\n");
    if !text.is_empty() {
        text.push('\n');
    }
    text.into_bytes()
}

/// Sorts the keys in the plain output of `lease timetolive --keys`.
fn with_sorted_keys(output: Vec<u8>) -> Vec<u8> {
    let text = String::from_utf8_lossy(&output);
    let parts = text.split_once("attached keys([");
    let Some((before, (keys, after))) = parts.and_then(|(before, rest)| {
        let list = rest.split_once("])")?;
        Some((before, list))
    }) else {
        return output;
    };
    let mut keys: Vec<&str> = keys.split(' ').collect();
    keys.sort_unstable();
    format!("{before}attached keys([{}]){after}", keys.join(" ")).into_bytes()
}

/// Strips the leading ID from a line of a member list, in plain or table format.
fn without_id(line: &str) -> &str {
    match line.strip_prefix('│') {
        Some(row) => row.split_once('│').map_or(row, |(_, rest)| rest),
        None => line.split_once(", ").map_or(line, |(_, rest)| rest),
    }
}

/// Sorts the members in the `ETCD_INITIAL_CLUSTER` line that `member add` prints.
fn normalized_line(line: &str) -> String {
    let pairs = line.strip_prefix("ETCD_INITIAL_CLUSTER=\"");
    let Some(pairs) = pairs.and_then(|rest| rest.strip_suffix('"')) else {
        return line.to_string();
    };
    let mut pairs: Vec<&str> = pairs.split(',').collect();
    pairs.sort_unstable();
    format!("ETCD_INITIAL_CLUSTER=\"{}\"", pairs.join(","))
}
