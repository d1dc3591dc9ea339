//! The gRPC health checking service.

use reeve_api::health::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
    health_methods::{CHECK, LIST},
};

use reeve_testing::grpc::Client;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

#[test]
fn grpc_health_matches_etcd() {
    let _permit = scheduler::shared();
    let fetch = |launch: Launch| {
        let server = launch.start();
        run(async {
            let mut client = Client::connect(&server.endpoint()).await;
            let mut results = Vec::new();
            for service in ["", "etcdserverpb.KV"] {
                let request = HealthCheckRequest {
                    service: service.to_string(),
                };
                let response = client.call::<HealthCheckResponse>(CHECK, &request).await;
                results.push(format!("{:?}", response.map_err(|status| status.code())));
            }
            // A map entry may or may not encode empty fields, so the bytes can differ.
            let request = prost::Message::encode_to_vec(&HealthListRequest {});
            let response = client.call_raw(LIST, request.into()).await;
            let list: HealthListResponse =
                prost::Message::decode(response.expect("List failed")).expect("List failed");
            results.push(format!("{list:?}"));
            results
        })
    };
    let actual = fetch(Launch::under_test());
    assert!(actual[2].contains("\"\": "), "{actual:?}");
    if let Some(oracle) = Oracle::find("grpc_health_matches_etcd") {
        assert_eq!(actual, fetch(Launch::program(oracle.etcd())));
    }
}
