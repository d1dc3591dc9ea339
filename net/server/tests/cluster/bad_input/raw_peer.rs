//! A raw connection to a peer port, on which a test can send arbitrary bytes.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use bytes::Bytes;
use reeve_peer::{
    Encoder, FrameKind, FrameReader, HANDSHAKE_BYTES, Hello, Lane, Local, MAGIC, Output, Refusal,
    Welcome,
};
use reeve_raft::{MemberId, Message};

/// Time limit for the member's handshake response.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to a peer port.
pub struct RawPeer {
    stream: TcpStream,
}

/// A handshake that claims to come from member `from` of `cluster` and is addressed to `to`.
pub fn hello(cluster: u64, from: MemberId, to: MemberId) -> Hello {
    let local = Local {
        cluster,
        member: from,
        process: 0xbad,
        format: 1,
        release: env!("CARGO_PKG_VERSION").to_owned(),
    };
    Hello::new(&local, to, Lane::Prompt)
}

impl RawPeer {
    /// Connects without sending anything.
    pub fn connect(port: u16) -> RawPeer {
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("failed to connect");
        stream.set_nodelay(true).expect("setsockopt failed");
        stream
            .set_write_timeout(Some(HANDSHAKE_TIMEOUT))
            .expect("setsockopt failed");
        RawPeer { stream }
    }

    /// Connects, sends the handshake and returns the member's response.
    pub fn handshake(port: u16, hello: &Hello) -> (RawPeer, Result<Welcome, Refusal>) {
        let mut raw_peer = RawPeer::connect(port);
        let mut output = Output::default();
        hello.push(&mut output);
        raw_peer.send(&output.to_vec());
        let response = raw_peer.response(hello);
        (raw_peer, response)
    }

    /// Sends raw bytes. Returns `false` if the write fails.
    pub fn send(&mut self, bytes: &[u8]) -> bool {
        self.stream.write_all(bytes).is_ok()
    }

    /// Sends a Raft message as a member would.
    pub fn send_message(&mut self, message: &Message) -> bool {
        let mut output = Output::default();
        Encoder::default().push_message(message, &mut output);
        self.send(&output.to_vec())
    }

    /// Sends a frame.
    pub fn send_frame(&mut self, kind: FrameKind, content: &[u8]) -> bool {
        let mut output = Output::default();
        output.push_frame(kind, &Bytes::copy_from_slice(content));
        self.send(&output.to_vec())
    }

    fn response(&mut self, hello: &Hello) -> Result<Welcome, Refusal> {
        self.stream
            .set_read_timeout(Some(HANDSHAKE_TIMEOUT))
            .expect("failed to set the read timeout");
        let mut magic = [0; MAGIC.len()];
        self.stream.read_exact(&mut magic).expect("read failed");
        assert_eq!(&magic, MAGIC);
        let mut reader = FrameReader::new(HANDSHAKE_BYTES);
        let mut byte = [0];
        loop {
            self.stream.read_exact(&mut byte).expect("read failed");
            let Some(frame) = reader.next(&mut &byte[..]).expect("invalid frame") else {
                continue;
            };
            return match frame.kind {
                FrameKind::Welcome => {
                    Ok(Welcome::read(&frame.content, hello).expect("invalid Welcome frame"))
                }
                FrameKind::Refusal => {
                    Err(Refusal::read(&frame.content).expect("invalid Refusal frame"))
                }
                kind => panic!("unexpected handshake response {kind:?}"),
            };
        }
    }

    /// Whether the member closes the connection within the timeout. Incoming bytes are discarded.
    pub fn is_closed_within(&mut self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let mut buffer = [0; 4096];
        loop {
            let time_left = deadline.saturating_duration_since(Instant::now());
            if time_left.is_zero() {
                return false;
            }
            self.stream
                .set_read_timeout(Some(time_left))
                .expect("failed to set the read timeout");
            match self.stream.read(&mut buffer) {
                Ok(0) => return true,
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return true,
            }
        }
    }
}
