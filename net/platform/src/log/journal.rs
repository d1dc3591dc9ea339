//! A sink for systemd's journal, using its native protocol: one datagram per line, or a sealed memfd if the line is too large.

use super::line::Level;
use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use std::io::{IoSlice, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

/// The journal's socket.
pub(super) const SOCKET: &str = "/run/systemd/journal/socket";

/// The `SYSLOG_IDENTIFIER` of all lines.
const IDENTIFIER: &str = "reeve";

pub(super) struct Journal {
    socket: UnixDatagram,
}

impl Journal {
    pub(super) fn connect(path: &Path) -> std::io::Result<Journal> {
        let socket = UnixDatagram::unbound()?;
        socket.connect(path)?;
        Ok(Journal { socket })
    }

    pub(super) fn write(&self, level: Level, line: &str) -> std::io::Result<()> {
        let line = line.trim_end_matches('\n');
        let priority = priority(level);
        let mut entry =
            format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER={IDENTIFIER}\nMESSAGE\n").into_bytes();
        // A length-prefixed value may contain any bytes.
        entry.extend((line.len() as u64).to_le_bytes());
        entry.extend(line.as_bytes());
        entry.push(b'\n');
        match self.socket.send(&entry) {
            Err(error)
                if error.raw_os_error() == Some(rustix::io::Errno::MSGSIZE.raw_os_error()) =>
            {
                self.write_file(&entry)
            }
            sent => sent.map(drop),
        }
    }

    fn write_file(&self, entry: &[u8]) -> std::io::Result<()> {
        let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
        let mut file = std::fs::File::from(memfd_create("reeve-log", flags)?);
        file.write_all(entry)?;
        // The journal accepts only sealed files.
        let seals = SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE | SealFlags::SEAL;
        fcntl_add_seals(&file, seals)?;
        let files = [file.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        ancillary.push(SendAncillaryMessage::ScmRights(&files));
        sendmsg(
            &self.socket,
            &[IoSlice::new(&[])],
            &mut ancillary,
            SendFlags::NOSIGNAL,
        )?;
        Ok(())
    }
}

/// The syslog priority of a level.
fn priority(level: Level) -> u8 {
    match level {
        Level::Debug => 7,
        Level::Info => 6,
        Level::Warn => 4,
        Level::Error => 3,
        Level::Panic | Level::Fatal => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
    use std::io::{IoSliceMut, Read as _, Seek as _};

    fn entry(line: &str) -> Vec<u8> {
        let mut expected = b"PRIORITY=4\nSYSLOG_IDENTIFIER=reeve\nMESSAGE\n".to_vec();
        expected.extend((line.len() as u64).to_le_bytes());
        expected.extend(line.as_bytes());
        expected.push(b'\n');
        expected
    }

    #[test]
    fn lines_reach_a_journal() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        assert!(Journal::connect(&path).is_err());
        let listener = UnixDatagram::bind(&path).unwrap();
        let journal = Journal::connect(&path).unwrap();
        journal.write(Level::Warn, "{\"msg\":\"a\"}\n").unwrap();
        let mut received = vec![0; 1 << 16];
        let length = listener.recv(&mut received).unwrap();
        assert_eq!(received[..length], entry("{\"msg\":\"a\"}"));

        let long = "x".repeat(8 << 20);
        journal.write(Level::Warn, &long).unwrap();
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut ancillary = RecvAncillaryBuffer::new(&mut space);
        let mut slices = [IoSliceMut::new(&mut received)];
        let message = recvmsg(&listener, &mut slices, &mut ancillary, RecvFlags::empty()).unwrap();
        assert_eq!(message.bytes, 0);
        let Some(RecvAncillaryMessage::ScmRights(mut files)) = ancillary.drain().next() else {
            panic!("expected a file descriptor in the message")
        };
        let mut file = std::fs::File::from(files.next().unwrap());
        file.rewind().unwrap();
        let mut content = Vec::new();
        file.read_to_end(&mut content).unwrap();
        assert!(content == entry(&long));
    }
}
