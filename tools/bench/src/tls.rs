//! TLS record processing shared by the blocking and non-blocking connections.

use std::io::{self, Write};

/// Processes the records that were read. On failure it sends the alert, so that the server's log names the cause.
pub(crate) fn process_packets(
    session: &mut rustls::ClientConnection,
    socket: &mut impl Write,
) -> io::Result<()> {
    let Err(error) = session.process_new_packets() else {
        return Ok(());
    };
    // The connection is lost whether or not the alert arrives.
    let _ = session.write_tls(socket);
    Err(io::Error::other(error))
}
