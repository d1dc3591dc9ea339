//! The `client-api-version` header.

use super::context::RequestContext;
use super::status::{Code, Status};
use crate::metrics::count_client;

/// Counts a call by its client's API version. As in etcd, a version that is not UTF-8 is rejected.
pub(super) fn check_client_version(
    context: &RequestContext,
    is_stream: bool,
) -> Result<(), Status> {
    let version = context.metadata().get_bytes("client-api-version");
    let version = version.map_or(Ok("unknown"), std::str::from_utf8);
    let version = version.map_err(|_| {
        let text = "etcdserver: invalid client api version";
        Status::new(Code::InvalidArgument, text)
    })?;
    count_client(version, is_stream);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::MethodCounts;
    use crate::protocols::grpc::{ConnectionInfo, Metadata};
    use crate::runtime::transport::RemoteAddress;
    use std::net::SocketAddr;
    use std::rc::Rc;

    #[test]
    fn the_version_must_be_utf8() {
        let check = |version: &[u8]| {
            let fields = vec![("client-api-version".to_owned(), version.to_vec())];
            let connection = ConnectionInfo {
                remote: RemoteAddress::Ip(SocketAddr::from(([127, 0, 0, 1], 1))),
                reactor: 0,
                certificate_name: None,
                load: Rc::default(),
                read_observer: Default::default(),
            };
            let context = RequestContext {
                path: "/t.T/Greet",
                metadata: Metadata::of_fields(fields),
                deadline: None,
                connection: Rc::new(connection),
                counts: MethodCounts::of("/t.T/Greet"),
                passes: None,
            };
            check_client_version(&context, false).map_err(|status| status.code)
        };
        assert_eq!(check(b"3.7"), Ok(()));
        assert_eq!(check(b"3.\xff"), Err(Code::InvalidArgument));
    }
}
