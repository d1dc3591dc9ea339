//! Replaces `endpoints::profiles` in a build without the feature `full`.

use crate::protocols::http::{Request, Response};

pub(crate) fn is_cpu_profile(_: &Request) -> bool {
    false
}

pub(super) async fn respond(_: &Request) -> Option<Response> {
    None
}
