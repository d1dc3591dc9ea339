//! Tests of the HTTP endpoints, without sockets.

use super::{Check, ClientInfo, Endpoints, FixedSource, HealthRequest, Source};
use crate::protocols::http::{Request, Response};
use std::rc::Rc;

fn request(target: &str) -> Request {
    let text = format!("{target} HTTP/1.1\r\nHost: a\r\n\r\n");
    Request::parse(text.as_bytes()).unwrap().0
}

fn respond(endpoints: &Endpoints, target: &str) -> Response {
    let client_info = ClientInfo::default();
    let response = futures_lite::future::block_on(endpoints.respond(&request(target), client_info));
    response.expect("the request must be handled here, not passed to the gateway")
}

fn endpoints(source: FixedSource) -> (Endpoints, Rc<FixedSource>) {
    let source = Rc::new(source);
    (Endpoints::new(Rc::clone(&source) as Rc<dyn Source>), source)
}

#[test]
fn endpoints_respond_as_in_etcd() {
    let (healthy, _) = endpoints(FixedSource::default());
    let health = respond(&healthy, "GET /health");
    assert_eq!(health.status, 200);
    assert_eq!(health.body, br#"{"health":"true","reason":""}"#);
    let version = respond(&healthy, "GET /version");
    let text = r#"{"etcdserver":"3.7.5","etcdcluster":"3.7.0","storage":"3.7.0"}"#;
    assert_eq!(version.body, text.as_bytes());
    assert_eq!(version.content_type, Some("application/json"));
    let (unhealthy, source) = endpoints(FixedSource {
        reason: "ALARM NOSPACE",
        ..FixedSource::default()
    });
    let unhealthy = respond(&unhealthy, "GET /health?serializable=true&exclude=X");
    assert_eq!(unhealthy.status, 503);
    assert_eq!(
        unhealthy.body,
        b"{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n"
    );
    let expected_request = HealthRequest {
        exclude: vec!["X".to_owned()],
        serializable: true,
    };
    assert_eq!(source.seen.borrow()[0], expected_request);
    assert_eq!(respond(&healthy, "POST /health").status, 405);
    assert_eq!(respond(&healthy, "PUT /version").status, 405);
    let missing = respond(&healthy, "GET /v2/keys");
    assert_eq!(
        (missing.status, &*missing.body),
        (404, &b"404 page not found\n"[..])
    );
}

#[test]
fn the_gateway_rejects_clients_that_rely_on_a_certificate_name() {
    let request = request("POST /v3/kv/range");
    let status = |auth_enabled, certificate_name| {
        let (endpoints, _) = endpoints(FixedSource {
            auth_enabled,
            ..FixedSource::default()
        });
        let client_info = ClientInfo {
            is_encrypted: true,
            certificate_name,
        };
        let response = futures_lite::future::block_on(endpoints.respond(&request, client_info));
        response.map(|response| response.status)
    };
    assert_eq!(status(true, Some("alice")), Some(400));
    for (auth_enabled, name) in [(true, None), (true, Some("")), (false, Some("alice"))] {
        assert_eq!(status(auth_enabled, name), None);
    }
}

#[test]
fn probes_report_the_failing_check() {
    let (healthy, _) = endpoints(FixedSource::default());
    let text = |endpoints: &Endpoints, target: &str| {
        let response = respond(endpoints, target);
        (response.status, String::from_utf8(response.body).unwrap())
    };
    assert_eq!(text(&healthy, "GET /livez"), (200, "ok\n".to_owned()));
    let all = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n";
    assert_eq!(text(&healthy, "GET /readyz?verbose"), (200, all.to_owned()));
    let (unhealthy, _) = endpoints(FixedSource {
        failing: Some(Check::LinearizableRead),
        ..FixedSource::default()
    });
    let (status, report) = text(
        &unhealthy,
        "GET /readyz?exclude=non_learner&exclude=unknown",
    );
    let expected = "[+]data_corruption ok\n[+]serializable_read ok\n[-]linearizable_read failed: the reason\n\n";
    assert_eq!((status, &*report), (503, expected));
    assert_eq!(
        text(&unhealthy, "GET /readyz?exclude=linearizable_read").0,
        200
    );
    assert_eq!(
        text(
            &unhealthy,
            "GET /readyz/linearizable_read?exclude=linearizable_read"
        )
        .0,
        503
    );
    assert_eq!(text(&unhealthy, "GET /readyz/non_learner").0, 200);
    assert_eq!(text(&unhealthy, "GET /livez/non_learner").0, 404);
    assert_eq!(text(&unhealthy, "POST /livez").0, 405);
}
