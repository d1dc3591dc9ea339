//! Masks what may differ between two equivalent servers: IDs, sizes, times and ports. IDs and ports are masked by value, so one
//! that appears in the wrong field still shows up as a difference.

use regex::Regex;

/// The replacements for one server.
pub struct Mask {
    /// Matches the cluster and member IDs in an encoded protobuf header, and the preceding header length, which depends on them.
    header: Option<regex::bytes::Regex>,
    values: Vec<(String, String)>,
    patterns: Vec<(Regex, &'static str)>,
    /// Whether the client's own log lines are removed.
    hides_client_log: bool,
}

impl Mask {
    /// A mask for comparing two clusters that have the same ports and IDs. It masks the responding member, the Raft term and the
    /// client's retry warnings, which are nondeterministic.
    pub fn of_cluster(members: &[u64]) -> Mask {
        let mut mask = Mask::new(0, 0);
        mask.values.clear();
        for member in members {
            for number in [format!("{member}"), format!("{member:x}")] {
                mask.values.push((
                    format!("\"member_id\":\"{number}\""),
                    r#""member_id":<member>"#.into(),
                ));
                mask.values.push((
                    format!("\"member_id\":{number}"),
                    r#""member_id":<member>"#.into(),
                ));
                mask.values.push((
                    format!("\"MemberID\" : {number}"),
                    r#""MemberID" : <member>"#.into(),
                ));
            }
        }
        let pattern = |text: &str| Regex::new(text).expect("invalid regex");
        mask.patterns.extend([
            (
                pattern(r#""(raft_term|raftTerm)":[0-9]+"#),
                r#""$1":<term>"#,
            ),
            (pattern(r#""(RaftTerm)" : [0-9]+"#), r#""$1" : <term>"#),
            (
                pattern(r"(true|false), [0-9]+, <index>"),
                "$1, <term>, <index>",
            ),
            (
                pattern(r"(true|false) │ [0-9]+ │ <index>"),
                "$1 │ <term> │ <index>",
            ),
        ]);
        mask.hides_client_log = true;
        mask
    }

    /// Masks these ports. Add IDs with [`Mask::hide`].
    pub fn new(client_port: u16, peer_port: u16) -> Mask {
        let pattern = |text: &str| Regex::new(text).expect("invalid regex");
        // Match the host too: a colon and a port could also be the start of a number in JSON.
        let address = |port: u16, name: &str| {
            let masked = format!("127.0.0.1:<{name} port>");
            (format!("127.0.0.1:{port}"), masked)
        };
        Mask {
            header: None,
            hides_client_log: false,
            values: vec![address(client_port, "client"), address(peer_port, "peer")],
            patterns: vec![
                // Times.
                (pattern(r"\b[0-9]+\.[0-9]+(µs|ms|s)\b"), "<time>"),
                (pattern(r"\b[0-9]+µs\b"), "<time>"),
                (pattern(r"remaining\([0-9]+s\)"), "remaining(<time>)"),
                (pattern(r#""ttl":[0-9]+"#), r#""ttl":<time>"#),
                (pattern(r#""TTL" : [0-9]+"#), r#""TTL" : <time>"#),
                (pattern(r#""ts":"[^"]*""#), r#""ts":"<time>""#),
                // Sizes.
                (
                    pattern(r#""(dbSize|dbSizeInUse)":[0-9]+"#),
                    r#""$1":<size>"#,
                ),
                (
                    pattern(r#""(DBSize|DBSizeInUse)" : [0-9]+"#),
                    r#""$1" : <size>"#,
                ),
                (pattern(r"\b[0-9.]+ (B|kB|MB)\b"), "<size>"),
                (pattern(r"\b[0-9]+%"), "<size>"),
                // etcd reports 3.5.0 until it updates its storage version, a few seconds after startup.
                (
                    pattern(r#""storageVersion":"3\.[57]\.0""#),
                    r#""storageVersion":<version>"#,
                ),
                // Raft indexes, which also count internal entries.
                (
                    pattern(r#""(raftIndex|raftAppliedIndex)":[0-9]+"#),
                    r#""$1":<index>"#,
                ),
                (
                    pattern(r#""(RaftIndex|RaftAppliedIndex)" : [0-9]+"#),
                    r#""$1" : <index>"#,
                ),
                (
                    pattern(r"(true|false), ([0-9]+), [0-9]+, [0-9]+, "),
                    "$1, $2, <index>, <index>, ",
                ),
                (
                    pattern(r"(true|false) │ ([0-9]+) │ [0-9]+ │ [0-9]+ │"),
                    "$1 │ $2 │ <index> │ <index> │",
                ),
                // The client's local port, and pointers in its logs and stack traces.
                (
                    pattern(r"LocalAddr: '127.0.0.1:[0-9]+'"),
                    "LocalAddr: <port>",
                ),
                (pattern(r"0x[0-9a-f]{6,}"), "<pointer>"),
            ],
        }
    }

    /// Replaces `value` with `<name>`. Panics if the value is shorter than 5 characters, because it could then match by accident.
    pub fn hide(&mut self, value: &str, name: &str) {
        assert!(value.len() >= 5, "{name} is {value}, too short to hide");
        self.values.push((value.to_string(), format!("<{name}>")));
        // Longest first, because one value may contain another.
        self.values
            .sort_by_key(|(value, _)| std::cmp::Reverse(value.len()));
    }

    /// Masks the cluster and member IDs in decimal, hexadecimal and protobuf form.
    pub(super) fn hide_identifiers(&mut self, cluster: u64, member: u64) {
        let mut pattern = String::from("(?-u)[\\x10-\\x30]");
        for (tag, value, name) in [(0x08, cluster, "cluster"), (0x10, member, "member")] {
            self.hide(&value.to_string(), name);
            self.hide(&format!("{value:x}"), name);
            let mut field = vec![tag];
            prost::encoding::encode_varint(value, &mut field);
            pattern.extend(field.iter().map(|byte| format!("\\x{byte:02x}")));
        }
        self.header = Some(regex::bytes::Regex::new(&pattern).expect("invalid regex"));
    }

    /// Returns the masked output. Bytes that are not valid UTF-8 become `\xNN`.
    pub fn apply(&self, output: &[u8]) -> String {
        let output = match &self.header {
            Some(header) => header.replace_all(output, b"<cluster and member>".as_slice()),
            None => output.into(),
        };
        let mut text = escaped(&output);
        if self.hides_client_log {
            let is_not_client_log = |line: &&str| !line.starts_with(r#"{"level":"warn""#);
            let mut lines: Vec<&str> = text
                .split_inclusive('\n')
                .filter(is_not_client_log)
                .collect();
            if text.contains(" is healthy") || text.contains("HEALTH") {
                // etcdctl queries the endpoints concurrently and prints them in the order in which they respond.
                lines.sort_unstable();
            }
            text = lines.concat();
        }
        for (value, name) in &self.values {
            text = text.replace(value, name);
        }
        text = compact_tables(&unpadded(&text));
        for (pattern, name) in &self.patterns {
            text = pattern.replace_all(&text, *name).into_owned();
        }
        text
    }
}

fn escaped(output: &[u8]) -> String {
    let mut text = String::new();
    for chunk in output.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            text.push_str(&format!("\\x{byte:02x}"));
        }
    }
    text
}

/// Removes the padding before masked IDs. etcdctl pads IDs to 16 digits with spaces, which affects one ID in sixteen.
fn unpadded(text: &str) -> String {
    let padded = Regex::new(r" {2,}<([A-Za-z]+)>").expect("invalid regex");
    padded.replace_all(text, " <$1>").into_owned()
}

/// Removes the padding of table cells and shortens the borders, because column widths depend on masked values.
fn compact_tables(text: &str) -> String {
    let rule = Regex::new(r"[-─]{3,}").expect("invalid regex");
    let padding = Regex::new(r" {2,}").expect("invalid regex");
    let mut out = String::new();
    for line in text.split_inclusive('\n') {
        if line.contains('|') || line.contains('│') || line.starts_with('+') || line.contains('─')
        {
            let line = rule.replace_all(line, "---");
            out.push_str(&padding.replace_all(&line, " "));
        } else {
            out.push_str(line);
        }
    }
    out
}
