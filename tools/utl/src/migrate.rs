//! `migrate` copies a stopped etcd member into a new data directory, or follows a running one ([`follow`]). `rollback` converts a
//! data directory back to etcd's format.

use crate::follow::follow;
use crate::initial_cluster::InitialCluster;
use crate::member_flags::{MemberFlags, Membership};
use crate::options::{ConnectionFlags, Migrate, Rollback};
use crate::restore::{PostImport, create_data_directory};
use reeve_datadir::failure::Failure;
use reeve_datadir::layout::{Kind, Layout};
use reeve_import::access::{V2Clients, WiderAccess};
use reeve_import::etcd::EtcdMember;
use reeve_import::{Version, rollback};

pub(crate) const NO_ETCD_DATA: &str = "no etcd data here: --from must be the data directory of a stopped etcd, or the URL of a running one (http://...)";

pub(crate) fn missing_source() -> Failure {
    let what =
        "--from is missing: the data directory of a stopped etcd, or the URL of a running one";
    Failure::Arguments(what.to_owned())
}

pub(crate) fn migrate(options: &Migrate) -> Result<String, Failure> {
    let Some(from) = &options.from else {
        return change_storage_version(options);
    };
    if let Some(endpoints) = options.endpoints() {
        return follow(options, endpoints);
    }
    if options.cut_over || options.connection != ConnectionFlags::default() {
        let what = "--cut-over and the connection flags require a running etcd: --from=http://...";
        return Err(Failure::Arguments(what.to_owned()));
    }
    let source = Layout::new(from, options.from_wal_dir.as_deref());
    if source.kind() != Kind::Etcd {
        return Err(Failure::at(from, NO_ETCD_DATA));
    }
    let member = EtcdMember::open(&source)?;
    if member.has_undecided_requests() {
        let what = "the WAL ends with requests that the other members may not have committed. Start the cluster, stop its clients, \
                    stop etcd with SIGTERM and run this command again. Nothing was changed";
        return Err(Failure::at(from, what));
    }
    let accepted = WiderAccess::parse_list(options.accept_wider_access.as_deref().unwrap_or(""));
    let checked = WiderAccess::check(
        // etcd's settings are not known.
        WiderAccess::of_v2_store(&member.v2.summary()?, V2Clients::Restricted),
        &accepted.map_err(Failure::Arguments)?,
    );
    checked.map_err(|error| Failure::at(from, error))?;
    let initial_cluster = InitialCluster::new(&membership(&options.membership, &member)?)?;
    let (data, wal) = (options.data_dir()?, options.wal_dir.as_deref());
    create_data_directory(
        &member.file,
        &initial_cluster,
        PostImport::ReplayWal(&member),
        data,
        wal,
    )
}

pub(crate) fn roll_back(options: &Rollback) -> Result<String, Failure> {
    if options.copy_v2_keys {
        return crate::v2_copy::copy(&options.connection.settings()?, &options.from);
    }
    let supported = |text: &String| {
        let version = Version::parse(text);
        let version =
            version.filter(|version| (Version::OLDEST..=Version::NEWEST).contains(version));
        version.ok_or_else(|| {
            let (oldest, newest) = (Version::OLDEST, Version::NEWEST);
            Failure::Arguments(format!(
                "invalid --target-version {text:?}: must be between {oldest} and {newest}"
            ))
        })
    };
    let version = options.target_version.as_ref().map(supported).transpose()?;
    match (&options.data_dir, version, &options.output_snapshot) {
        (Some(data), _, Some(output)) => {
            let layout = Layout::new(data, options.wal_dir.as_deref());
            crate::going_back::save_offline(&layout, version, output)
        }
        (Some(data), ..) => rollback::roll_back(data, options.wal_dir.as_deref(), version),
        (None, Some(version), Some(output)) => crate::going_back::save(
            &options.connection.settings()?,
            &options.from,
            version,
            output,
        ),
        _ => Err(Failure::Arguments(
            "--from requires --target-version and --output-snapshot".to_owned(),
        )),
    }
}

/// Handles etcdutl's form of `migrate`, which changes the storage version. Reeve's files need no such change.
fn change_storage_version(options: &Migrate) -> Result<String, Failure> {
    let data = options.data_dir()?;
    let Some(version) = &options.target_version else {
        return Err(missing_source());
    };
    if version.split('.').count() != 2 || Version::parse(version).is_none() {
        return Err(Failure::Arguments(format!(
            "wrong target version format, expected \"X.Y\", got {version:?}"
        )));
    }
    if Layout::new(data, options.wal_dir.as_deref()).kind() == Kind::Etcd {
        let what = "this is an etcd data directory: use etcdutl to change its version, or --from to migrate it to Reeve";
        return Err(Failure::at(data, what));
    }
    std::fs::read_dir(data).map_err(|error| Failure::at(data, error))?;
    Ok("Nothing to do: Reeve's files are the same for all etcd API versions\n".to_owned())
}

/// A single member keeps its name and peer URLs, unless flags replace them.
fn membership(flags: &MemberFlags, source: &EtcdMember) -> Result<Membership, Failure> {
    let members: Vec<_> = source.membership.members.values().collect();
    let resolved = match members[..] {
        [member] => flags.resolve(Some((&member.name, &member.peer_urls))),
        // Without --initial-cluster, each member would become a cluster of its own.
        _ => flags
            .resolve(None)
            .filter(|_| flags.initial_cluster.is_some()),
    };
    resolved.ok_or_else(|| {
        let what = "etcd had several members. Run this command for each new member, with the same --from and with that member's \
                    --name, --initial-cluster and --initial-advertise-peer-urls";
        Failure::Arguments(what.to_owned())
    })
}
