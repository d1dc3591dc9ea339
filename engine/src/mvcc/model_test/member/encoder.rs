//! Repeats the model's ranges with the encoder that serves clients.

use super::{Member, Pair, Random, key_value};
use crate::command::RangeRequest;
use crate::mvcc::{PieceLimit, RangeEncoder, RangeSummary, State, Step};
use crate::rows::put_varint;

impl Member {
    /// Checks that the encoder produces the same response, whatever it keeps between its phases and however large its pieces are.
    pub(super) fn encode(
        &mut self,
        request: RangeRequest<'_>,
        summary: RangeSummary,
        pairs: &[Pair],
    ) {
        if !self.random.chance(1, 3) {
            return;
        }
        let mut expected = Vec::new();
        for pair in pairs.iter().map(key_value) {
            expected.push(0x12);
            put_varint(&mut expected, pair.encoded_length());
            pair.encode(&mut expected);
        }
        if request.range_end.is_empty() {
            self.encode_key(request, summary, &expected);
        }

        let mut random = Random::new(self.random.next());
        let sort_value_bytes = *random.pick(&[0, 3000, usize::MAX]);
        let mut encoder = RangeEncoder::new(request, None, sort_value_bytes);
        let (mut length, mut encoded) = (0, Vec::new());
        let found = self.read(|view, budget| {
            if random.chance(1, 6) {
                encoder.stop_keeping();
            }
            let state = State::load(view)?;
            encoder.find(view, &state, budget, &mut |_, bytes| length += bytes)
        });
        assert_eq!((found, length), (Ok(summary), expected.len()));
        if random.chance(1, 6) {
            encoder.forget();
        }
        let done = self.read(|view, budget| {
            let limit = PieceLimit {
                bytes: 1 + random.below(length as u64 + 1) as usize,
                is_strict: random.chance(1, 2),
            };
            let (state, start) = (State::load(view)?, encoded.len());
            let step = encoder.encode(view, &state, budget, limit, &mut Vec::new(), &mut encoded);
            assert!(!limit.is_strict || encoded.len() - start <= limit.bytes);
            step
        });
        assert!(done.is_ok() && encoded == expected, "{request:?}");
    }

    fn encode_key(&mut self, request: RangeRequest<'_>, summary: RangeSummary, expected: &[u8]) {
        let mut encoded = Vec::new();
        let found = self.read(|view, _| {
            let at = (view, &State::load(view)?);
            if let Some(too_few) = expected.len().checked_sub(1) {
                let step = RangeEncoder::encode_key(&request, at, too_few, &mut encoded)?;
                assert_eq!(step, Step::Yield);
            }
            RangeEncoder::encode_key(&request, at, expected.len(), &mut encoded)
        });
        assert!(found == Ok(summary) && encoded == expected, "{request:?}");
    }
}
