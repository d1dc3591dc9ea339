//! The health service that gRPC clients and orchestrators ask.

use reeve_api::health::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
    health_methods::{CHECK, LIST},
};

use reeve_testing::grpc::Client;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

#[test]
fn health_is_told_as_by_etcd() {
    let _permit = scheduler::shared();
    let ask = |launch: Launch| {
        let server = launch.start();
        run(async {
            let mut client = Client::connect(&server.endpoint()).await;
            let mut told = Vec::new();
            for service in ["", "etcdserverpb.KV"] {
                let request = HealthCheckRequest {
                    service: service.to_string(),
                };
                let answer = client.call::<HealthCheckResponse>(CHECK, &request).await;
                told.push(format!("{:?}", answer.map_err(|status| status.code())));
            }
            // An encoded map may leave out what is empty or not, so the bytes may differ.
            let request = prost::Message::encode_to_vec(&HealthListRequest {});
            let answer = client.call_raw(LIST, request.into()).await;
            let list: HealthListResponse =
                prost::Message::decode(answer.expect("a list")).expect("a list");
            told.push(format!("{list:?}"));
            told
        })
    };
    let own = ask(Launch::under_test());
    assert!(own[2].contains("\"\": "), "{own:?}");
    if let Some(oracle) = Oracle::find("health") {
        assert_eq!(own, ask(Launch::program(oracle.etcd())));
    }
}
