//! Measures one Valkey process that fsyncs every write. It has no replication and no history, so it shows what a durable write
//! costs at least.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::scenarios::{IDLE_TIME, KEYS, RATES, VALUE_BYTES, idle_figures, write_figures};
use super::usage;
use crate::error::{LabError, LabResult};
use crate::measure::Figure;
use crate::server::{allocated_bytes, free_port};

const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Keys that are loaded with one pipelined write.
const LOAD_BATCH: u64 = 500;

/// Dropping it kills the server and deletes its data.
struct Valkey {
    child: Child,
    directory: PathBuf,
}

impl Drop for Valkey {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = fs::remove_dir_all(&self.directory);
    }
}

fn failed(error: io::Error) -> LabError {
    LabError::Server(format!("Valkey: {error}"))
}

fn connect(port: u16) -> io::Result<BufReader<TcpStream>> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match TcpStream::connect(("127.0.0.1", port)) {
            Ok(stream) => return stream.set_nodelay(true).map(|()| BufReader::new(stream)),
            Err(error) if Instant::now() > deadline => return Err(error),
            Err(_) => sleep(Duration::from_millis(10)),
        }
    }
}

/// Sets the keys with these numbers, and waits for the responses.
fn set(connection: &mut BufReader<TcpStream>, numbers: std::ops::Range<u64>) -> io::Result<()> {
    let (value, mut requests) = ("v".repeat(VALUE_BYTES), Vec::new());
    for number in numbers.clone() {
        let key = number % KEYS;
        write!(
            requests,
            "*3\r\n$3\r\nSET\r\n$32\r\n{key:032}\r\n${VALUE_BYTES}\r\n{value}\r\n"
        )?;
    }
    connection.get_mut().write_all(&requests)?;
    for _ in numbers {
        let mut response = String::new();
        connection.read_line(&mut response)?;
        if response != "+OK\r\n" {
            return Err(io::Error::other(format!("SET returned {response:?}")));
        }
    }
    Ok(())
}

/// Measures the figures of the cluster scenario that apply to Valkey.
pub(super) fn measure(binary: &Path, data: &Path) -> LabResult<Vec<Figure>> {
    let (directory, port) = (
        data.join(format!("valkey-{}", std::process::id())),
        free_port()?,
    );
    fs::create_dir_all(&directory).map_err(LabError::file(&directory))?;
    let child = Command::new(binary)
        .args(["--bind", "127.0.0.1", "--port", &port.to_string()])
        .args([
            "--appendonly",
            "yes",
            "--appendfsync",
            "always",
            "--save",
            "",
            "--dir",
        ])
        .arg(&directory)
        .stdout(Stdio::null())
        .spawn();
    let child = child.map_err(failed)?;
    let server = Valkey { child, directory };
    let (pids, mut connection) = ([server.child.id()], connect(port).map_err(failed)?);
    for first in (0..KEYS).step_by(LOAD_BATCH as usize) {
        set(&mut connection, first..first + LOAD_BATCH).map_err(failed)?;
    }
    let (idle, ()) = usage::during(&pids, || {
        sleep(IDLE_TIME);
        Ok(())
    })?;
    let mut figures = idle_figures(idle, &pids, allocated_bytes(&server.directory)).to_vec();
    for (rate, seconds) in RATES {
        let (writes, start) = (rate * seconds, Instant::now());
        let write_on_time = |number: u64| {
            let due = start + Duration::from_secs_f64(number as f64 / rate as f64);
            sleep(due.saturating_duration_since(Instant::now()));
            set(&mut connection, number..number + 1).map_err(failed)
        };
        let (usage, ()) = usage::during(&pids, || (0..writes).try_for_each(write_on_time))?;
        figures.extend(write_figures(rate, usage, writes));
    }
    Ok(figures)
}
