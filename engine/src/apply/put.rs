//! A put whose key and value stay in the command's buffer.

use super::{Applied, Context};
use crate::command::Put;
use crate::pages::Outcome;
use crate::rows::{Step, Writer};
use std::ops::Range;

#[derive(Debug)]
pub(super) struct PutWork {
    /// The positions of the key and the value in the command.
    key: Range<usize>,
    value: Range<usize>,
    lease: i64,
    prev_kv: bool,
    ignore_value: bool,
    ignore_lease: bool,
}

impl PutWork {
    /// `put` must have been parsed from `command`.
    pub(super) fn new(command: &[u8], put: &Put<'_>) -> Self {
        Self {
            key: position_in(command, put.key),
            value: position_in(command, put.value),
            lease: put.lease,
            prev_kv: put.prev_kv,
            ignore_value: put.ignore_value,
            ignore_lease: put.ignore_lease,
        }
    }

    #[inline]
    pub(super) fn put<'c>(&self, command: &'c [u8]) -> Put<'c> {
        Put {
            key: &command[self.key.clone()],
            value: &command[self.value.clone()],
            lease: self.lease,
            prev_kv: self.prev_kv,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        }
    }

    /// Validates and applies the put.
    pub(super) fn step<W: Writer>(
        &self,
        command: &[u8],
        context: &mut Context<'_, W>,
    ) -> Outcome<Step<Applied>> {
        let put = self.put(command);
        if let Some(refusal) = context.refusal_of(&put)? {
            return Ok(Step::Refused(refusal));
        }
        let (revision, previous) = context.put(&put)?;
        Ok(Step::Done(Applied::Put { revision, previous }))
    }
}

/// The position of `part`, which is empty or a slice of `command`.
fn position_in(command: &[u8], part: &[u8]) -> Range<usize> {
    if part.is_empty() {
        return 0..0;
    }
    let start = part.as_ptr().addr() - command.as_ptr().addr();
    start..start + part.len()
}
