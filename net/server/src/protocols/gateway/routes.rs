//! The gateway's HTTP paths, flattened from the `json_routes` of all methods.

use reeve_api::policy::POLICIES;

/// The paths under `/v3/`, with the methods that they call.
pub const ROUTES: &[(&str, &str)] = &{
    let mut routes = [("", ""); route_count()];
    let (mut next, mut policies) = (0, POLICIES);
    while let [policy, later_policies @ ..] = policies {
        let mut own = policy.json_routes;
        while let [route, later_routes @ ..] = own {
            routes[next] = (*route, policy.path);
            (next, own) = (next + 1, later_routes);
        }
        policies = later_policies;
    }
    routes
};

const fn route_count() -> usize {
    let (mut count, mut policies) = (0, POLICIES);
    while let [policy, rest @ ..] = policies {
        count += policy.json_routes.len();
        policies = rest;
    }
    count
}

/// The gRPC method for a full HTTP path.
pub(super) fn method_of(path: &str) -> Option<&'static str> {
    let tail = path.strip_prefix("/v3/")?;
    let mut routes = ROUTES.iter();
    routes
        .find(|(route, _)| *route == tail)
        .map(|(_, method)| *method)
}
