//! Fuzzes header blocks inside valid frames. The decoder must never panic, must hold no more than its table and the current header
//! list, and must agree with another decoder on every block that it accepts.
//!
//! Blocks come from another encoder and are then corrupted: bits are flipped, pieces are removed, duplicated or moved, and bytes
//! are overwritten with special values.
#![allow(clippy::unwrap_used, reason = "a test")]

mod support;

use httlib_hpack::{Decoder, Encoder};
use peak_alloc::PeakAlloc;
use reeve_http2::{Config, Event, Field, RequestHead, limits};
use reeve_tier::Random;
use std::time::Duration;
use support::*;

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

/// The memory that one connection may use for headers. It covers the HPACK table, the current header list and the cached requests.
const MAX_HEADER_MEMORY_BYTES: usize = 4 * limits::MAX_HEADER_LIST_BYTES;

/// A valid block with both repeated and unique fields.
fn valid_block(encoder: &mut Encoder<'_>, random: &mut Random) -> Vec<u8> {
    let mut block = Vec::new();
    let mut put = |name: &str, value: &[u8], flags: u8| {
        let field = (name.as_bytes().to_vec(), value.to_vec(), flags);
        encoder.encode(field, &mut block).unwrap();
    };
    let flags = |random: &mut Random| {
        let kept = *random.pick(&[0, Encoder::WITH_INDEXING, Encoder::NEVER_INDEXED]);
        kept | *random.pick(&[0, Encoder::HUFFMAN_VALUE, Encoder::HUFFMAN_NAME])
    };
    for (name, value) in CALL {
        put(name, value.as_bytes(), Encoder::BEST_FORMAT);
    }
    for _ in 0..random.index(5) {
        let mut value = vec![0; *random.pick(&[0, 3, 40, 300])];
        random.fill(&mut value);
        let name = *random.pick(&["token", "x-a", "x-b", "grpc-timeout", "content-length"]);
        let flags = flags(random);
        put(name, &value, flags);
    }
    block
}

fn corrupt(random: &mut Random, block: &mut Vec<u8>) {
    let at = random.index(block.len());
    let length = 1 + random.index((block.len() - at).min(20));
    match random.index(7) {
        0 => block[at] ^= 1 << random.index(8),
        1 => block[at] = *random.pick(&[0, 0x20, 0x3f, 0x40, 0x7f, 0x80, 0xbe, 0xff]),
        2 => block[at] = random.next() as u8,
        3 => block.truncate(at.max(1)),
        4 if block.len() > length => drop(block.drain(at..at + length)),
        5 => {
            let piece = block[at..at + length].to_vec();
            let to = random.index(block.len());
            block.splice(to..to, piece);
        }
        _ => block.insert(0, 0x20 | (random.next() as u8 & 0x1f)),
    }
}

/// Decodes a block with the reference decoder. That decoder does not tolerate corrupt input, so it is given only the blocks that
/// the server has accepted.
fn decode_with_reference(decoder: &mut Decoder<'_>, block: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut fields = Vec::new();
    decoder.decode(&mut block.to_vec(), &mut fields).unwrap();
    let plain = fields.into_iter().map(|(name, value, _)| (name, value));
    plain.collect()
}

/// Whether the fields that the head exposes match those of the reference decoder.
fn agrees(head: &RequestHead, timeout: Option<&Field>, fields: &[(Vec<u8>, Vec<u8>)]) -> bool {
    let has = |name: &[u8], value: &[u8]| {
        fields
            .iter()
            .any(|(known, other)| known == name && other == value)
    };
    has(b":path", head.path())
        && has(b":method", head.method_name())
        && has(b":scheme", head.scheme())
        && timeout.is_none_or(|field| has(b"grpc-timeout", field.value()))
        && head
            .metadata()
            .iter()
            .all(|field| has(field.name(), field.value()))
}

/// Sends blocks on one connection until it closes. Returns the number of accepted requests.
fn drive(seed: u64) -> u64 {
    let mut random = Random::new(seed);
    let config = Config {
        max_concurrent_streams: 4,
        ..Config::default()
    };
    ALLOCATOR.reset_peak_usage();
    let before = ALLOCATOR.current_usage();
    let mut client = Client::with(config, &[]);
    let (mut encoder, mut decoder) = (Encoder::default(), Decoder::default());
    let mut accepted = 0;
    for call in 0..1 + random.index(30) {
        let mut block = valid_block(&mut encoder, &mut random);
        for _ in 0..random.index(3) * random.index(2) {
            corrupt(&mut random, &mut block);
        }
        let stream = 2 * call as u32 + 1;
        client.now += Duration::from_secs(1);
        let flags = END_HEADERS | END_STREAM;
        if client.send(&frame(HEADERS, flags, stream, &block)).is_err() {
            break;
        }
        let known = decode_with_reference(&mut decoder, &block);
        for event in std::mem::take(&mut client.events) {
            let Event::Request {
                stream,
                head,
                timeout,
                ..
            } = event
            else {
                panic!("{event:?}")
            };
            assert!(
                agrees(&head, timeout.as_deref(), &known),
                "{head:?}, {known:?}"
            );
            client.connection.respond_unary(stream, &[]).unwrap();
            accepted += 1;
        }
        client.output();
    }
    let held = ALLOCATOR.peak_usage() - before;
    assert!(held <= MAX_HEADER_MEMORY_BYTES, "{held} bytes held");
    accepted
}

#[test]
fn corrupt_header_blocks() {
    let first = reeve_tier::seed(1);
    let (mut runs, mut accepted) = (0, 0);
    for round in reeve_fuzz::rounds(100) {
        let seed = first + round;
        let Ok(requests) = std::panic::catch_unwind(|| drive(seed)) else {
            panic!("REEVE_SEED={seed} fails")
        };
        runs += 1;
        accepted += requests;
    }
    println!("{runs} runs from REEVE_SEED={first}, {accepted} requests accepted");
    assert!(accepted * 2 > runs, "too few blocks were accepted");
}
