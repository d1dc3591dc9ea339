//! Replaces keys and values by others that cost a server about the same.

use std::io;

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use reeve_engine::command::{Body, Encoder, Header, Put, ValueEncoding};

/// Segments are replaced in pieces of this size, so that keys with a long common prefix stay close together in the store.
const PIECE_BYTES: usize = 8;
const FEISTEL_ROUNDS: u8 = 6;
/// The size of a compressed filler, excluding its random bytes.
const FILLER_OVERHEAD_BYTES: usize = 28;

pub(super) struct Anonymizer {
    /// Exists only in this process's memory.
    secret: hmac::Key,
    /// The printable bytes except the slash, and the unprintable ones. A byte is replaced by one of its own class.
    classes: [Vec<u8>; 2],
    encoder: Encoder,
}

impl Anonymizer {
    pub(super) fn new() -> io::Result<Self> {
        let secret = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new());
        let bytes = (0..=u8::MAX).filter(|byte| *byte != b'/');
        Ok(Self {
            secret: secret.map_err(|_| io::Error::other("cannot generate a random key"))?,
            classes: bytes.partition::<Vec<u8>, _>(u8::is_ascii_graphic).into(),
            encoder: Encoder::new(),
        })
    }

    /// Keeps the length and the slashes. Distinct keys stay distinct, which truncated hashes of short segments would not.
    pub(super) fn key(&self, key: &[u8]) -> Vec<u8> {
        let mut replaced = key.to_vec();
        // Each piece depends on those before it, so that a known name does not reveal the same name under another prefix.
        let mut context = hmac::sign(&self.secret, &[]);
        let segments = replaced.split_mut(|byte| *byte == b'/');
        for piece in segments.flat_map(|segment| segment.chunks_mut(PIECE_BYTES)) {
            self.permute(context.as_ref(), piece);
            context = hmac::sign(&self.secret, &[context.as_ref(), b"/", piece].concat());
        }
        replaced
    }

    /// A Feistel network, which is a permutation for any round function.
    fn permute(&self, context: &[u8], piece: &mut [u8]) {
        let length = piece.len();
        let (mut source, mut target) = piece.split_at_mut(length / 2);
        for round in 0..FEISTEL_ROUNDS {
            let input = [context, &[round, length as u8], source].concat();
            let shifts = hmac::sign(&self.secret, &input);
            for (byte, shift) in target.iter_mut().zip(shifts.as_ref().as_chunks().0) {
                let class = &self.classes[usize::from(!byte.is_ascii_graphic())];
                let index = class.partition_point(|other| other < byte);
                *byte = class[(index + usize::from(u16::from_le_bytes(*shift))) % class.len()];
            }
            std::mem::swap(&mut source, &mut target);
        }
    }

    /// Random bytes and then zeros. They depend only on the value's size, and on its size after Reeve's compression.
    pub(super) fn value(&mut self, value: &[u8]) -> Vec<u8> {
        let mut filler = vec![0; value.len()];
        let saved = self.saved_bytes(value);
        if saved == 0 {
            fastrand::fill(&mut filler);
            return filler;
        }
        let random = &mut filler[..value.len().saturating_sub(saved + FILLER_OVERHEAD_BYTES)];
        fastrand::fill(random);
        // Reeve does not try to compress a value that has most byte values in it.
        random.iter_mut().for_each(|byte| *byte &= 0x7f);
        filler
    }

    /// Uses the server's own encoder, whose dictionary compresses Kubernetes objects much better than plain Zstandard does.
    fn saved_bytes(&mut self, value: &[u8]) -> usize {
        let put = Body::Put(Put {
            value,
            ..Put::default()
        });
        let mut length = |encoding| {
            let command = self.encoder.encode_as(&Header::default(), &put, encoding);
            command.map_or(0, |bytes| bytes.len())
        };
        length(ValueEncoding::Packed).saturating_sub(length(ValueEncoding::Compressed))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn keys_stay_distinct_and_keep_their_shape() {
        let anonymizer = Anonymizer::new().unwrap();
        let numbers = (0..2_000).map(|number| format!("/a/{number}").into_bytes());
        let mut seen = HashSet::new();
        for key in numbers.chain((0..=u8::MAX).map(|byte| vec![byte])) {
            let replaced = anonymizer.key(&key);
            let is_slash = |byte: &u8| *byte == b'/';
            assert!(key.iter().map(is_slash).eq(replaced.iter().map(is_slash)));
            assert!(seen.insert(replaced));
        }
        let replaced = anonymizer.key(b"/registry/pods");
        assert!(anonymizer.key(b"/registry/pods/a").starts_with(&replaced));
        assert_ne!(Anonymizer::new().unwrap().key(b"/registry/pods"), replaced);
    }

    #[test]
    fn filler_compresses_like_its_value() {
        let mut anonymizer = Anonymizer::new().unwrap();
        let random = Vec::from_iter((0..5_000).map(|_| fastrand::u8(..)));
        for value in [
            &include_bytes!("../control_plane/objects/pod.pb")[..],
            include_bytes!("../control_plane/objects/custom-resource.json"),
            include_bytes!("../control_plane/objects/lease.pb"),
            &random,
            &[],
        ] {
            let filler = anonymizer.value(value);
            assert_eq!(filler.len(), value.len());
            let [real, filled] =
                [value, &filler].map(|bytes| bytes.len() - anonymizer.saved_bytes(bytes));
            assert!(real.abs_diff(filled) <= real / 10, "{real} and {filled}");
        }
    }
}
