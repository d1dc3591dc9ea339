//! Replaces `protocols::console` and `gateway::console` in a build without the feature `full`. No console can be created.

use crate::config::Config;
use crate::protocols::gateway::Gateway;
use crate::protocols::grpc::RequestContext;
use crate::protocols::http::{BodyStream, Request, Response};
use crate::protocols::survey::Survey;
use std::rc::Rc;

pub(crate) enum Console {}

impl Console {
    pub(crate) fn new(_: &Config, _: Rc<impl Survey + 'static>) -> Option<Self> {
        None
    }

    pub(crate) fn path_and_mode(_: &Config) -> Option<(&'static str, &'static str)> {
        None
    }

    pub(crate) fn owns(_: &str) -> bool {
        false
    }

    pub(crate) fn is_guarded_call(_: &Request) -> bool {
        false
    }

    pub(crate) fn has_sent(_: &RequestContext) -> bool {
        false
    }

    pub(crate) fn respond(&self, _: &Request, _: Option<&str>) -> Option<Response> {
        match *self {}
    }
}

impl Gateway {
    pub(crate) async fn respond_console(
        &self,
        console: &Console,
        _: &Request,
        _: BodyStream,
    ) -> Response {
        match *console {}
    }
}
