//! `rollback --output-snapshot`: saves the snapshot with which a cluster of several members goes back to etcd.
//!
//! A plain `snapshot save` is not enough. It may reach a member that still runs etcd and has none of the writes since the switch,
//! or one that lags, and clients may write after it.

use crate::interruption::RemovedOnSignal;
use crate::scratch::ScratchFile;
use crate::snapshot_file::SnapshotFile;
use reeve_api::etcdserverpb::alarm_request::AlarmAction;
use reeve_api::etcdserverpb::{
    self as pb, auth_methods, cluster_methods, kv_methods, maintenance_methods,
};
use reeve_api::journalpb::{JournalRequest, journal_methods};
use reeve_bbolt::schema;
use reeve_cli::AtomicFile;
use reeve_cli::client::{Client, Connection, describe_status, download_snapshot};
use reeve_datadir::failure::Failure;
use reeve_datadir::layout::Layout;
use reeve_engine::members::MemberRecord;
use reeve_import::Version;
use reeve_import::export::write_for_version;
use reeve_import::rollback::{EMPTY_V2_WARNING, FREEZE_MEMBER_ID, export_member};
use reeve_import::switch::size::is_near_quota;
use std::fmt::Write as _;
use std::path::Path;
use tonic::{Code, Status};

const OFFLINE: &str = "If the quorum is lost for good, stop a member that runs Reeve and pass its --data-dir instead of --from";

/// The revision of the keys, and that of the users and roles.
type Revisions = (i64, u64);

fn failed(status: Status) -> Failure {
    Failure::Source(describe_status(&status))
}

/// The snapshot file while it is unfinished, and a file next to it for the database from which it is written.
struct Output<'a> {
    path: &'a Path,
    file: AtomicFile,
    database: ScratchFile,
    _unfinished: RemovedOnSignal,
}

impl<'a> Output<'a> {
    fn create(path: &'a Path) -> Result<Self, Failure> {
        if path.exists() {
            return Err(Failure::at(path, "the file exists: choose another name"));
        }
        let unfinished = RemovedOnSignal::install()?;
        let file = AtomicFile::create(path).map_err(Failure::Source)?;
        let directory = path.parent().unwrap_or(Path::new("."));
        Ok(Output {
            path,
            file,
            database: ScratchFile::create(&Path::new(".").join(directory))?,
            _unfinished: unfinished,
        })
    }

    /// Returns the snapshot's hash.
    fn finish(mut self, database: &SnapshotFile, version: Version) -> Result<Vec<u8>, Failure> {
        let hash = write_for_version(database, version, &mut self.file, self.path)?;
        self.file.finish().map_err(Failure::Source)?;
        Ok(hash)
    }
}

/// Saves the snapshot from the directory of one stopped member, for a cluster without a quorum.
pub(crate) fn save_offline(
    layout: &Layout,
    version: Option<Version>,
    output: &Path,
) -> Result<String, Failure> {
    let file = Output::create(output)?;
    let exported = export_member(layout, version, file.database.path());
    let exported = exported.map_err(|failure| file.database.shown_as(output, failure))?;
    let (version, (term, index)) = (exported.version, exported.last_entry);
    let database = SnapshotFile::open(file.database.path())?;
    let hash = file.finish(&database, version)?;
    let mut text = format!(
        "wrote revision {} for etcd {version} to {}; etcd's --quota-backend-bytes must be more than {}\n",
        exported.revision,
        output.display(),
        output.metadata().map_or(0, |found| found.len())
    );
    if exported.members.len() > 1 {
        let _ = writeln!(
            text,
            "warning: acknowledged writes may be missing. The snapshot ends with this member's last Raft entry: term {term}, index \
             {index}. `reeveutl verify` prints that entry for each stopped member. Nothing is missing if you compare a majority of \
             the voters, and use the one with the highest term and then the highest index."
        );
        if exported.unconfirmed_entries > 0 {
            text += "The snapshot may also have the last writes whose clients got no response.\n";
        }
    }
    if exported.has_v2_keys {
        text += EMPTY_V2_WARNING;
    }
    Ok(text + &restore_flags(&exported.members, &hash))
}

/// Freezes a running cluster, and saves the snapshot from it.
pub(crate) fn save(
    connection: &Connection,
    endpoints: &[String],
    version: Version,
    output: &Path,
) -> Result<String, Failure> {
    let file = Output::create(output)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| Failure::Source(error.to_string()))?;
    runtime.block_on(async {
        let client = find_reeve_member(connection, endpoints).await?;
        let members = members(&client).await.map_err(failed)?;
        let has_v2_keys = count_v2_keys(&client).await?.count > 0;
        let quota = quota(&client).await?;
        let was_raised = is_frozen(&client).await?;
        let saved = async {
            alarm(&client, AlarmAction::Activate).await?;
            let (snapshot, revision) = save_current(&client, &file.database).await?;
            Ok((revision, file.finish(&snapshot, version)?))
        };
        let (revision, hash) = match saved.await {
            Ok(saved) => saved,
            Err(failure) if was_raised || alarm(&client, AlarmAction::Deactivate).await.is_ok() => return Err(failure),
            Err(failure) => {
                let what = format!("{failure}. Run `etcdctl alarm disarm` to accept writes again");
                return Err(Failure::Source(what));
            }
        };
        let mut text = format!(
            "wrote revision {revision} for etcd {version} to {}\n\
             The cluster now rejects all writes with a NOSPACE alarm. To stay on Reeve, run `etcdctl alarm disarm`.\n",
            output.display()
        );
        let bytes = output.metadata().map_or(0, |found| found.len());
        if is_near_quota(bytes, quota) {
            let _ = writeln!(
                text,
                "warning: the data takes {bytes} bytes in etcd's format, and the quota is {quota}: raise etcd's --quota-backend-bytes"
            );
        }
        if has_v2_keys {
            text += EMPTY_V2_WARNING;
        }
        let record = |member: pb::Member| MemberRecord {
            name: member.name,
            peer_urls: member.peer_ur_ls,
            ..MemberRecord::bare(member.id)
        };
        let members: Vec<_> = members.members.into_iter().map(record).collect();
        Ok(text + &restore_flags(&members, &hash))
    })
}

/// A client of a member that runs Reeve and has a quorum. Tries the endpoints, and then the URLs of the members that they list.
async fn find_reeve_member(
    connection: &Connection,
    endpoints: &[String],
) -> Result<Client, Failure> {
    let (mut urls, mut reasons) = (endpoints.to_vec(), Vec::new());
    let mut cluster = None;
    while let Some(url) = urls.get(reasons.len()).cloned() {
        let client = Client::new(connection, std::slice::from_ref(&url));
        let client = client.map_err(|error| Failure::Source(error.to_string()))?;
        let is_endpoint = reasons.len() < endpoints.len();
        // etcd does not have this service, and the read is linearizable.
        let read = client
            .call(journal_methods::READ, &JournalRequest::default())
            .await;
        let reason = match read {
            Ok(_) if is_endpoint => return Ok(client),
            // From this host, an advertised URL such as localhost:2379 can lead to another cluster.
            Ok(_) => {
                let header = members(&client).await.map_err(failed)?.header;
                if header.is_some_and(|header| Some(header.cluster_id) == cluster) {
                    return Ok(client);
                }
                "another cluster serves it".to_owned()
            }
            Err(status) if status.code() == Code::Unimplemented => "etcd serves it".to_owned(),
            Err(status) => describe_status(&status),
        };
        reasons.push(format!("{url}: {reason}"));
        if is_endpoint && let Ok(listed) = members(&client).await {
            let header = listed.header.unwrap_or_default();
            cluster = cluster.or(Some(header.cluster_id));
            // This member has been asked. Its URL could lead to a cluster with the same ID, as all default configurations have.
            let others = listed.members.into_iter();
            let others = others.filter(|member| member.id != header.member_id);
            for url in others.flat_map(|member| member.client_ur_ls) {
                if !urls.contains(&url) {
                    urls.push(url);
                }
            }
        }
    }
    let reasons = reasons.join("; ");
    // Without a member list, as from a learner, nothing is known about the other members.
    if cluster.is_none() {
        return Err(Failure::Source(format!(
            "no endpoint lists the members ({reasons}). Pass the URL of a running voter as --from. {OFFLINE}"
        )));
    }
    Err(Failure::Source(format!(
        "no member runs Reeve with a quorum ({reasons}). If a majority still runs etcd, it has all writes: start etcd on the others \
         again. {OFFLINE}"
    )))
}

async fn members(client: &Client) -> Result<pb::MemberListResponse, Status> {
    let request = pb::MemberListRequest::default();
    client
        .call_decoded(cluster_methods::MEMBER_LIST, &request)
        .await
}

/// The member's quota; 0 for none.
async fn quota(client: &Client) -> Result<u64, Failure> {
    let request = pb::StatusRequest::default();
    let status = client.call_decoded(maintenance_methods::STATUS, &request);
    let status: pb::StatusResponse = status.await.map_err(failed)?;
    Ok(u64::try_from(status.db_size_quota).unwrap_or(0))
}

async fn alarm(client: &Client, action: AlarmAction) -> Result<pb::AlarmResponse, Failure> {
    let request = pb::AlarmRequest {
        action: action.into(),
        member_id: FREEZE_MEMBER_ID,
        alarm: pb::AlarmType::Nospace.into(),
    };
    let response = client.call_decoded(maintenance_methods::ALARM, &request);
    response.await.map_err(failed)
}

async fn is_frozen(client: &Client) -> Result<bool, Failure> {
    let alarms = alarm(client, AlarmAction::Get).await?.alarms;
    Ok(alarms
        .iter()
        .any(|alarm| alarm.member_id == FREEZE_MEMBER_ID))
}

/// A linearizable read, so the revision in its header includes every acknowledged write.
async fn count_v2_keys(client: &Client) -> Result<pb::RangeResponse, Failure> {
    let request = pb::RangeRequest {
        count_only: true,
        ..crate::v2_copy::stored_nodes()
    };
    let response = client.call_decoded(kv_methods::RANGE, &request);
    response.await.map_err(failed)
}

async fn revisions(client: &Client) -> Result<Revisions, Failure> {
    let header = count_v2_keys(client).await?.header.unwrap_or_default();
    let request = pb::AuthStatusRequest::default();
    let auth = client.call_decoded(auth_methods::AUTH_STATUS, &request);
    let auth: pb::AuthStatusResponse = auth.await.map_err(failed)?;
    Ok((header.revision, auth.auth_revision))
}

/// Downloads a snapshot of a frozen cluster, and checks that it has everything from before the freeze. No later change is
/// acknowledged to a client. Leases still expire, so the cluster's revision may be higher by the end.
async fn save_current(
    client: &Client,
    scratch: &ScratchFile,
) -> Result<(SnapshotFile, i64), Failure> {
    let (frozen, frozen_auth) = revisions(client).await?;
    let unlimited = client.clone().without_timeout();
    let saved = download_snapshot(&unlimited, &mut &scratch.file, |_, _| {}).await;
    saved.map_err(|error| Failure::Source(error.to_string()))?;
    let file = SnapshotFile::open(scratch.path())?;
    file.check_hash()?;
    let auth = file.value(schema::AUTH, schema::AUTH_REVISION)?;
    let auth = auth.and_then(|bytes| Some(u64::from_be_bytes(bytes.try_into().ok()?)));
    let revision = crate::history::current_revision(&file)?;
    if revision < frozen || auth.unwrap_or(0) < frozen_auth {
        let what = "the snapshot came from a member that lags: pass a member's own URL as --from, not that of a load balancer";
        return Err(Failure::Source(what.to_owned()));
    }
    // After a disarm, the cluster would have accepted writes that the snapshot lacks.
    if !is_frozen(client).await? {
        let what = "the alarm was disarmed during the download: stop whatever disarms alarms, and run this command again";
        return Err(Failure::Source(what.to_owned()));
    }
    Ok((file, revision))
}

/// The token depends on the snapshot, so the cluster ID differs from Reeve's and from that of any earlier restore.
fn restore_flags(members: &[MemberRecord], hash: &[u8]) -> String {
    let started = members.iter().filter(|member| !member.name.is_empty());
    let urls = started.flat_map(|member| {
        // `--initial-cluster` would merge members with the same name into one.
        let is_namesake = |other: &MemberRecord| other.name == member.name && other.id != member.id;
        let name = if members.iter().any(is_namesake) {
            format!("{}-{:x}", member.name, member.id)
        } else {
            member.name.clone()
        };
        let urls = member.peer_urls.iter();
        urls.map(move |url| format!("{name}={url}"))
    });
    let cluster = reeve_cli::escape_controls(&urls.collect::<Vec<_>>().join(","));
    let token = hash.iter().take(16).fold(String::new(), |mut token, byte| {
        let _ = write!(token, "{byte:02x}");
        token
    });
    format!(
        "Stop all members, and restore the file on each with etcd's own tool and these flags:\n\
         --initial-cluster={cluster}\n--initial-cluster-token={token}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_with_the_same_name_stay_separate() {
        let members = [(1, "a"), (2, "a"), (3, "b")].map(|(id, name)| MemberRecord {
            name: name.to_owned(),
            peer_urls: vec![format!("url{id}")],
            ..MemberRecord::bare(id)
        });
        let flags = restore_flags(&members, &[]);
        assert!(flags.contains("=a-1=url1,a-2=url2,b=url3\n"), "{flags}");
    }
}
