//! Fuzzes the calls of a connection with random frames and random handler actions.

use super::test_host::*;
use crate::protocols::grpc::{CallId, Status};
use bytes::Bytes;
use reeve_http2::{grpc::prefix, limits::OUTPUT_LIMIT_BYTES};
use reeve_testing::tier::{self, Random};
use std::time::Duration;

/// A frame that is valid, almost valid, or noise.
fn random_frame(random: &mut Random, next_stream: &mut u32) -> Vec<u8> {
    let length = [0, 5, 8, random.below(64), random.below(16_000)][random.below(5) as usize];
    let mut payload: Vec<u8> = (0..length).map(|_| random.next() as u8).collect();
    // Prefer the newest stream, because frames on closed streams soon end the connection.
    let mut stream = next_stream.saturating_sub(2);
    if random.below(20) == 0 {
        stream = 1 + 2 * random.below(u64::from(*next_stream / 2).max(1)) as u32;
    }
    let end_flag = u8::from(random.below(8) == 0) * END_STREAM;
    let first = *next_stream == 1;
    let (kind, flags) = match random.below(if first { 8 } else { 40 }) {
        0..8 => {
            stream = *next_stream;
            *next_stream += 2;
            payload = header_block([UNARY, STREAMING][random.below(2) as usize], &[GRPC]);
            (HEADERS, END_HEADERS | end_flag)
        }
        8..24 => {
            payload = message(&payload);
            payload.truncate(16_000);
            (DATA, end_flag)
        }
        24..26 => (DATA, end_flag),
        26..28 => (RESET, 0),
        28..38 => (WINDOW_UPDATE, 0),
        _ => (random.below(10) as u8, random.next() as u8),
    };
    if matches!(kind, RESET | WINDOW_UPDATE) {
        payload = (1 + random.below(50_000) as u32).to_be_bytes().to_vec();
    }
    let mut bytes = frame(kind, flags, stream, &payload);
    if random.below(40) == 0 {
        let at = random.below(bytes.len() as u64) as usize;
        bytes[at] ^= 1 << random.below(8);
    }
    bytes
}

/// Performs a random handler action on a call.
fn act(host: &mut Host, call: CallId, random: &mut Random) {
    let piece = Bytes::from(vec![0; random.below(70_000) as usize]);
    match random.below(6) {
        0 => host.calls.finish(call, Ok(Some(piece))),
        1 => host.calls.finish(call, Err(Status::canceled())),
        2 => {
            let whole = prefix(piece.len() as u32);
            let _ = host.calls.send(call, Some(whole), piece);
        }
        3 => host.calls.finish(call, Ok(None)),
        4 => {
            let _ = host.poll_message(call);
        }
        _ => {}
    }
}

/// Runs one connection with random frames and handler actions. Returns the number of calls that were started.
fn run_random_frames(seed: u64) -> usize {
    let mut random = Random::new(seed);
    let window = random.below(200_000) as u32;
    let mut host = Host::with_window(window);
    let (mut calls, mut next_stream) = (Vec::new(), 1);
    for _ in 0..random.below(60) {
        let bytes = random_frame(&mut random, &mut next_stream);
        let cut = random.below(bytes.len() as u64 + 1) as usize;
        host.now += Duration::from_millis(random.below(50));
        host.feed(&bytes[..cut]);
        host.feed(&bytes[cut..]);
        for ready in std::mem::take(&mut host.ready) {
            calls.push(ready.call());
            host.serve(ready);
        }
        if !calls.is_empty() {
            let call = calls[random.below(calls.len() as u64) as usize];
            act(&mut host, call, &mut random);
        }
        host.calls.tick(host.now, random.below(20) == 0);
        assert!(host.calls.output().len() <= OUTPUT_LIMIT_BYTES);
        if random.below(3) == 0 {
            host.written();
        }
    }
    host.calls.close();
    assert!(calls.iter().all(|call| !host.calls.is_open(*call)));
    host.calls.assert_empty();
    calls.len()
}

/// The accounting stays correct after any sequence of frames.
#[test]
fn fuzz_calls() {
    let first = tier::seed(1);
    let (mut runs, mut served) = (0, 0);
    for round in reeve_fuzz::rounds(300) {
        let seed = first + round;
        let Ok(calls) = std::panic::catch_unwind(|| run_random_frames(seed)) else {
            panic!("REEVE_SEED={seed} fails")
        };
        runs += 1;
        served += calls as u64;
    }
    println!("{runs} runs from REEVE_SEED={first}, {served} calls");
    assert!(
        served > 2 * runs,
        "the random frames started too few calls: {served} in {runs} runs"
    );
}
