//! One HTTP/1.1 request on the simulated network.

use super::network::Network;
use crate::scheduler::sleep;
use bytes::Bytes;
use http::{Request, Response};
use reeve_net::simulation::SocketId;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::rc::Rc;

/// Closes its socket when it is dropped.
struct Connection(Rc<Network>, SocketId);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.close(self.1);
    }
}

/// Sends a request, which must fit into a socket's buffer, from one machine to a port of another. The caller limits the time.
pub(crate) async fn send(
    network: &Rc<Network>,
    from: usize,
    (to, port): (usize, u16),
    request: &Request<Bytes>,
) -> io::Result<Response<Bytes>> {
    let (mut delay, retry) = network.connect_delays(from, to);
    let socket = loop {
        sleep(std::mem::replace(&mut delay, retry)).await;
        if let Some(outcome) = network.try_connect(from, to, port) {
            break outcome?;
        }
    };
    let _connection = Connection(Rc::clone(network), socket);

    let mut head = format!("{} {} HTTP/1.1\r\n", request.method(), request.uri());
    for (name, value) in request.headers() {
        head += &format!("{name}: {}\r\n", value.to_str().unwrap_or_default());
    }
    head += &format!("content-length: {}\r\n\r\n", request.body().len());
    let pieces = [head.as_bytes(), &request.body()[..]].map(IoSlice::new);
    network.write(socket, &pieces)?;

    let (mut received, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        poll_fn(|context| network.poll_readable(socket, context)).await;
        match network.read(socket, &mut buffer)? {
            0 => return parse(&received).ok_or(ErrorKind::InvalidData.into()),
            count => received.extend_from_slice(&buffer[..count]),
        }
    }
}

fn parse(received: &[u8]) -> Option<Response<Bytes>> {
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut parsed = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(length) = parsed.parse(received).ok()? else {
        return None;
    };

    let mut response = Response::builder().status(parsed.code?);
    for header in parsed.headers.iter() {
        response = response.header(header.name, header.value);
    }
    (response.body(Bytes::copy_from_slice(&received[length..]))).ok()
}
