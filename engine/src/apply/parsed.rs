//! A command that stays parsed between slices (bounded steps). Parsing it for each slice would take quadratic time.

use crate::command::{Body, Command, Txn};
use bytes::Bytes;

self_cell::self_cell!(
    /// An encoded command and its decoded form.
    pub(super) struct ParsedCommand {
        owner: Bytes,
        #[covariant]
        dependent: Command,
    }

    impl {Debug}
);

impl ParsedCommand {
    /// `command` must have been parsed successfully before.
    pub(super) fn of(command: &Bytes) -> Self {
        Self::new(command.clone(), |command| parse_again(command))
    }

    /// The command must be a transaction.
    pub(super) fn txn(&self) -> &Txn<'_> {
        match &self.borrow_dependent().body {
            Body::Txn(txn) => txn,
            _ => unreachable!("the command must be a transaction"),
        }
    }
}

/// Parses a command that has been parsed successfully before.
pub(super) fn parse_again(command: &[u8]) -> Command<'_> {
    #[cfg(test)]
    tests::PARSES.set(tests::PARSES.get() + 1);
    Command::parse(command)
        .unwrap_or_else(|_| unreachable!("a command that parsed once must parse again"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::{Applier, ApplyTask};
    use crate::btree::{Store, StoreOptions};
    use crate::command::{Encoder, Header, Operation, Put};
    use crate::mvcc::{Budget, Events, ResponseMode, Step};
    use std::cell::Cell;

    thread_local! {
        pub(super) static PARSES: Cell<u32> = const { Cell::new(0) };
    }

    #[test]
    fn a_transaction_is_not_parsed_for_each_slice() {
        let keys: Vec<_> = (0..200_u32).map(u32::to_be_bytes).collect();
        let puts = keys.iter().map(|key| Put {
            key,
            ..Put::default()
        });
        let body = Body::Txn(Txn {
            success: puts.map(Operation::Put).collect(),
            ..Txn::default()
        });
        let command = Encoder::new().encode(&Header::default(), &body).unwrap();

        let mut store = Store::in_memory(StoreOptions::default());
        let mut applier = Applier::open(&store).unwrap();
        let mut task = ApplyTask::new(1, 1, &command, ResponseMode::Wanted).unwrap();
        let mut step = || {
            task.step(
                &mut applier,
                &mut store,
                &mut Budget::new(4),
                &mut Events::new(),
            )
        };
        let mut slices = 1;
        PARSES.set(0);
        while step().unwrap() == Step::Yield {
            slices += 1;
        }

        assert!(slices >= 50, "only {slices} slices");
        assert_eq!((PARSES.get(), applier.state().revision), (1, 2));
    }
}
