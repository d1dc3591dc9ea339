//! The pprof profile format: samples with their stacks, and deduplicated tables of strings, functions and locations.

use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;
use std::collections::HashMap;
use std::io::Write as _;
use std::time::{Duration, SystemTime};

/// A function and a line in it.
#[derive(Clone, Debug, Default)]
pub(super) struct SourceLocation {
    pub(super) function: String,
    pub(super) file: String,
    pub(super) line: u32,
}

/// A builder for a profile.
#[derive(Debug, Default)]
pub(super) struct Profile {
    proto: ProfileProto,
    strings: HashMap<String, i64>,
    functions: HashMap<(i64, i64), u64>,
    locations: HashMap<Vec<Line>, u64>,
}

impl Profile {
    /// Creates a profile whose samples have these value types, each a name and a unit.
    pub(super) fn new(values: &[(&str, &str)]) -> Self {
        let mut profile = Profile::default();
        // The format requires the first string to be empty.
        profile.string("");
        for (name, unit) in values {
            let (name, unit) = (profile.string(name), profile.string(unit));
            profile.proto.values.push(ValueType { name, unit });
        }
        profile
    }

    /// Sets the start time, the duration, and the sampling period in units of the last value type.
    pub(super) fn set_time(&mut self, started_at: SystemTime, took: Duration, period: i64) {
        let started_at = started_at.duration_since(SystemTime::UNIX_EPOCH);
        let nanoseconds = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
        self.proto.started_at = nanoseconds(started_at.unwrap_or_default());
        self.proto.took = nanoseconds(took);
        self.proto.period_type = self.proto.values.last().copied();
        self.proto.period = period;
    }

    /// Adds a sample. The stack starts at the innermost frame, and each frame lists its inlined functions first.
    pub(super) fn add(&mut self, stack: &[Vec<SourceLocation>], values: Vec<i64>, thread: &str) {
        let locations = stack.iter().map(|frame| self.location(frame)).collect();
        let label = Label {
            key: self.string("thread"),
            text: self.string(thread),
        };
        self.proto.samples.push(Sample {
            locations,
            values,
            labels: vec![label],
        });
    }

    /// Encodes the profile with gzip, as the format requires.
    pub(super) fn finish(self) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        // Writing to memory does not fail.
        let _ = encoder.write_all(&self.proto.encode_to_vec());
        encoder.finish().unwrap_or_default()
    }

    fn string(&mut self, text: &str) -> i64 {
        if let Some(known) = self.strings.get(text) {
            return *known;
        }
        let number = self.proto.strings.len() as i64;
        self.proto.strings.push(text.to_owned());
        self.strings.insert(text.to_owned(), number);
        number
    }

    fn function(&mut self, source: &SourceLocation) -> u64 {
        let key = (self.string(&source.function), self.string(&source.file));
        if let Some(known) = self.functions.get(&key) {
            return *known;
        }
        let id = self.proto.functions.len() as u64 + 1;
        self.proto.functions.push(Function {
            id,
            name: key.0,
            system_name: key.0,
            file: key.1,
        });
        self.functions.insert(key, id);
        id
    }

    fn location(&mut self, frame: &[SourceLocation]) -> u64 {
        let line = |source: &SourceLocation| Line {
            function: self.function(source),
            line: i64::from(source.line),
        };
        let lines: Vec<Line> = frame.iter().map(line).collect();
        if let Some(known) = self.locations.get(&lines) {
            return *known;
        }
        let id = self.proto.locations.len() as u64 + 1;
        self.proto.locations.push(Location {
            id,
            lines: lines.clone(),
        });
        self.locations.insert(lines, id);
        id
    }
}

// The subset of pprof's profile.proto that is written here.

#[derive(Clone, PartialEq, Message)]
struct ProfileProto {
    #[prost(message, repeated, tag = "1")]
    values: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    locations: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    functions: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    strings: Vec<String>,
    #[prost(int64, tag = "9")]
    started_at: i64,
    #[prost(int64, tag = "10")]
    took: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    period: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct ValueType {
    #[prost(int64, tag = "1")]
    name: i64,
    #[prost(int64, tag = "2")]
    unit: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    locations: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    values: Vec<i64>,
    #[prost(message, repeated, tag = "3")]
    labels: Vec<Label>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Label {
    #[prost(int64, tag = "1")]
    key: i64,
    #[prost(int64, tag = "2")]
    text: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, repeated, tag = "4")]
    lines: Vec<Line>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function: u64,
    #[prost(int64, tag = "2")]
    line: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "2")]
    name: i64,
    #[prost(int64, tag = "3")]
    system_name: i64,
    #[prost(int64, tag = "4")]
    file: i64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::read::GzDecoder;
    use std::io::Read as _;

    #[test]
    fn repeated_entries_are_deduplicated() {
        let mut profile = Profile::new(&[("samples", "count"), ("cpu", "nanoseconds")]);
        profile.set_time(SystemTime::UNIX_EPOCH, Duration::from_secs(1), 10);
        let source = |function: &str, line| SourceLocation {
            function: function.to_owned(),
            file: "a.rs".to_owned(),
            line,
        };
        let inner = vec![source("inlined", 1), source("outer", 2)];
        profile.add(
            &[inner.clone(), vec![source("main", 3)]],
            vec![1, 10],
            "one",
        );
        profile.add(&[inner], vec![2, 20], "two");
        let mut bytes = Vec::new();
        GzDecoder::new(&*profile.finish())
            .read_to_end(&mut bytes)
            .unwrap();
        let proto = ProfileProto::decode(&*bytes).unwrap();
        assert_eq!(proto.strings[0], "");
        assert_eq!((proto.functions.len(), proto.locations.len()), (3, 2));
        assert_eq!(proto.samples[0].locations, [1, 2]);
        assert_eq!(proto.samples[1].locations, [1]);
        let outer = proto.locations[0].lines[1];
        let name = proto.functions[outer.function as usize - 1].name;
        assert_eq!((&*proto.strings[name as usize], outer.line), ("outer", 2));
        assert_eq!(proto.period_type, Some(proto.values[1]));
    }
}
