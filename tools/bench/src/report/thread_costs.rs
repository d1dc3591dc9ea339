//! The CPU time of the server's threads, as text and as HTML.

use super::html::{paragraph, table};
use crate::threads::ThreadCosts;
use crate::units::cost;

impl ThreadCosts {
    /// One line for each member, and the note.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        let members = self.threads.chunk_by(|a, b| a.pid == b.pid);
        let lines = members.map(|threads| {
            let costs = Vec::from_iter(threads.iter().map(|thread| {
                let busy = thread.cores * 100.0;
                format!("{} {} ({busy:.0} %)", thread.name, cost(thread.cpu_us))
            }));
            let pid = threads[0].pid;
            let costs = costs.join(", ");
            format!("CPU per {} by thread of server {pid}: {costs}", self.per)
        });
        lines.chain(self.limit.iter().map(|note| format!("NOTE: {note}")))
    }

    pub(crate) fn html(&self) -> String {
        if self.threads.is_empty() {
            return String::new();
        }
        let rows = Vec::from_iter(self.threads.iter().map(|thread| {
            vec![
                thread.name.clone(),
                thread.pid.to_string(),
                cost(thread.cpu_us),
                format!("{:.0} %", thread.cores * 100.0),
            ]
        }));
        let unit = format!("CPU per {}", self.per);
        let note = self.limit.as_deref().map(|note| paragraph("note", note));
        format!(
            "<h2>Server threads</h2>{}{}",
            note.unwrap_or_default(),
            table(&["thread", "process", &unit, "busy"], &rows)
        )
    }
}
