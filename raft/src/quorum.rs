//! Quorum arithmetic.

/// How many of `voters` make a majority.
pub(crate) const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The greatest value that a majority has reached, or 0 without voters. Sorts `reached`, which holds one value per voter.
pub(crate) fn quorum_value(reached: &mut [u64]) -> u64 {
    reached.sort_unstable();
    match reached.len().checked_sub(majority(reached.len())) {
        Some(position) => reached[position],
        None => 0,
    }
}

/// The state of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tally {
    Won,
    Lost,
    Pending,
}

/// Counts votes: one item per voter, `None` if it has not responded.
pub(crate) fn tally(votes: impl Iterator<Item = Option<bool>>) -> Tally {
    let (mut voters, mut granted, mut refused) = (0, 0, 0);
    for vote in votes {
        voters += 1;
        match vote {
            Some(true) => granted += 1,
            Some(false) => refused += 1,
            None => {}
        }
    }
    if granted >= majority(voters) {
        Tally::Won
    } else if voters - refused < majority(voters) {
        Tally::Lost
    } else {
        Tally::Pending
    }
}
