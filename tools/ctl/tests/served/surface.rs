//! Checks that `reevectl` and `reeveutl` have every command and flag of etcd's tools, and that their pages in docs/reference match
//! their `--help`. `REEVE_WRITE_DOCS=1 cargo test --workspace --test served surface` regenerates the tables.

use crate::servers::{command, oracle, workspace_binary};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

/// The markers around the generated section of a page.
const BEGIN: &str =
    "<!-- tools: written by REEVE_WRITE_DOCS=1 cargo test --workspace --test served surface -->\n";
const END: &str = "<!-- end of tools -->\n";

/// The flags of each command. The empty command is the program itself.
type Commands = BTreeMap<String, BTreeSet<String>>;

/// Collects commands and flags from a program's help, recursively.
fn read(program: &Path, path: &str, found: &mut Commands) {
    let mut help = command(program);
    help.args(path.split_whitespace()).arg("--help");
    let output = help.output().unwrap();
    assert!(
        output.status.success(),
        "{program:?} {path} --help: {output:?}"
    );
    let text = String::from_utf8(output.stdout).unwrap();
    found.insert(path.trim().to_owned(), flags(&text));
    let mut in_commands_section = false;
    for line in text.lines() {
        if !line.starts_with(' ') {
            in_commands_section = line
                .trim_end_matches(':')
                .to_lowercase()
                .ends_with("commands");
            continue;
        }
        let name = line.split_whitespace().next().unwrap_or_default();
        if in_commands_section
            && name != "help"
            && line.starts_with("  ")
            && !line.starts_with("   ")
        {
            read(program, &format!("{path} {name}"), found);
        }
    }
}

/// The flags in a help text, each at the start of a line.
fn flags(text: &str) -> BTreeSet<String> {
    let lines = text.lines().map(str::trim_start);
    let lines = lines.filter(|line| line.starts_with('-'));
    let names = lines.filter_map(|line| Some(line.split_once("--")?.1));
    let names = names.map(|name| name.split([' ', '[', '=']).next().unwrap_or_default());
    let is_flag = |name: &&str| !name.is_empty() && !name.starts_with('-') && *name != "help";
    names.filter(is_flag).map(str::to_owned).collect()
}

/// The commands of a program. Global flags are listed under the program itself.
fn commands(program: &Path) -> Commands {
    let mut found = Commands::new();
    read(program, "", &mut found);
    let mut options = command(program);
    let options = options.arg("options").output().unwrap();
    if options.status.success() {
        let text = String::from_utf8(options.stdout).unwrap();
        found.entry(String::new()).or_default().extend(flags(&text));
    }
    // Global flags may be repeated in each command's help.
    let all = found[""].clone();
    for (path, flags) in &mut found {
        flags.retain(|flag| path.is_empty() || !all.contains(flag));
    }
    found
}

/// The first line of a command's help.
fn summary(program: &Path, path: &str) -> String {
    let mut help = command(program);
    let help = help.args(path.split_whitespace()).arg("--help");
    let text = String::from_utf8(help.output().unwrap().stdout).unwrap();
    let first = text.lines().next().unwrap_or_default();
    first.trim_end_matches('.').to_owned()
}

/// The commands and flags of `etcd_commands` that `reeve_commands` lacks.
fn missing(etcd_commands: &Commands, reeve_commands: &Commands) -> Vec<String> {
    let mut missing = Vec::new();
    for (path, flags) in etcd_commands {
        match reeve_commands.get(path) {
            Some(own) => {
                let lacking = flags.difference(own);
                missing.extend(lacking.map(|flag| format!("{path} --{flag}")));
            }
            None => missing.push(path.clone()),
        }
    }
    missing
}

/// One row per command. Commands and flags that etcd's tool does not have are bold.
fn table(program: &Path, etcd_commands: &Commands, reeve_commands: &Commands) -> String {
    let marked = |name: &str, is_in_etcd: bool| {
        let bold = if is_in_etcd { "" } else { "**" };
        format!("{bold}`{name}`{bold}")
    };
    let mut text = "\n| Command | Description | Flags |\n| --- | --- | --- |\n".to_owned();
    for (path, flags) in reeve_commands {
        let etcd_flags = etcd_commands.get(path);
        let flags = flags.iter().map(|flag| {
            let is_in_etcd = etcd_flags.is_some_and(|etcd_flags| etcd_flags.contains(flag));
            marked(&format!("--{flag}"), is_in_etcd)
        });
        let flags = flags.collect::<Vec<_>>().join(", ");
        let (name, summary) = if path.is_empty() {
            ("all".to_owned(), "Global flags".to_owned())
        } else {
            (marked(path, etcd_flags.is_some()), summary(program, path))
        };
        writeln!(text, "| {name} | {summary} | {flags} |").unwrap();
    }
    text + "\n"
}

#[test]
fn the_tools_have_all_commands_and_flags_of_etcds_tools() {
    for (etcd_tool, tool) in [("etcdctl", "reevectl"), ("etcdutl", "reeveutl")] {
        let (Some(etcd_program), Some(program)) = (oracle(etcd_tool), workspace_binary(tool))
        else {
            return;
        };
        let (etcd_commands, reeve_commands) = (commands(&etcd_program), commands(&program));
        assert_eq!(
            missing(&etcd_commands, &reeve_commands),
            Vec::<String>::new(),
            "{tool}"
        );
        let table = table(&program, &etcd_commands, &reeve_commands);
        let name = format!("docs/reference/{tool}.md");
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../..")
            .join(&name);
        let page = std::fs::read_to_string(&path).unwrap();
        let (before, rest) = page.split_once(BEGIN).unwrap();
        let (old, after) = rest.split_once(END).unwrap();
        if std::env::var_os("REEVE_WRITE_DOCS").is_some() {
            std::fs::write(&path, format!("{before}{BEGIN}{table}{END}{after}")).unwrap();
        } else {
            assert_eq!(old, table, "{name} is out of date: {BEGIN}");
        }
    }
}
