//! Forwards the bytes of one connection according to the rules for its two directions.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::recorder::Recording;
use super::{Direction, Rule, Rules};

/// The maximum number of chunks in flight per direction. Beyond that, the sender is blocked.
const MAX_CHUNKS_IN_FLIGHT: usize = 64;
const CHUNK_BYTES: usize = 16 << 10;
const SMALL_PACKET_BYTES: usize = 1400;

/// Runs until both directions have closed or one has failed.
pub async fn both_directions(
    near: TcpStream,
    far: TcpStream,
    direction: Direction,
    rules: &watch::Receiver<Rules>,
    recording: Option<Recording>,
) {
    let _ = near.set_nodelay(true);
    let _ = far.set_nodelay(true);
    let (near_read, near_write) = near.into_split();
    let (far_read, far_write) = far.into_split();
    let forward = one_direction(near_read, far_write, direction, rules.clone(), recording);
    let reverse = one_direction(far_read, near_write, direction.back(), rules.clone(), None);
    let _ = tokio::try_join!(forward, reverse);
}

/// Bytes and the time at which to forward them. An empty chunk marks the end of the stream.
type Chunk = (Instant, Vec<u8>);

async fn one_direction(
    from: OwnedReadHalf,
    to: OwnedWriteHalf,
    direction: Direction,
    rules: watch::Receiver<Rules>,
    recording: Option<Recording>,
) -> std::io::Result<()> {
    let (sender, receiver) = mpsc::channel(MAX_CHUNKS_IN_FLIGHT);
    let reading = read(from, sender, direction, rules.clone(), recording);
    let writing = write(to, receiver, direction, rules);
    tokio::try_join!(reading, writing).map(|_| ())
}

async fn read(
    mut from: OwnedReadHalf,
    sender: mpsc::Sender<Chunk>,
    direction: Direction,
    rules: watch::Receiver<Rules>,
    recording: Option<Recording>,
) -> std::io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let length = from.read(&mut buffer).await?;
        if let Some(recording) = &recording {
            recording.push(&buffer[..length]);
        }
        let delay = match rules.borrow().get(direction) {
            Rule::Slow(delay) => delay,
            _ => std::time::Duration::ZERO,
        };
        let chunk = (Instant::now() + delay, buffer[..length].to_vec());
        if sender.send(chunk).await.is_err() || length == 0 {
            return Ok(());
        }
    }
}

async fn write(
    mut to: OwnedWriteHalf,
    mut receiver: mpsc::Receiver<Chunk>,
    direction: Direction,
    mut rules: watch::Receiver<Rules>,
) -> std::io::Result<()> {
    while let Some((when, bytes)) = receiver.recv().await {
        sleep_until(when).await;
        let is_not_held = |rules: &Rules| match rules.get(direction) {
            Rule::SmallPackets => bytes.len() <= SMALL_PACKET_BYTES,
            rule => rule != Rule::Held,
        };
        if rules.wait_for(is_not_held).await.is_err() {
            break;
        }
        if bytes.is_empty() {
            break;
        }
        to.write_all(&bytes).await?;
    }
    to.shutdown().await
}
