//! Splits the mean latency of a member's writes into stages, from its metrics before and after a run.

/// The `type` and `op` labels of the requests that go through Raft.
const WRITES: [&str; 5] = ["Put", "Txn", "DeleteRange", "LeaseGrant", "LeaseRevoke"];

/// Mean durations in seconds.
#[derive(Debug, PartialEq)]
pub(super) struct WriteTime {
    pub(super) writes: f64,
    /// From a request's arrival to its response.
    pub(super) total: f64,
    queue: f64,
    fsync: f64,
    apply: f64,
}

impl WriteTime {
    /// `None` if the member served no writes, or is not Reeve.
    pub(super) fn between(before: &str, after: &str) -> Option<Self> {
        let mean = |name: &str| {
            let change = |suffix| {
                let name = format!("{name}_{suffix}");
                sum_of_writes(after, &name) - sum_of_writes(before, &name)
            };
            let count = change("count");
            (count > 0.0).then(|| (change("sum") / count, count))
        };
        let (total, writes) = mean("etcd_server_request_duration_seconds")?;
        let stage = |name| mean(name).map_or(0.0, |(mean, _)| mean);
        Some(Self {
            writes,
            total,
            queue: mean("reeve_write_queue_duration_seconds")?.0,
            fsync: stage("etcd_disk_wal_fsync_duration_seconds"),
            apply: stage("etcd_server_apply_duration_seconds"),
        })
    }

    /// The name, description and mean duration of each stage.
    pub(super) fn stages(&self) -> [(&'static str, &'static str, f64); 4] {
        // The stages can exceed the total, because a quorum of other members may commit a write before this member's fsync ends.
        let rest = (self.total - self.queue - self.fsync - self.apply).max(0.0);
        [
            ("queue", "Waiting for the write scheduler", self.queue),
            ("fsync", "One write and fsync of the WAL", self.fsync),
            (
                "replication and batching",
                "The rest: waiting for a quorum, the previous fsync, other writes of the batch and other threads",
                rest,
            ),
            ("apply", "Changing the B+trees", self.apply),
        ]
    }
}

/// The sum of a metric's samples. If they have labels, only those of successful writes count.
fn sum_of_writes(text: &str, name: &str) -> f64 {
    let samples = text.lines().filter_map(|line| {
        let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
        let is_write = labels.split('"').any(|word| WRITES.contains(&word));
        let is_write = is_write && !labels.contains(r#"success="false""#);
        value
            .parse::<f64>()
            .ok()
            .filter(|_| labels.is_empty() || is_write)
    });
    samples.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_writes_of_the_run_count() {
        let before = "etcd_server_request_duration_seconds_sum{success=\"true\",type=\"Put\"} 100\n\
                      etcd_server_request_duration_seconds_count{success=\"true\",type=\"Put\"} 1\n";
        let after = "etcd_server_request_duration_seconds_sum{success=\"true\",type=\"Put\"} 132\n\
                     etcd_server_request_duration_seconds_count{success=\"true\",type=\"Put\"} 5\n\
                     etcd_server_request_duration_seconds_count{success=\"true\",type=\"ReadonlyTxn\"} 70\n\
                     etcd_server_request_duration_seconds_count{success=\"false\",type=\"Put\"} 90\n\
                     reeve_write_queue_duration_seconds_sum 4\nreeve_write_queue_duration_seconds_count 4\n\
                     etcd_disk_wal_fsync_duration_seconds_sum 4\netcd_disk_wal_fsync_duration_seconds_count 2\n\
                     etcd_server_apply_duration_seconds_sum{op=\"Put\"} 2\netcd_server_apply_duration_seconds_count{op=\"Put\"} 4\n";
        let time = WriteTime::between(before, after).unwrap();
        assert_eq!((time.writes, time.total), (4.0, 8.0));
        assert_eq!(time.stages().map(|(.., mean)| mean), [1.0, 2.0, 4.5, 0.5]);
        assert_eq!(WriteTime::between(after, after), None);
    }
}
