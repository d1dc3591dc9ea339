//! Routes HTTP requests on a client port to the operational endpoints, the console, the v2 API or the JSON gateway.

use super::server::Server;
use crate::protocols::endpoints::{ClientInfo, is_cpu_profile};
use crate::protocols::gateway::{Gateway, wants_websocket};
use crate::protocols::grpc::ConnectionInfo;
use crate::protocols::http::{BodyStream, Handler, HandlerFuture, Request, Response};
use std::rc::Rc;

/// The HTTP handler of one connection.
pub(super) struct Requests {
    server: Rc<Server>,
    info: Rc<ConnectionInfo>,
    is_encrypted: bool,
    gateway: Gateway,
}

impl Requests {
    pub(super) fn new(
        server: &Rc<Server>,
        info: &Rc<ConnectionInfo>,
        is_encrypted: bool,
    ) -> Rc<Self> {
        Rc::new(Requests {
            server: Rc::clone(server),
            info: Rc::clone(info),
            is_encrypted,
            gateway: Gateway::new(&server.router, server.limits.max_message_bytes, info),
        })
    }

    /// The response of an operational endpoint; `None` if the request is not for one.
    async fn try_endpoints(&self, request: &Request) -> Option<Response> {
        let client_info = ClientInfo {
            is_encrypted: self.is_encrypted,
            certificate_name: self.info.certificate_name.as_deref(),
        };
        self.server.endpoints.respond(request, client_info).await
    }
}

impl Handler for Requests {
    fn switches_protocol(&self, request: &Request) -> bool {
        request.is_for_gateway() && wants_websocket(request)
    }

    fn respond_to_head<'a>(&'a self, request: &'a Request) -> HandlerFuture<'a, Option<Response>> {
        let user_agent = || request.header("user-agent").map(str::as_bytes);
        self.info.load.record_user_agent(user_agent);
        Box::pin(async move {
            if is_cpu_profile(request) {
                None
            } else {
                self.try_endpoints(request).await
            }
        })
    }

    fn respond<'a>(
        &'a self,
        request: &'a Request,
        body: BodyStream,
    ) -> HandlerFuture<'a, Response> {
        Box::pin(async move {
            if is_cpu_profile(request)
                && let Some(response) = self.try_endpoints(request).await
            {
                return response;
            }
            if let Some(console) = self.server.endpoints.console_for(request) {
                return self.gateway.respond_console(console, request, body).await;
            }
            let response = match &self.server.endpoints.v2 {
                Some(v2) if request.is_for_v2() => {
                    v2.respond(&self.server.router, &self.info, request, body)
                        .await
                }
                _ => self.gateway.respond(request, body).await,
            };
            self.server.endpoints.add_cors_headers(request, response)
        })
    }
}
