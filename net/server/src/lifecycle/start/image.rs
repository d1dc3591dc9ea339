//! The data directory in the container image, whose working directory is not on a volume unless the user mounts one there.

use crate::config::{Config, is_unset};
use reeve_datadir::names::{DATABASE, MEMBER, PAGES, SNAP, WAL};
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The volume that the image declares.
const VOLUME: &str = "var/lib/reeve";
const VOLUME_DATA: &str = "var/lib/reeve/data";
const WORKDIR: &str = "var/lib/etcd";
const BITNAMI_VOLUME: &str = "bitnami/etcd";
const BITNAMI_DATA: &str = "bitnami/etcd/data";

/// Where etcd's guides and images keep the data, besides `NAME.etcd`.
const USUAL_PLACES: [&str; 6] = [
    BITNAMI_DATA,
    BITNAMI_VOLUME,
    VOLUME_DATA,
    VOLUME,
    WORKDIR,
    "etcd-data",
];

/// The member would serve an empty store next to existing data.
#[derive(Debug, thiserror::Error)]
#[error(
    "{found} holds a member's data, but {used} does not: set the data directory to {found}, or move the data away. If it is in an \
     anonymous volume that you no longer need, run `docker compose up --renew-anon-volumes --no-deps SERVICE`",
    found = .0.display(),
    used = .1.display()
)]
struct DataElsewhere(PathBuf, PathBuf);

/// Moves a new data directory that would vanish with the container onto a volume. `root` is the root of the image's file system.
pub(super) fn place_data(config: &mut Config, root: &Path) -> io::Result<()> {
    let (is_default, workdir) = (is_unset(&config.member.data_dir), std::env::current_dir()?);
    let data = config.data_directory();
    if data.is_relative() && !has_data(&data) {
        let on_volume = if is_default {
            root.join(VOLUME_DATA)
        } else {
            root.join(VOLUME).join(&data)
        };
        if has_data(&on_volume) {
            config.member.data_dir = on_volume;
        } else if !is_on_volume(&workdir.join(&data), root) {
            let prefers_bitnami = is_default && root.join(BITNAMI_VOLUME).is_dir();
            config.member.data_dir = if prefers_bitnami {
                root.join(BITNAMI_DATA)
            } else {
                on_volume
            };
        }
    }

    // The data is useless without its WAL.
    let wal = workdir.join(&config.member.wal_dir);
    let is_new =
        !is_unset(&config.member.wal_dir) && config.member.wal_dir.is_relative() && !wal.exists();
    if is_new && !is_on_volume(&wal, root) {
        config.member.wal_dir = root.join(VOLUME).join(&config.member.wal_dir);
    }

    let data = workdir.join(config.data_directory());
    let mut places = USUAL_PLACES.map(|place| root.join(place)).to_vec();
    // Several members may share one volume, each with a directory that it names.
    if is_default {
        places.extend(entries(&root.join(VOLUME)).chain(entries(&root.join(WORKDIR))));
        places.extend(with_extension(&workdir, "etcd").chain(with_extension(root, "etcd")));
    }
    match places.into_iter().find(|place| has_data(place)) {
        Some(place) if !has_data(&data) => Err(io::Error::other(DataElsewhere(place, data))),
        _ => Ok(()),
    }
}

/// A failed start, or deleting only the files, leaves a member directory without data.
fn has_data(directory: &Path) -> bool {
    let member = directory.join(MEMBER);
    member.join(PAGES).exists()
        || member.join(SNAP).join(DATABASE).exists()
        || with_extension(&member.join(WAL), "wal").next().is_some()
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

fn with_extension(
    directory: &Path,
    extension: &'static str,
) -> impl Iterator<Item = PathBuf> + use<> {
    entries(directory).filter(move |path| path.extension().is_some_and(|found| found == extension))
}

/// Whether `path` is, or would be created, on another mount than the image's own files.
fn is_on_volume(path: &Path, root: &Path) -> bool {
    let mount = |path: &Path| {
        // Kernels before 5.8 report no mount ID. There, a bind mount is recognized only by its device.
        let status = statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID);
        Some((
            path.metadata().ok()?.dev(),
            status.ok().map(|status| status.stx_mnt_id),
        ))
    };
    let image = root.join(VOLUME).parent().and_then(mount);
    path.ancestors().find_map(mount) != image
}
