//! Examples, usage lines and abbreviations for each command's help and man page.

/// Each command's path and an example invocation.
pub(crate) const EXAMPLES: &[(&str, &str)] = &[
    ("get", "reevectl get app/ --prefix --keys-only"),
    ("put", "reevectl put app/greeting hello --ttl=30s"),
    ("del", "reevectl del app/ --prefix --dry-run"),
    (
        "txn",
        "printf 'ver(\"lock\") = \"0\"\\n\\nput lock mine\\n\\n\\n' | reevectl txn",
    ),
    ("compaction", "reevectl compaction 1234"),
    ("watch", "reevectl watch app/ --prefix"),
    ("lease grant", "reevectl lease grant 60"),
    ("lease revoke", "reevectl lease revoke 694d5765fc71500b"),
    (
        "lease timetolive",
        "reevectl lease timetolive 694d5765fc71500b --keys",
    ),
    ("lease list", "reevectl lease list"),
    (
        "lease keep-alive",
        "reevectl lease keep-alive 694d5765fc71500b",
    ),
    (
        "member add",
        "reevectl member add m4 --peer-urls=http://10.0.0.4:2380 --learner",
    ),
    ("member remove", "reevectl member remove 8e9e05c52164694d"),
    (
        "member update",
        "reevectl member update 8e9e05c52164694d --peer-urls=http://10.0.0.7:2380",
    ),
    ("member list", "reevectl member list --write-out=table"),
    (
        "member replace",
        "reevectl member replace m1 m4 --peer-urls=http://10.0.0.4:2380",
    ),
    ("member promote", "reevectl member promote 8e9e05c52164694d"),
    ("endpoint health", "reevectl endpoint health --cluster"),
    (
        "endpoint status",
        "reevectl endpoint status --cluster --write-out=table",
    ),
    (
        "endpoint hashkv",
        "reevectl endpoint hashkv --cluster --rev=1234",
    ),
    ("alarm disarm", "reevectl alarm disarm"),
    ("alarm list", "reevectl alarm list"),
    ("defrag", "reevectl defrag --command-timeout=60s"),
    ("snapshot save", "reevectl snapshot save backup.db"),
    (
        "snapshot status",
        "reevectl snapshot status backup.db -w table",
    ),
    (
        "snapshot restore",
        "reevectl snapshot restore backup.db --data-dir=data",
    ),
    (
        "backup",
        "reevectl backup --every=6h --keep=28 /var/backups/reeve",
    ),
    ("backup status", "reevectl backup status /var/backups/reeve"),
    ("backup verify", "reevectl backup verify /var/backups/reeve"),
    ("backup adopt", "reevectl backup adopt /var/backups/reeve"),
    ("setting list", "reevectl setting list"),
    (
        "setting set",
        "reevectl setting set quota-backend-bytes 8GiB",
    ),
    (
        "setting reset",
        "reevectl setting reset quota-backend-bytes",
    ),
    ("quota list", "reevectl quota list"),
    (
        "quota set",
        "reevectl quota set /teams/blue/ --bytes=200MB --keys=100000",
    ),
    ("quota remove", "reevectl quota remove /teams/blue/"),
    ("undo", "reevectl undo app/ --revisions=1042"),
    ("audit", "reevectl audit /var/backups/reeve app/ --since=1h"),
    ("move-leader", "reevectl move-leader 8e9e05c52164694d"),
    ("downgrade validate", "reevectl downgrade validate 3.6"),
    ("downgrade enable", "reevectl downgrade enable 3.6"),
    ("downgrade cancel", "reevectl downgrade cancel"),
    ("auth enable", "reevectl auth enable"),
    ("auth disable", "reevectl --user=root auth disable"),
    ("auth status", "reevectl auth status"),
    ("user add", "reevectl user add app"),
    ("user delete", "reevectl user delete app"),
    ("user get", "reevectl user get app --detail"),
    ("user list", "reevectl user list"),
    ("user passwd", "reevectl user passwd app"),
    ("user grant-role", "reevectl user grant-role app reader"),
    ("user revoke-role", "reevectl user revoke-role app reader"),
    ("role add", "reevectl role add reader"),
    ("role delete", "reevectl role delete reader"),
    ("role get", "reevectl role get reader"),
    ("role list", "reevectl role list"),
    (
        "role grant-permission",
        "reevectl role grant-permission reader read app/ --prefix",
    ),
    (
        "role revoke-permission",
        "reevectl role revoke-permission reader app/ --prefix",
    ),
    ("lock", "reevectl lock backup ./backup.sh"),
    ("elect", "reevectl elect workers host-1"),
    (
        "make-mirror",
        "reevectl make-mirror 10.1.0.1:2379 --prefix=app/",
    ),
    ("check perf", "reevectl check perf --load=m --auto-compact"),
    ("check datascale", "reevectl check datascale --load=s"),
    ("export", "reevectl export app/ --output=app.jsonl"),
    ("import", "reevectl import app.jsonl"),
    ("du", "reevectl du /registry/ --depth=2"),
    ("space", "reevectl space"),
    ("top", "reevectl top /registry/"),
    ("client list", "reevectl client list --sort=lag"),
    ("client show", "reevectl client show --address=10.0.0.9"),
    ("client close", "reevectl client close --address=10.0.0.9"),
    (
        "client limit",
        "reevectl client limit --name=batch --requests=10 --for=30m",
    ),
    ("client unlimit", "reevectl client unlimit --name=batch"),
    ("client limits", "reevectl client limits"),
    ("client log", "reevectl client log --name=batch --for=1m"),
    ("log-level", "reevectl log-level debug --for=5m"),
    ("history", "reevectl history app/ --prefix"),
    ("doctor", "reevectl doctor --bundle=report.tar.gz"),
    ("console", "reevectl console --write"),
    ("cp", "reevectl cp app/ app.old/ --prefix"),
    ("mv", "reevectl mv app/ service/ --prefix --dry-run"),
    ("completion", "source <(reevectl completion bash)"),
    ("man-pages", "reevectl man-pages /usr/local/share/man/man1"),
    ("options", "reevectl options"),
    ("help", "reevectl help member add"),
    ("version", "reevectl version"),
];

/// The usage of the commands that parse their own positional arguments.
const ARGUMENTS: &[(&str, &str)] = &[
    ("get", "<KEY> [RANGE_END]"),
    ("put", "<KEY> [VALUE]"),
    ("del", "<KEY> [RANGE_END]"),
    ("txn", ""),
    ("compaction", "<REVISION>"),
    ("watch", "[KEY] [RANGE_END] [-- COMMAND...]"),
    ("lease grant", "<TTL>"),
    ("lease revoke", "<LEASE>"),
    ("lease timetolive", "<LEASE>"),
    ("lease keep-alive", "<LEASE>"),
    ("member add", "<NAME>"),
    ("member remove", "<ID>"),
    ("member update", "<ID>"),
    ("member promote", "<ID>"),
    ("move-leader", "<ID>"),
    ("snapshot save", "<FILE>"),
    ("downgrade validate", "<VERSION>"),
    ("downgrade enable", "<VERSION>"),
    ("user add", "<NAME>[:PASSWORD]"),
    ("user delete", "<NAME>"),
    ("user get", "<NAME>"),
    ("user passwd", "<NAME>"),
    ("user grant-role", "<NAME> <ROLE>"),
    ("user revoke-role", "<NAME> <ROLE>"),
    ("role add", "<ROLE>"),
    ("role delete", "<ROLE>"),
    ("role get", "<ROLE>"),
    (
        "role grant-permission",
        "<ROLE> <read|write|readwrite> <KEY> [RANGE_END]",
    ),
    ("role revoke-permission", "<ROLE> <KEY> [RANGE_END]"),
    ("lock", "<NAME> [-- COMMAND...]"),
    ("elect", "<NAME> [PROPOSAL]"),
    ("make-mirror", "<DESTINATION>"),
    ("history", "<KEY>"),
];

/// Abbreviations that work in etcdctl but would be ambiguous with reevectl's additional commands.
const ABBREVIATIONS: &[(&str, &[&str])] = &[
    ("txn", &["t"]),
    ("downgrade", &["do"]),
    ("make-mirror", &["ma"]),
    ("lock", &["lo"]),
    ("help", &["h"]),
    ("auth", &["au"]),
    ("user", &["u"]),
    ("member remove", &["r", "re"]),
    ("snapshot save", &["s"]),
];

/// Adds the examples, usage lines and abbreviations to a program.
pub(super) fn with_examples(program: clap::Command) -> clap::Command {
    let program = annotate(program, "");
    program.after_help(
        "Use \"reevectl help COMMAND\" for details and an example, and \"reevectl options\" for the global options.",
    )
}

fn annotate(command: clap::Command, path: &str) -> clap::Command {
    command.mut_subcommands(|command| {
        let path = format!("{path} {}", command.get_name());
        let path = path.trim_start();
        let mut command = annotate(command, path);
        if let Some((_, example)) = EXAMPLES.iter().find(|(known, _)| *known == path) {
            command = command.after_help(format!(
                "Example:\n  {example}\n\nUse \"reevectl options\" for the global options."
            ));
        }
        if let Some((_, arguments)) = ARGUMENTS.iter().find(|(known, _)| *known == path) {
            let usage = format!("reevectl {path} [OPTIONS] {arguments}");
            command = command.override_usage(usage.trim_end().to_owned());
        }
        command = command.mut_args(|arg| {
            let is_undocumented = arg.is_positional() && arg.get_help().is_none();
            let is_hidden = arg.is_hide_set() || is_undocumented;
            arg.hide(is_hidden)
        });
        let short = ABBREVIATIONS.iter().find(|(known, _)| *known == path);
        command.aliases(short.map_or(&[][..], |(_, names)| names))
    })
}

#[cfg(test)]
mod tests {
    use super::super::{Options, program, read};
    use super::*;

    /// Collects the paths of all commands that can be run.
    fn paths(command: &clap::Command, path: &str, all: &mut Vec<String>) {
        for command in command.get_subcommands() {
            let path = format!("{path} {}", command.get_name());
            paths(command, path.trim_start(), all);
            if !command.has_subcommands() || command.get_positionals().next().is_some() {
                all.push(path.trim_start().to_owned())
            }
        }
    }

    #[test]
    fn each_command_has_a_valid_example() {
        let mut all = Vec::new();
        paths(&program(), "", &mut all);
        let known = EXAMPLES.iter().map(|(path, _)| (*path).to_owned());
        let mut known: Vec<String> = known.collect();
        all.sort();
        known.sort();
        assert_eq!(all, known);
        for (path, example) in EXAMPLES {
            let start = example.find("reevectl").unwrap();
            let args = example[start..].trim_end_matches(')').split(' ');
            let read = read::<Options>(args.map(str::to_owned));
            assert!(read.is_ok(), "{example}: {read:?}");
            assert!(
                example.contains(path) || path.starts_with("auth"),
                "{example}"
            );
        }
    }

    #[test]
    fn etcdctls_abbreviations_still_work() {
        for (args, full) in [
            ("t", "txn"),
            ("do validate", "downgrade validate"),
            ("compa 5", "compaction"),
            ("ma host", "make-mirror"),
            ("lo a", "lock"),
            ("h", "help"),
            ("o", "options"),
            ("ch p", "check perf"),
            ("mo 1", "move-leader"),
            ("member r 1", "member remove"),
            ("member re 1", "member remove"),
            ("p a", "put"),
            ("au status", "auth status"),
            ("u list", "user list"),
            ("snap s f", "snapshot save"),
        ] {
            let args = std::iter::once("reevectl").chain(args.split(' '));
            let matches = program().try_get_matches_from(args).unwrap();
            let (mut path, mut rest) = (Vec::new(), &matches);
            while let Some((name, below)) = rest.subcommand() {
                path.push(name);
                rest = below;
            }
            assert_eq!(path.join(" "), full);
        }
    }
}
