//! The Settings service, which shows and changes the settings of the cluster, and their metrics.

mod preview;

use crate::metrics::{Exposition, Kind};
use crate::protocols::grpc::{Code, RequestContext, Router, Status};
use crate::replica::auth::Proposer;
use crate::replica::failure::Failure;
use crate::replica::published::Settings;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor::Priority;
use prost::Message as _;
use reeve_api::etcdserverpb::ResponseHeader;
use reeve_api::settingspb::{
    ChangeRequest, ChangeResponse, ClusterSettings, GetRequest, GetResponse, settings_methods,
};
use reeve_client::settings::Setting;
use reeve_engine::command::{Body, ClusterVersion, Refusal, ReplaceSettings, SETTINGS_FORMAT};
use reeve_engine::members::MemberTable;
use reeve_engine::mvcc::State;
use reeve_engine::settings::StoredSettings;
use reeve_node::CLUSTER_VERSION;
use std::rc::Rc;
use std::time::Instant;

/// Registers the service.
pub(super) fn register(router: &mut Router, handle: &Rc<SequencerHandle>) {
    let get_handle = Rc::clone(handle);
    router.unary_message(settings_methods::GET, move |_, request| {
        get(Rc::clone(&get_handle), request)
    });
    let change_handle = Rc::clone(handle);
    router.unary_message(settings_methods::CHANGE, move |context, request| {
        change(Rc::clone(&change_handle), context, request)
    });
}

async fn header(handle: &SequencerHandle) -> Result<ResponseHeader, Failure> {
    let state = handle.read(|reader| State::load(&reader.view())).await?;
    Ok(handle.header(state.revision))
}

fn response(settings: &Settings) -> GetResponse {
    GetResponse {
        header: None,
        preview: None,
        cluster: Some(settings.cluster.clone()),
        flags: Some(settings.flags.clone()),
        effective: Some(settings.effective.clone()),
    }
}

async fn get(handle: Rc<SequencerHandle>, request: GetRequest) -> Result<GetResponse, Status> {
    if !request.serializable {
        handle.linearizable().await?;
    }
    Ok(GetResponse {
        header: Some(header(&handle).await?),
        preview: (request.preview).map(|change| preview::consequences(&handle.published, change)),
        ..response(&handle.published.settings())
    })
}

/// The command replaces all settings, and only if they are still those that were read. Concurrent changes thus never undo each
/// other, and every result has been checked as a whole.
async fn change(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: ChangeRequest,
) -> Result<ChangeResponse, Status> {
    let (reset, set) = (
        request.reset.unwrap_or_default(),
        request.set.unwrap_or_default(),
    );
    for client in set.client_limits.iter().flat_map(|limit| &limit.client) {
        if !client.user.is_empty() {
            super::clients::require_user(&handle, &client.user).await?;
        }
    }

    let deadline = Instant::now() + handle.settings.timeout;
    loop {
        handle.linearizable().await?;
        let stored = handle
            .read(|reader| StoredSettings::load(&reader.view()))
            .await?;
        let old = ClusterSettings::decode(stored.encoded().clone()).unwrap_or_default();
        let new = old.change(&reset, &set);
        new.check()
            .map_err(|error| Status::new(Code::InvalidArgument, error.to_string()))?;

        // A change without effect keeps the way back to the previous release open.
        let encoded = new.encode_to_vec();
        if encoded != *stored.encoded() {
            enter_format(&handle).await?;
            let body = Body::Settings(ReplaceSettings {
                expected_hash: stored.hash(),
                encoded: &encoded,
            });
            match handle
                .propose(Proposer::Client(&context), &body, Priority::System)
                .await
            {
                Err(Failure::Refused(Refusal::SettingsChanged)) if Instant::now() < deadline => {
                    continue;
                }
                outcome => outcome?,
            };
        }

        return Ok(ChangeResponse {
            header: Some(header(&handle).await?),
            cluster: Some(new),
        });
    }
}

/// Raises the cluster's command format to that of settings. A member of an earlier release then stops with a clear error, before it
/// reaches a command that it cannot read.
async fn enter_format(handle: &SequencerHandle) -> Result<(), Status> {
    if handle.published.agreed_format() >= SETTINGS_FORMAT {
        return Ok(());
    }

    let table = handle
        .read(|reader| MemberTable::load(&reader.view()))
        .await?;
    let behind = table
        .members
        .values()
        .filter(|member| member.format < SETTINGS_FORMAT);
    let behind = Vec::from_iter(behind.map(|member| format!("{:x} {:?}", member.id, member.name)));
    if !behind.is_empty() {
        let text = format!(
            "settings can be changed once every member has started with release 0.9.0 or later; upgrade, start or remove {}",
            behind.join(", ")
        );
        return Err(Status::new(Code::FailedPrecondition, text));
    }

    // The first cluster version is the leader's to propose, because it starts the log and carries the jump after a restore.
    if table.version.is_none() {
        return Err(Status::new(
            Code::Unavailable,
            "the cluster is still starting",
        ));
    }
    let body = Body::ClusterVersion(ClusterVersion {
        version: CLUSTER_VERSION.as_bytes(),
        format: SETTINGS_FORMAT,
        jump_floor: 0,
    });
    handle
        .propose(Proposer::Member, &body, Priority::System)
        .await?;
    Ok(())
}

/// Writes the metrics. The quota in force is `etcd_server_quota_backend_bytes`.
pub(super) fn expose(settings: &Settings, to: &mut Exposition) {
    let name = reeve_doctor::reported::SETTINGS;
    let help = "The value in force of each setting, and whether it comes from the cluster, a flag or the default.";
    to.family(Kind::Gauge, name, help);
    let member = response(settings);
    for setting in Setting::ALL {
        let value = setting.value(&settings.effective).unwrap_or_default();
        let source = setting.source(&member).name();
        to.sample(
            name,
            &[
                ("name", setting.name()),
                ("value", &value),
                ("source", source),
            ],
            1.0,
        );
    }

    let name = reeve_doctor::reported::OVERRIDDEN_FLAGS;
    let help =
        "The flags of this member that a setting of the cluster overrides with another value.";
    to.family(Kind::Gauge, name, help);
    for setting in Setting::ALL {
        if let Some(value) = setting.overridden_flag(&settings.cluster, &settings.flags) {
            to.sample(name, &[("name", setting.name()), ("value", &value)], 1.0);
        }
    }
}
