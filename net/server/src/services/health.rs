//! The `grpc.health.v1` service, and the member state behind the HTTP health endpoints.

use super::cluster::ClusterOptions;
use super::failover::until_shutdown;
use super::require_leader::check_leader;
use super::{alarm, readings};
use crate::config::{CLUSTER_VERSION, ETCD_VERSION};
use crate::protocols::endpoints::{
    Check, Endpoints, Health, HealthRequest, Source, SourceFuture, Versions,
};
use crate::protocols::grpc::{
    Code, RequestContext, RequestStream, ResponseSink, Router, Status, decode,
};
use crate::replica::failure::Failure;
use crate::replica::sequencer::SequencerHandle;
use prost::Message;
use reeve_api::health::health_check_response::ServingStatus;
use reeve_api::health::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse, health_methods,
};
use reeve_engine::mvcc::State;
use std::collections::HashMap;
use std::rc::Rc;

/// Why a member with a root password is not ready.
const AUTHENTICATION_AWAITED: &str = "authentication is not enabled yet";

/// Registers the service. The only known service name is the empty one.
pub(crate) fn register(router: &mut Router, handle: &Rc<SequencerHandle>) {
    let check_handle = Rc::clone(handle);
    router.unary_message(
        health_methods::CHECK,
        move |context: RequestContext, request: HealthCheckRequest| {
            let leader_check = check_leader(&check_handle, &context);
            let response = leader_check.and_then(|()| check(&check_handle, &request));
            async move { response }
        },
    );
    let list_handle = Rc::clone(handle);
    router.unary_message(
        health_methods::LIST,
        move |context: RequestContext, _: HealthListRequest| {
            let leader_check = check_leader(&list_handle, &context);
            let statuses = HashMap::from([(String::new(), serving(&list_handle))]);
            async move {
                leader_check?;
                Ok(HealthListResponse { statuses })
            }
        },
    );
    let watch_handle = Rc::clone(handle);
    router.endless(health_methods::WATCH, move |_, requests, sink| {
        let handle = Rc::clone(&watch_handle);
        async move { until_shutdown(&handle, watch(&handle, requests, sink)).await }
    });
}

/// A leader always counts as serving. Otherwise a stall of all members would leave clients without an endpoint for their renewals.
fn serving(handle: &SequencerHandle) -> HealthCheckResponse {
    let status = if handle.published.stall.is_left_behind() {
        ServingStatus::NotServing
    } else {
        ServingStatus::Serving
    };
    HealthCheckResponse {
        status: status as i32,
    }
}

fn check(
    handle: &SequencerHandle,
    request: &HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    if request.service.is_empty() {
        Ok(serving(handle))
    } else {
        Err(Status::new(Code::NotFound, "unknown service"))
    }
}

async fn watch(
    handle: &SequencerHandle,
    requests: RequestStream,
    sink: ResponseSink,
) -> Result<(), Status> {
    let request: HealthCheckRequest = decode(requests.single().await?)?;
    loop {
        let response = check(handle, &request).unwrap_or(HealthCheckResponse {
            status: ServingStatus::ServiceUnknown as i32,
        });
        if sink.send(response.encode_to_vec().into()).await.is_err() {
            return Ok(());
        }
        match response.status() {
            ServingStatus::Serving => handle.until_left_behind(true).await,
            ServingStatus::NotServing => handle.until_left_behind(false).await,
            _ => std::future::pending().await,
        }
    }
}

/// The HTTP endpoints.
pub(crate) fn endpoints(handle: &Rc<SequencerHandle>, options: ClusterOptions) -> Endpoints {
    Endpoints::new(Rc::new(Member(Rc::clone(handle), options)))
}

/// Provides this member's state to the HTTP endpoints.
struct Member(Rc<SequencerHandle>, ClusterOptions);

impl Source for Member {
    fn health(&self, request: HealthRequest) -> SourceFuture<Health> {
        Box::pin(health(Rc::clone(&self.0), request))
    }

    fn versions(&self) -> Versions {
        versions(self.0.published.is_version_settled())
    }

    fn has_authorization(&self) -> bool {
        self.0.published.auth().enabled
    }

    fn check(&self, check: Check) -> SourceFuture<Result<(), String>> {
        let handle = Rc::clone(&self.0);
        Box::pin(async move {
            match check {
                Check::SerializableRead => read(&handle, true).await.map_err(error_text),
                Check::LinearizableRead if handle.access.authentication.is_awaited() => {
                    Err(AUTHENTICATION_AWAITED.to_owned())
                }
                Check::LinearizableRead => match handle.published.foreign.check_majority() {
                    Ok(()) => match handle.published.stall.reason() {
                        Some(reason) => Err(reason),
                        None => read(&handle, false).await.map_err(error_text),
                    },
                    Err(outvoted) => Err(outvoted.to_string()),
                },
                Check::DataCorruption => match alarm::table(&handle).await {
                    Ok(alarms) if alarms.is_corrupt() => Err("alarm activated: CORRUPT".to_owned()),
                    Ok(_) => Ok(()),
                    Err(failure) => Err(error_text(failure)),
                },
                Check::NonLearner if handle.published.is_learner() => {
                    Err("not supported for learner".to_owned())
                }
                Check::NonLearner => Ok(()),
            }
        })
    }

    fn readings(&self) -> SourceFuture<String> {
        let (handle, options) = (Rc::clone(&self.0), self.1.clone());
        Box::pin(async move { readings::collect(&handle, &options).await })
    }

    fn raft_status(&self) -> String {
        let (handle, published) = (&self.0, &self.0.published);
        let (own, leader) = (handle.identity.member, published.leader());
        let state = match leader {
            _ if leader == own => "StateLeader",
            _ => "StateFollower",
        };
        format!(
            r#"{{"id":"{own:x}","term":{},"commit":{},"applied":{},"lead":"{leader:x}","raftState":"{state}"}}"#,
            published.term(),
            published.committed(),
            published.applied()
        )
    }
}

/// The response of `/version`, on both the client and the peer port.
pub(crate) fn versions(is_settled: bool) -> Versions {
    let settled = |unsettled: &str| {
        if is_settled {
            CLUSTER_VERSION.to_owned()
        } else {
            unsettled.to_owned()
        }
    };
    Versions {
        server: ETCD_VERSION.to_owned(),
        cluster: settled("not_decided"),
        storage: settled("unknown"),
    }
}

async fn health(handle: Rc<SequencerHandle>, request: HealthRequest) -> Health {
    let unhealthy = |reason: String| Health {
        healthy: false,
        reason,
    };
    let is_included = |alarm: &str| !request.exclude.iter().any(|excluded| excluded == alarm);
    let alarms = match alarm::table(&handle).await {
        Ok(alarms) => alarms,
        Err(failure) => return unhealthy(format!("RANGE ERROR:{}", error_text(failure))),
    };
    let is_full = handle.published.is_space_alarm_raised() || alarms.is_out_of_space();
    if is_full && is_included("NOSPACE") {
        return unhealthy("ALARM NOSPACE".to_owned());
    }
    // `is_corrupt` ignores CORRUPT alarms that identify the diverged member, because only that member stops serving.
    if alarms.is_corrupt() && is_included("CORRUPT") {
        return unhealthy("ALARM CORRUPT".to_owned());
    }
    if handle.published.leader() == 0 && !request.serializable {
        return unhealthy(match handle.published.foreign.check_majority() {
            Ok(()) => "RAFT NO LEADER".to_owned(),
            Err(outvoted) => format!("RAFT NO LEADER: {outvoted}"),
        });
    }
    if handle.access.authentication.is_awaited() && !request.serializable {
        return unhealthy(AUTHENTICATION_AWAITED.to_owned());
    }
    if let Some(reason) = handle.published.stall.reason()
        && !request.serializable
    {
        return unhealthy(reason);
    }
    match read(&handle, request.serializable).await {
        Ok(()) => Health {
            healthy: true,
            reason: String::new(),
        },
        Err(failure) => unhealthy(format!("RANGE ERROR:{}", error_text(failure))),
    }
}

/// The message that a gRPC client would get for this failure.
fn error_text(failure: Failure) -> String {
    Status::from(failure).message.into_owned()
}

async fn read(handle: &SequencerHandle, serializable: bool) -> Result<(), Failure> {
    if serializable {
        handle.published.check_serving()?;
    } else {
        handle.linearizable().await?;
    }
    handle
        .read(|reader| State::load(&reader.view()))
        .await
        .map(|_| ())
}
