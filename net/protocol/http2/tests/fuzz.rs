//! Fuzzes the connection with arbitrary bytes. It must never panic, must consume all input until it closes, must write only
//! complete frames, and must hold at most four times the input plus 64 KiB of memory.
//!
//! The driver mutates valid exchanges: it flips bytes, truncates, repeats and swaps frames, and puts the header of one frame on the
//! payload of another.
#![allow(clippy::unwrap_used, reason = "a test")]

mod support;

use bytes::Bytes;
use peak_alloc::PeakAlloc;
use reeve_http2::{Config, Connection, ErrorCode, Event, StreamHandle};
use reeve_tier::Random;
use std::sync::Mutex;
use std::time::Duration;
use support::*;

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

const FIXED_BYTES: usize = 64 * 1024;

/// An application whose responses are chosen at random.
struct Application {
    connection: Connection,
    open: Vec<StreamHandle>,
    written: usize,
    /// Bytes of output that are not yet checked: an incomplete frame.
    unchecked: Vec<u8>,
}

impl Application {
    fn act(&mut self, stream: StreamHandle, choice: u8) {
        static PAYLOAD: [u8; 5_000] = [3; 5_000];
        let connection = &mut self.connection;
        let size = usize::from(choice) * 20;
        let mut data = Bytes::from_static(&PAYLOAD[..size.min(PAYLOAD.len())]);
        let sent = match choice % 11 {
            0 | 1 => connection.respond_unary(stream, &[&data]).map(|_| ()),
            2 | 3 => connection.send_message(stream, &[&data]).map(|_| ()),
            4 => connection.send_trailers(stream, u32::from(choice), "text"),
            5 => connection.reset(stream, ErrorCode::CANCEL),
            6 => connection.grant(stream, u32::from(choice)),
            7 => connection.consumed(stream, size),
            8 => {
                connection.pause_window_updates(choice > 100);
                Ok(())
            }
            9 => {
                let headers_result = connection.send_headers_grpc(stream);
                headers_result.and_then(|()| {
                    connection
                        .send_data(stream, &mut data, choice > 128)
                        .map(|_| ())
                })
            }
            _ => Ok(()),
        };
        if sent.is_err() {
            assert!(!connection.is_open(stream));
        }
        // These actions have sent the headers, so end the stream now: a later `respond_unary` on it would panic.
        if matches!(choice % 11, 2 | 3 | 9) && connection.is_open(stream) {
            let _ = connection.send_trailers(stream, 0, "");
        }
    }

    fn handle(&mut self, input: &[u8], events: &mut Vec<Event>, random: &mut Random) {
        for event in events.drain(..) {
            let stream = match event {
                Event::Request { stream, .. } => {
                    self.open.push(stream);
                    stream
                }
                Event::Data { stream, piece, .. } => {
                    assert!(input.get(piece.range()).is_some());
                    stream
                }
                Event::Reset { stream, .. } => {
                    assert!(!self.connection.is_open(stream));
                    continue;
                }
                Event::WindowOpened { stream } => stream,
                Event::Pong { .. } | Event::PeerGoAway { .. } => continue,
            };
            self.act(stream, random.next() as u8);
        }
        self.open.retain(|stream| self.connection.is_open(*stream));
        if let Some(stream) = self.open.get(random.index(self.open.len() * 4)) {
            self.act(*stream, random.next() as u8);
        }
    }

    /// Takes the output and checks that it is a sequence of frames.
    fn write(&mut self, max_bytes: usize) {
        let output = self.connection.output();
        let mut left = output.len().min(max_bytes);
        while left > 0 {
            let slice = output.first_slice();
            let count = slice.len().min(left);
            self.unchecked.extend(&slice[..count]);
            output.written(count);
            self.written += count;
            left -= count;
        }
        let mut at = 0;
        while let Some([a, b, c, kind, ..]) = self.unchecked.get(at..) {
            let length = u32::from_be_bytes([0, *a, *b, *c]) as usize;
            assert!(*kind <= CONTINUATION && *kind != PUSH_PROMISE && length <= 65_536);
            if self.unchecked.len() < at + 9 + length {
                break;
            }
            at += 9 + length;
        }
        self.unchecked.drain(..at);
    }
}

/// The fuzz target: feeds `input` to one connection in pieces. Returns the number of bytes consumed.
fn drive(input: &[u8], seed: u64) -> usize {
    let mut random = Random::new(seed);
    let config = Config {
        max_concurrent_streams: 64,
        held_head_bytes: 16 * 1024,
        handshake_timeout: Duration::from_secs(60),
        ..Config::default()
    };
    ALLOCATOR.reset_peak_usage();
    let before = ALLOCATOR.current_usage();
    let connection = Connection::new(config, Duration::ZERO);
    let mut application = Application {
        connection,
        open: Vec::new(),
        written: 0,
        unchecked: Vec::new(),
    };
    let mut events = Vec::new();
    let mut now = Duration::ZERO;
    let mut at = 0;
    let mut alive = true;
    while at < input.len() && alive {
        let max_bytes = *random.pick(&[3, 100, 20_000]);
        let size = (1 + random.index(max_bytes)).min(input.len() - at);
        let piece = &input[at..at + size];
        at += size;
        now += Duration::from_millis(random.index(50) as u64);
        alive = application
            .connection
            .receive(now, piece, &mut events)
            .is_ok();
        application.handle(piece, &mut events, &mut random);
        application.write(random.index(4) * 10_000);
        application.connection.resume(&mut events);
        application.handle(&[], &mut events, &mut random);
        alive &= application.connection.tick(now).is_ok();
    }
    application.write(usize::MAX);
    assert!(
        application.unchecked.is_empty(),
        "output ends inside a frame"
    );
    // The output that the application produces and copies does not count against the connection.
    let allowed = 4 * input.len() + FIXED_BYTES + 3 * application.written;
    let held = ALLOCATOR.peak_usage() - before;
    assert!(
        held <= allowed,
        "{held} bytes held for {} of input",
        input.len()
    );
    at
}

/// The preface and SETTINGS that complete the handshake.
fn handshake() -> Vec<u8> {
    [
        PREFACE,
        &frame(SETTINGS, 0, 0, &setting(4, 100_000)),
        &frame(SETTINGS, ACK, 0, &[]),
    ]
    .concat()
}

/// Frames that are mostly valid.
fn frames(random: &mut Random) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    let mut next = 1;
    for _ in 0..1 + random.index(60) {
        let stream = match random.index(4) {
            0 => (1 + 2 * random.index(40)) as u32,
            _ => next,
        };
        let max_bytes = *random.pick(&[10, 300, 17_000]);
        let mut payload = vec![0; random.index(max_bytes)];
        random.fill(&mut payload);
        frames.push(match random.index(14) {
            0..5 => {
                next += 2;
                let fields = random_header_block(random);
                let flags = END_HEADERS | (random.next() as u8 & END_STREAM);
                if random.index(6) == 0 {
                    let (head, tail) = fields.split_at(random.index(fields.len()));
                    let begin = frame(HEADERS, flags & END_STREAM, next - 2, head);
                    [begin, frame(CONTINUATION, END_HEADERS, next - 2, tail)].concat()
                } else {
                    frame(HEADERS, flags, next - 2, &fields)
                }
            }
            5 | 6 => frame(DATA, random.next() as u8 & END_STREAM, stream, &payload),
            7 => {
                let padding = payload.len().min(200) / 2;
                let padded = [&[padding as u8][..], &payload].concat();
                frame(
                    DATA,
                    PADDED | (random.next() as u8 & END_STREAM),
                    stream,
                    &padded,
                )
            }
            8 => frame(WINDOW_UPDATE, 0, *random.pick(&[0, stream]), &[0, 0, 9, 9]),
            9 => frame(RST_STREAM, 0, stream, &[0, 0, 0, 8]),
            10 => frame(PING, 0, 0, &[7; 8]),
            11 => {
                let name = 1 + random.index(7) as u16;
                frame(SETTINGS, 0, 0, &setting(name, random.index(70_000) as u32))
            }
            12 => frame(PRIORITY, 0, stream, &[0, 0, 0, 0, 9]),
            _ => frame(random.next() as u8, random.next() as u8, stream, &payload),
        });
    }
    frames
}

fn random_header_block(random: &mut Random) -> Vec<u8> {
    let mut block = match random.index(3) {
        0 => vec![0x83, 0x86, 0x84, 0xbe],
        1 => vec![0x83, 0x86, 0x44, 1, b'/'],
        _ => header_block(&CALL),
    };
    for _ in 0..random.index(6) {
        match random.index(6) {
            0 => block.push(0x80 | random.next() as u8),
            1 => block.extend([0x40, 2, b'x', b'a' + random.index(5) as u8, 1, b'1']),
            2 => block.extend([0x3f, 0xe1, 0x1f]),
            3 => block.extend([0x10, 0x83, 0xf2, 0xb2, 0x4f, 0x82, 0x1c, 0x7f]),
            4 => {
                let mut value = vec![b'v'; random.index(120)];
                random.fill(&mut value);
                block.extend([0x00, 1, b'y', value.len() as u8]);
                block.extend(value);
            }
            _ => block.extend([0x0f, 4, 0]),
        }
    }
    block
}

fn mutate(random: &mut Random, frames: &mut [Vec<u8>]) {
    for _ in 0..random.index(5) {
        let (from, to) = (random.index(frames.len()), random.index(frames.len()));
        match random.index(7) {
            0 => frames.swap(from, to),
            1 => frames[to] = frames[from].clone(),
            2 => {
                let bit = random.next() % 8;
                let at = random.index(frames[to].len());
                frames[to][at] ^= 1 << bit;
            }
            3 => {
                let length = random.index(frames[to].len()).max(1);
                frames[to].truncate(length);
            }
            4 => {
                let header = frames[from].first_chunk::<9>().copied();
                if let (Some(header), Some(target_header)) =
                    (header, frames[to].first_chunk_mut::<9>())
                {
                    *target_header = header;
                }
            }
            5 => {
                let at = random.index(frames[to].len());
                frames[to][at] = random.next() as u8;
            }
            _ => {
                let copies = 1 + random.index(30);
                let repeated = frames[from].repeat(copies);
                if repeated.len() < 100_000 {
                    frames[to] = repeated;
                }
            }
        }
    }
}

/// The tests measure the memory of the whole process, so they must not overlap.
static MEASURING: Mutex<()> = Mutex::new(());

/// Mutates the bytes without regard to frames. The first byte selects the application's behaviour.
#[test]
fn fuzz_connection() {
    let _alone = MEASURING.lock();
    let seed = |number: u8| {
        [
            vec![number],
            handshake(),
            frames(&mut Random::new(number.into())).concat(),
        ]
        .concat()
    };
    let seeds = Vec::from_iter((0..40).map(seed).filter(|seed| seed.len() < 20_000));
    reeve_fuzz::run("connection", &seeds, |input| {
        let (seed, input) = input.split_first().unwrap_or((&0, &[]));
        drive(input, (*seed).into()) as u64 / 256
    });
}

#[test]
fn arbitrary_bytes() {
    let _alone = MEASURING.lock();
    let first = reeve_tier::seed(1);
    let (mut runs, mut fully_consumed, mut total) = (0, 0, 0);
    for round in reeve_fuzz::rounds(100) {
        let seed = first + round;
        let mut random = Random::new(seed);
        let mut frames = frames(&mut random);
        mutate(&mut random, &mut frames);
        let mut input = if random.index(50) == 0 {
            Vec::new()
        } else {
            handshake()
        };
        input.extend(frames.concat());
        let consumed_bytes = std::panic::catch_unwind(|| drive(&input, seed));
        let Ok(consumed_bytes) = consumed_bytes else {
            panic!("REEVE_SEED={seed} fails")
        };
        runs += 1;
        fully_consumed += u64::from(consumed_bytes == input.len());
        total += input.len();
    }
    println!("{runs} runs from REEVE_SEED={first}, {fully_consumed} of them to the end");
    assert!(
        fully_consumed * 10 > runs,
        "too few runs consumed their whole input: {fully_consumed} of {runs}"
    );
    assert!(total as u64 > runs * 1_000);
}
