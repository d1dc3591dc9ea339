//! User credentials from flags or a password prompt.

use std::io::{BufRead, IsTerminal as _, Read as _, Write as _};
use std::process::{Command, Stdio};

/// Returns the user name and password from `--user` and `--password`. Calls `ask` if the password is missing.
///
/// # Errors
/// The error of `ask`.
pub fn login(
    user: Option<&str>,
    password: Option<&str>,
    ask: impl FnOnce() -> Result<String, String>,
) -> Result<Option<(String, String)>, String> {
    let Some(user) = user.filter(|user| !user.is_empty()) else {
        return Ok(None);
    };
    if let Some(password) = password.filter(|text| !text.is_empty()) {
        return Ok(Some((user.to_owned(), password.to_owned())));
    }
    if let Some((name, password)) = user.split_once(':') {
        return Ok(Some((name.to_owned(), password.to_owned())));
    }
    Ok(Some((user.to_owned(), ask()?)))
}

/// Prompts for a password without echoing it. Returns an empty string at EOF.
///
/// # Errors
/// Reading from stdin fails.
pub fn ask_password(prompt: &str) -> Result<String, String> {
    let _ = write!(std::io::stdout(), "{prompt}");
    let _ = std::io::stdout().flush();
    let terminal = std::io::stdin().is_terminal().then(RawMode::new).flatten();
    let mut input = std::io::stdin().lock();
    let read = match &terminal {
        Some(_) => read_raw_line(&mut input),
        None => {
            let mut line = Vec::new();
            input.read_until(b'\n', &mut line).map(|_| Some(line))
        }
    };
    drop(terminal);
    let _ = writeln!(std::io::stdout());
    match read {
        Ok(Some(line)) => {
            let line = String::from_utf8_lossy(&line);
            Ok(line.trim_end_matches(['\n', '\r']).to_owned())
        }
        // Ctrl-C: exit with the code for SIGINT.
        Ok(None) => std::process::exit(130),
        Err(error) => Err(format!("failed to ask password: {error}")),
    }
}

/// Reads a line from a terminal in raw mode; returns `None` on Ctrl-C. Handling Ctrl-C here ensures that echo is restored.
fn read_raw_line(input: &mut impl BufRead) -> std::io::Result<Option<Vec<u8>>> {
    const CTRL_C: u8 = 3;
    const CTRL_D: u8 = 4;
    const CTRL_U: u8 = 0x15;
    let mut line = Vec::new();
    for byte in input.bytes() {
        match byte? {
            CTRL_C => return Ok(None),
            b'\n' | b'\r' | CTRL_D => break,
            CTRL_U => line.clear(),
            // Backspace removes one whole UTF-8 character.
            8 | 0x7f => while line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {},
            byte => line.push(byte),
        }
    }
    Ok(Some(line))
}

/// Disables echo, line buffering and signal keys on the terminal until dropped.
struct RawMode {
    /// The previous settings, as printed by `stty -g`.
    settings: String,
}

impl RawMode {
    fn new() -> Option<Self> {
        let settings = stty(&["-g"])?.trim().to_owned();
        stty(&["-echo", "-icanon", "-isig", "min", "1", "time", "0"])?;
        Some(RawMode { settings })
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        stty(&[&self.settings]);
    }
}

fn stty(args: &[&str]) -> Option<String> {
    let mut stty = Command::new("stty");
    let output = stty.args(args).stdin(Stdio::inherit()).output().ok()?;
    let text = String::from_utf8(output.stdout).ok();
    text.filter(|_| output.status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_editing_keys_work() {
        let read = |mut text: &[u8]| read_raw_line(&mut text).unwrap();
        assert_eq!(
            read(b"x\x15secre\xc3\xa4\x7ft\rmore"),
            Some(b"secret".to_vec())
        );
        assert_eq!(read(b"\x7f\x04"), Some(Vec::new()));
        assert_eq!(read(b"secret\x03\n"), None);
    }
}
