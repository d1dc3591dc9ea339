//! The request schedule for open-loop load generation. An arrival is the time at which a request is due.

use std::collections::VecDeque;

use super::clock::{Nanos, SECOND};

/// Evenly spaced arrival times. They are fixed in advance, so a slow server cannot delay them. Latency is measured from these
/// times, which avoids coordinated omission.
#[derive(Debug, Clone)]
pub(crate) struct Arrivals {
    /// Time between two arrivals of this worker.
    gap: f64,
    /// The offset of this worker's first arrival, as a fraction of `gap`.
    offset: f64,
    started_at: Nanos,
    taken: u64,
}

impl Arrivals {
    /// The arrivals for worker `index` of `workers`, which together send `rate` requests per second.
    #[must_use]
    pub(crate) fn new(rate: f64, index: usize, workers: usize) -> Self {
        let share = 1.0 / workers.max(1) as f64;
        let gap = SECOND as f64 / (rate * share);
        Self {
            gap,
            offset: index as f64 * share,
            started_at: 0,
            taken: 0,
        }
    }

    /// Arrivals begin at `at`.
    pub(crate) fn start(&mut self, at: Nanos) {
        self.started_at = at;
        self.taken = 0;
    }

    /// When the next request is due.
    #[must_use]
    pub(crate) fn peek(&self) -> Nanos {
        self.started_at + ((self.taken as f64 + self.offset) * self.gap) as Nanos
    }

    /// Takes the next arrival if it is due before `limit`.
    pub(crate) fn next_before(&mut self, limit: Nanos) -> Option<Nanos> {
        let due = self.peek();
        (due < limit).then(|| {
            self.taken += 1;
            due
        })
    }
}

/// The clients that wait for an arrival. The connections take turns, so that even a light load reaches every endpoint.
pub(crate) struct IdleClients {
    by_connection: Vec<Vec<u32>>,
    /// The connections that have an idle client.
    turns: VecDeque<usize>,
}

impl IdleClients {
    /// Client `c` uses connection `c % connections`.
    pub(crate) fn new(clients: usize, connections: usize) -> Self {
        let clients_of = |first| {
            (first as u32..clients as u32)
                .step_by(connections)
                .rev()
                .collect()
        };
        Self {
            by_connection: (0..connections).map(clients_of).collect(),
            turns: (0..connections.min(clients)).collect(),
        }
    }

    pub(crate) fn push(&mut self, client: u32) {
        let connection = client as usize % self.by_connection.len();
        if self.by_connection[connection].is_empty() {
            self.turns.push_back(connection);
        }
        self.by_connection[connection].push(client);
    }

    pub(crate) fn pop(&mut self) -> Option<u32> {
        let connection = self.turns.pop_front()?;
        if self.by_connection[connection].len() > 1 {
            self.turns.push_back(connection);
        }
        self.by_connection[connection].pop()
    }
}

/// Parses `2000`, `1000,2000,4000` or `1000..5000/1000`.
///
/// # Errors
/// A message that describes the expected format.
pub(crate) fn parse_rates(text: &str) -> Result<Vec<f64>, String> {
    let number = |text: &str| -> Result<f64, String> {
        let rate: f64 = text.trim().parse().map_err(|_| {
            format!("invalid rate {text:?}: expected a number of requests per second")
        })?;
        let is_valid = (0.0..=1e8).contains(&rate);
        if is_valid {
            Ok(rate)
        } else {
            Err(format!(
                "rate {text} is out of range: it must be between 0 and 100000000"
            ))
        }
    };
    if let Some((from, rest)) = text.split_once("..") {
        let (to, by) = rest
            .split_once('/')
            .ok_or("a stepped rate must have the form FROM..TO/BY")?;
        let (from, to, by) = (number(from)?, number(to)?, number(by)?);
        if by <= 0.0 || from <= 0.0 || to < from || (to - from) / by > 10_000.0 {
            return Err("a stepped rate FROM..TO/BY needs 0 < FROM <= TO and BY > 0".into());
        }
        let steps = ((to - from) / by).floor() as u32;
        return Ok((0..=steps)
            .map(|step| from + f64::from(step) * by)
            .collect());
    }
    let rates = text.split(',').map(number).collect::<Result<Vec<_>, _>>()?;
    if rates.len() > 1 && rates.iter().any(|rate| *rate <= 0.0) {
        return Err("every rate in a list must be greater than 0".into());
    }
    Ok(rates)
}
