//! Who a user of the tools says to be.

use std::io::{BufRead, IsTerminal as _, Read as _, Write as _};
use std::process::{Command, Stdio};

/// Name and password, by the flags `--user` and `--password`; `ask` gives one that is missing.
///
/// # Errors
/// Those of `ask`.
pub fn login(
    user: Option<&str>,
    password: Option<&str>,
    ask: impl FnOnce() -> Result<String, String>,
) -> Result<Option<(String, String)>, String> {
    let Some(user) = user.filter(|user| !user.is_empty()) else {
        return Ok(None);
    };
    if let Some(password) = password.filter(|it| !it.is_empty()) {
        return Ok(Some((user.to_owned(), password.to_owned())));
    }
    if let Some((name, password)) = user.split_once(':') {
        return Ok(Some((name.to_owned(), password.to_owned())));
    }
    Ok(Some((user.to_owned(), ask()?)))
}

/// Asks for a secret, which is not shown while it is typed. At the end of the input it is empty.
///
/// # Errors
/// Nothing can be read; the text says why.
pub fn ask_password(prompt: &str) -> Result<String, String> {
    let _ = write!(std::io::stdout(), "{prompt}");
    let _ = std::io::stdout().flush();
    let terminal = std::io::stdin().is_terminal().then(Quiet::new).flatten();
    let mut input = std::io::stdin().lock();
    let read = match &terminal {
        Some(_) => typed(&mut input),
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
        // As if the terminal had sent the signal.
        Ok(None) => std::process::exit(130),
        Err(error) => Err(format!("failed to ask password: {error}")),
    }
}

/// A line from a terminal that leaves everything to the reader; nothing after Ctrl-C. So nobody is left with a terminal that does
/// not show what is typed.
fn typed(input: &mut impl BufRead) -> std::io::Result<Option<Vec<u8>>> {
    const CTRL_C: u8 = 3;
    const CTRL_D: u8 = 4;
    const CTRL_U: u8 = 0x15;
    let mut line = Vec::new();
    for byte in input.bytes() {
        match byte? {
            CTRL_C => return Ok(None),
            b'\n' | b'\r' | CTRL_D => break,
            CTRL_U => line.clear(),
            // A letter may have several bytes, of which the first tells.
            8 | 0x7f => while line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {},
            byte => line.push(byte),
        }
    }
    Ok(Some(line))
}

/// A terminal that shows nothing and gives out each byte, as long as this lives.
struct Quiet {
    /// As stty(1) knows them.
    settings: String,
}

impl Quiet {
    fn new() -> Option<Self> {
        let settings = stty(&["-g"])?.trim().to_owned();
        stty(&["-echo", "-icanon", "-isig", "min", "1", "time", "0"])?;
        Some(Quiet { settings })
    }
}

impl Drop for Quiet {
    fn drop(&mut self) {
        stty(&[&self.settings]);
    }
}

fn stty(words: &[&str]) -> Option<String> {
    let mut stty = Command::new("stty");
    let told = stty.args(words).stdin(Stdio::inherit()).output().ok()?;
    let text = String::from_utf8(told.stdout).ok();
    text.filter(|_| told.status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_typed_can_be_mended() {
        let read = |mut text: &[u8]| typed(&mut text).unwrap();
        assert_eq!(
            read(b"x\x15secre\xc3\xa4\x7ft\rmore"),
            Some(b"secret".to_vec())
        );
        assert_eq!(read(b"\x7f\x04"), Some(Vec::new()));
        assert_eq!(read(b"secret\x03\n"), None);
    }
}
