//! Finds the flags, the environment and the user with which a member runs.

use reeve_datadir::failure::Failure;
use reeve_datadir::files::is_same_file;
use reeve_import::switch::rehearsal::User;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use yaml_rust2::{Yaml, YamlLoader};

/// The size limit of a manifest or an environment file.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// How a member is started.
#[derive(Debug, Default)]
pub(super) struct Settings {
    pub(super) flags: Vec<String>,
    pub(super) environment: BTreeMap<String, String>,
    /// `None` for the current directory.
    pub(super) working_directory: Option<PathBuf>,
    /// `None` for the owner of the data directory.
    pub(super) user: Option<User>,
}

fn read(path: &Path) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    if read.map_err(|error| Failure::at(path, error))? as u64 > MAX_FILE_BYTES {
        return Err(Failure::at(path, "the file is larger than 1 MiB"));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

impl Settings {
    pub(super) fn of_process(pid: u32) -> Result<Self, Failure> {
        let process = PathBuf::from(format!("/proc/{pid}"));
        let (line, status) = (
            read(&process.join("cmdline"))?,
            read(&process.join("status"))?,
        );
        let ids = |field: &str| -> Vec<u32> {
            let line = status.lines().find_map(|line| line.strip_prefix(field));
            let words = line.unwrap_or_default().split_whitespace();
            words.flat_map(str::parse).collect()
        };
        let (&[_, uid, ..], &[_, gid, ..]) = (&ids("Uid:")[..], &ids("Gid:")[..]) else {
            return Err(Failure::at(&process, "cannot read the user of the process"));
        };
        let variables = read(&process.join("environ"))?;
        let variables = variables
            .split('\0')
            .filter_map(|pair| pair.split_once('='));
        let groups = ids("Groups:");
        Ok(Settings {
            flags: line
                .split_terminator('\0')
                .skip(1)
                .map(Into::into)
                .collect(),
            environment: variables
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            working_directory: Some(process.join("cwd")),
            user: Some(User { uid, gid, groups }),
        })
    }

    /// Reads `NAME=value` lines, as systemd and Docker do.
    pub(super) fn of_environment_file(path: &Path) -> Result<Self, Failure> {
        let mut settings = Settings::default();
        let text = read(path)?.replace("\\\n", "");
        for (line, number) in text.lines().map(str::trim).zip(1..) {
            if line.is_empty() || line.starts_with(['#', ';']) {
                continue;
            }
            let assignment = line.strip_prefix("export ").unwrap_or(line).split_once('=');
            let malformed = || Failure::at(path, format!("line {number}: expected NAME=value"));
            let (name, value) = assignment.ok_or_else(malformed)?;
            let value = value.trim();
            let unquote = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
            let value = unquote('"').or(unquote('\'')).unwrap_or(value);
            settings
                .environment
                .insert(name.trim().into(), value.into());
        }
        // Debian's service runs `etcd $DAEMON_ARGS`.
        if let Some(flags) = settings.environment.get("DAEMON_ARGS") {
            let unquote = |flag: &str| flag.replace(['"', '\''], "");
            settings.flags = flags.split_whitespace().map(unquote).collect();
        }
        Ok(settings)
    }

    /// Reads the container `etcd` of a pod, or else its first one. Its volumes must have the same paths here as in the container.
    pub(super) fn of_manifest(path: &Path) -> Result<Self, Failure> {
        let documents = YamlLoader::load_from_str(&read(path)?);
        let documents = documents.map_err(|error| Failure::at(path, error))?;
        let pod = documents
            .first()
            .map_or(&Yaml::BadValue, |pod| &pod["spec"]);
        let containers = items(&pod["containers"]);
        let is_etcd = |container: &&Yaml| container["name"].as_str() == Some("etcd");
        let container = containers.iter().find(is_etcd).or(containers.first());
        let container =
            container.ok_or_else(|| Failure::at(path, "this is not a pod's manifest"))?;
        let unsupported = |what: &str| Failure::at(path, format!("{what}: pass --pid instead"));
        let mut settings = Settings::default();
        if !container["envFrom"].is_badvalue() {
            return Err(unsupported("envFrom is not in the manifest"));
        }
        for variable in items(&container["env"]) {
            let name = variable["name"].as_str().unwrap_or_default();
            if !variable["valueFrom"].is_badvalue() {
                return Err(unsupported(&format!(
                    "the value of {name} is not in the manifest"
                )));
            }
            let value = settings.expand(&variable["value"]);
            settings.environment.insert(name.to_owned(), value);
        }
        let command = items(&container["command"]);
        let program = command.first().and_then(Yaml::as_str).unwrap_or("etcd");
        if !program.ends_with("etcd") && !program.ends_with("reeve") {
            return Err(unsupported(&format!(
                "the container runs {program}, not etcd"
            )));
        }
        let flags = command.iter().skip(1).chain(items(&container["args"]));
        settings.flags = flags.map(|flag| settings.expand(flag)).collect();
        let id = |value: &Yaml| u32::try_from(value.as_i64()?).ok();
        let contexts = [&container["securityContext"], &pod["securityContext"]];
        let setting = |name: &str| contexts.iter().find_map(|context| id(&context[name]));
        let groups = items(&contexts[1]["supplementalGroups"])
            .iter()
            .filter_map(id);
        settings.user = Some(User {
            uid: setting("runAsUser").unwrap_or(0),
            gid: setting("runAsGroup").unwrap_or(0),
            groups: groups.chain(setting("fsGroup")).collect(),
        });
        Ok(settings)
    }

    /// Replaces `$(NAME)`, as the kubelet does.
    fn expand(&self, value: &Yaml) -> String {
        let text = value.as_str().unwrap_or_default().to_owned();
        let replace =
            |text: String, (name, value): (_, &String)| text.replace(&format!("$({name})"), value);
        self.environment.iter().fold(text, replace)
    }
}

fn items(list: &Yaml) -> &[Yaml] {
    list.as_vec().map_or(&[], Vec::as_slice)
}

/// The process that has `file` open, if it is visible and sees the file at the same path.
pub(super) fn process_with_open_file(file: &Path) -> Option<u32> {
    let file = file.canonicalize().ok()?;
    let processes = std::fs::read_dir("/proc").ok()?.flatten();
    let mut pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.find(|pid| {
        let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd"));
        let descriptors = descriptors.into_iter().flatten().flatten();
        let mut links = descriptors.map(|entry| entry.path());
        links.any(|link| {
            link.read_link().is_ok_and(|target| target == file) && is_same_file(&link, &file)
        })
    })
}

/// The owner of a directory, with the groups that `/etc/group` gives that user.
pub(super) fn owner(directory: &Path) -> Result<User, Failure> {
    let found = directory.metadata();
    let found = found.map_err(|error| Failure::at(directory, error))?;
    let rows = |path: &str| -> Vec<Vec<String>> {
        let text = read(Path::new(path)).unwrap_or_default();
        let rows = text
            .lines()
            .map(|line| line.split(':').map(Into::into).collect());
        rows.filter(|row: &Vec<String>| row.len() >= 4).collect()
    };
    let mut users = rows("/etc/passwd").into_iter();
    let user = users.find(|user| user[2].parse() == Ok(found.uid()));
    let is_member = |group: &Vec<String>| {
        let user = user.as_ref();
        user.is_some_and(|user| group[3].split(',').any(|name| name == user[0]))
    };
    let groups = rows("/etc/group").into_iter().filter(is_member);
    Ok(User {
        uid: found.uid(),
        groups: groups.flat_map(|group| group[2].parse()).collect(),
        gid: user
            .and_then(|user| user[3].parse().ok())
            .unwrap_or(found.gid()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(read: fn(&Path) -> Result<Settings, Failure>, text: &str) -> Result<Settings, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        read(file.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn an_environment_file_has_comments_quotes_and_continued_lines() {
        let text = "# comment\n\nETCD_NAME=\"a b\"\nexport ETCD_INITIAL_CLUSTER='a=x,\\\nb=y'\n";
        let settings = parse(Settings::of_environment_file, text).unwrap();
        assert_eq!(settings.environment["ETCD_NAME"], "a b");
        assert_eq!(settings.environment["ETCD_INITIAL_CLUSTER"], "a=x,b=y");
        let error = parse(Settings::of_environment_file, "name: a").unwrap_err();
        assert!(error.contains("line 1"), "{error}");
    }

    #[test]
    fn an_environment_file_gives_debians_flags() {
        let text = "DAEMON_ARGS=\"--enable-v2  --name='a'\"\n";
        let settings = parse(Settings::of_environment_file, text).unwrap();
        assert_eq!(settings.flags, ["--enable-v2", "--name=a"]);
    }

    #[test]
    fn a_manifest_gives_the_flags_and_the_user() {
        let text = "spec:\n  securityContext: {runAsUser: 7, fsGroup: 9}\n  containers:\n  - {name: sidecar}\n  - name: etcd\n    \
                    command: [etcd, --name=$(N)]\n    args: [--x]\n    env: [{name: N, value: a}]\n";
        let settings = parse(Settings::of_manifest, text).unwrap();
        assert_eq!(settings.flags, ["--name=a", "--x"]);
        let user = settings.user.unwrap();
        assert_eq!((user.uid, user.gid, user.groups), (7, 0, vec![9]));
        for (text, expected) in [
            (text.replace("value: a", "valueFrom: {}"), "value of N"),
            (text.replace("[etcd,", "[sh,"), "runs sh"),
            ("name: a".to_owned(), "not a pod's manifest"),
        ] {
            let error = parse(Settings::of_manifest, &text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
