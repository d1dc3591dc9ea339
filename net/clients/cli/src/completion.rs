//! Shell completion scripts.

use clap::{Command, ValueEnum};

/// A shell that has a completion script. These are the four that etcdctl supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    /// The Bourne-again shell.
    Bash,
    /// The friendly interactive shell.
    Fish,
    /// PowerShell.
    Powershell,
    /// The Z shell.
    Zsh,
}

/// Generates the completion script for a program.
#[must_use]
pub fn completion(program: &Command, shell: Shell) -> String {
    let generator = match shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Fish => clap_complete::Shell::Fish,
        Shell::Powershell => clap_complete::Shell::PowerShell,
        Shell::Zsh => clap_complete::Shell::Zsh,
    };
    let (name, mut script) = (program.get_name(), Vec::new());
    clap_complete::generate(generator, &mut program.clone(), name, &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Arg;
    use std::process::Command as Process;

    fn program() -> Command {
        let global = |name: &'static str| Arg::new(name).long(name).global(true);
        Command::new("tool").arg(global("server")).subcommand(
            Command::new("lease")
                .arg(global("all"))
                .subcommand(Command::new("grant").arg(Arg::new("ttl").long("ttl")))
                .subcommand(Command::new("list")),
        )
    }

    #[test]
    fn bash_completes_commands_and_flags() {
        let script = completion(&program(), Shell::Bash);
        let complete = |args: &[&str]| {
            let (line, last) = (args.join(" "), args.len() - 1);
            let (current, previous) = (args[last], args[last - 1]);
            let script = format!(
                "{script}\nCOMP_WORDS=({line})\nCOMP_CWORD={last}\n_tool tool {current} {previous}\necho ${{COMPREPLY[*]}}"
            );
            let output = Process::new("bash").args(["-c", &script]).output().unwrap();
            String::from_utf8(output.stdout).unwrap()
        };
        assert_eq!(complete(&["tool", "le"]), "lease\n");
        assert_eq!(complete(&["tool", "lease", "l"]), "list\n");
        let flags = complete(&["tool", "lease", "grant", "--"]);
        for flag in ["--ttl", "--all", "--server"] {
            assert!(flags.contains(flag), "{flags}");
        }
    }

    #[test]
    fn each_shell_has_a_script() {
        for shell in [Shell::Zsh, Shell::Fish, Shell::Powershell] {
            let script = completion(&program(), shell);
            for word in ["grant", "ttl", "server"] {
                assert!(script.contains(word), "{shell:?} {word}");
            }
        }
    }
}
