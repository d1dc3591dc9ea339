//! The Prometheus text exposition format.

use std::fmt::{Display, Write as _};

/// A metric type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A value that only increases.
    Counter,
    /// A value that can also decrease.
    Gauge,
    /// Counts of observations in buckets.
    Histogram,
}

/// The metrics of one scrape.
#[derive(Debug, Default)]
pub struct Exposition {
    text: String,
}

/// Formats a value as Go does, wherever the difference matters to Prometheus.
struct Value(f64);

impl Display for Value {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            value if value == f64::INFINITY => to.write_str("+Inf"),
            value if value.abs() >= 1e21 => write!(to, "{value:e}"),
            value => write!(to, "{value}"),
        }
    }
}

/// Formats a bucket bound exactly as Go does, because queries match the `le` label as text.
fn bound(value: f64) -> String {
    if !(1e6..f64::INFINITY).contains(&value) {
        return Value(value).to_string();
    }
    let text = format!("{value:e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    format!("{digits}e+{exponent:0>2}")
}

impl Exposition {
    /// Continues an existing exposition text.
    pub fn appending_to(text: String) -> Self {
        Exposition { text }
    }

    /// Starts a metric family. Its samples follow.
    pub fn family(&mut self, kind: Kind, name: &str, help: &str) {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        // Writing to a string does not fail.
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    /// Writes a sample of the current family.
    pub fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: f64) {
        self.text.push_str(name);
        for (index, (label, text)) in labels.iter().enumerate() {
            self.text.push(if index == 0 { '{' } else { ',' });
            self.text.push_str(label);
            self.text.push_str("=\"");
            for character in text.chars() {
                match character {
                    '"' => self.text.push_str("\\\""),
                    '\\' => self.text.push_str("\\\\"),
                    '\n' => self.text.push_str("\\n"),
                    other => self.text.push(other),
                }
            }
            self.text.push('"');
        }
        if !labels.is_empty() {
            self.text.push('}');
        }
        let _ = writeln!(self.text, " {}", Value(value));
    }

    /// Writes a family with a single sample.
    pub fn single(&mut self, kind: Kind, name: &str, help: &str, value: f64) {
        self.family(kind, name, help);
        self.sample(name, &[], value);
    }

    /// Writes the samples of a histogram. `counts` has one entry per bound, plus one for `+Inf`.
    pub fn histogram(
        &mut self,
        name: &str,
        labels: &[(&str, &str)],
        bounds: &[f64],
        counts: &[u64],
        sum: f64,
    ) {
        let (bucket, mut below) = (format!("{name}_bucket"), 0);
        let all = bounds.iter().copied().chain([f64::INFINITY]);
        for (value, count) in all.zip(counts) {
            below += count;
            let bound = bound(value);
            let mut labels = labels.to_vec();
            labels.push(("le", &bound));
            self.sample(&bucket, &labels, below as f64);
        }
        self.sample(&format!("{name}_sum"), labels, sum);
        self.sample(&format!("{name}_count"), labels, below as f64);
    }

    /// Returns the text.
    pub fn finish(self) -> String {
        self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_formatted_as_in_go() {
        let all = [
            0.001,
            0.0032,
            1.0,
            524_288.0,
            1_048_576.0,
            8e6,
            f64::INFINITY,
        ];
        let written = all.map(bound);
        let expected = [
            "0.001",
            "0.0032",
            "1",
            "524288",
            "1.048576e+06",
            "8e+06",
            "+Inf",
        ];
        assert_eq!(written, expected);
    }
}
