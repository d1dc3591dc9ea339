//! The verdict of a measurement. The exit code, the text, the JSON and the HTML all show this one value.

use serde::Serialize;

use crate::error::BenchError;

const MISSED: u8 = 5;

/// A sentence for each target rate or threshold that was missed.
pub(crate) type Breaches = Vec<String>;

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Verdict {
    pub(crate) exit_code: u8,
    /// Why the exit code is not 0.
    pub(crate) reasons: Vec<String>,
}

/// Results as they are written to JSON.
#[derive(Serialize)]
pub(crate) struct Judged<'a, T> {
    pub(crate) verdict: &'a Verdict,
    #[serde(flatten)]
    pub(crate) results: T,
}

impl Verdict {
    /// A `problem` decides the exit code, because the code for `breaches` promises complete results.
    pub(crate) fn new(problem: Option<BenchError>, breaches: Breaches) -> Self {
        let exit_code = match &problem {
            Some(problem) => problem.exit_code(),
            None if breaches.is_empty() => 0,
            None => MISSED,
        };
        let problem = problem.iter().map(BenchError::to_string);
        Self {
            exit_code,
            reasons: problem.chain(breaches).collect(),
        }
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.exit_code == 0
    }

    /// The verdict in a line, and then a line for each reason.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        let first = match self.exit_code {
            0 => "Verdict: passed".to_owned(),
            code => format!("Verdict: FAILED, with exit code {code}"),
        };
        let reasons = self.reasons.iter();
        let reasons = reasons.map(|reason| format!("- {}", reeve_client::escape_controls(reason)));
        [first].into_iter().chain(reasons)
    }
}
