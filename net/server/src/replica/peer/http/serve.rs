//! Serving HTTP on the peer port.

use super::{PeerSource, respond};
use crate::protocols::http::{
    BodyStream, Connection, Handler, HandlerFuture, Request, Response, serve,
};
use crate::replica::peer::{HttpHandler, refuse_http};
use crate::runtime::reactor;
use crate::runtime::tls::Credentials;
use crate::runtime::transport::Connections;
use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The maximum lifetime of a connection. Members and tools send one request at a time.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the handler for HTTP connections on the peer port. It closes all connections until `source` is set.
pub(crate) fn handler(
    source: Rc<OnceCell<Rc<dyn PeerSource>>>,
    credentials: Arc<Credentials>,
) -> HttpHandler {
    let connections = Connections::new();
    Rc::new(move |stream, first| {
        let (source, connections) = (Rc::clone(&source), Rc::clone(&connections));
        let credentials = Arc::clone(&credentials);
        Box::pin(async move {
            if let Some(source) = source.get() {
                let connection = Connection::new(&stream, CONNECTION_TIMEOUT);
                let requests = Requests {
                    source: Rc::clone(source),
                    credentials,
                };
                let served = serve(
                    &connections,
                    &connection,
                    first,
                    &requests,
                    CONNECTION_TIMEOUT,
                );
                futures_lite::future::or(served, async {
                    reactor::sleep(CONNECTION_TIMEOUT).await;
                })
                .await;
            }
            stream.close();
        })
    })
}

struct Requests {
    source: Rc<dyn PeerSource>,
    credentials: Arc<Credentials>,
}

impl Handler for Requests {
    fn respond_to_head<'a>(&'a self, request: &'a Request) -> HandlerFuture<'a, Option<Response>> {
        Box::pin(refuse_http(&self.credentials, request))
    }

    fn respond<'a>(
        &'a self,
        request: &'a Request,
        body: BodyStream,
    ) -> HandlerFuture<'a, Response> {
        Box::pin(async move {
            match request.read_body(body).await {
                Some(body) => respond(&*self.source, request, &body).await,
                None => Response::error(413, "request body too large"),
            }
        })
    }

    fn cancels_on_disconnect(&self) -> bool {
        false
    }
}
