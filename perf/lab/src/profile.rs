//! A flame graph of a server under load: `perf record -e cpu-clock`, folded and drawn by inferno.

use std::fs::{self, File};
use std::io::{BufWriter, ErrorKind};
use std::path::PathBuf;
use std::process::Command;

use inferno::collapse::Collapse;
use inferno::collapse::perf::{Folder, Options as FoldOptions};
use inferno::flamegraph::{Options, from_reader};
use reeve_bench::result::RunResult;

use crate::bench::Bench;
use crate::command::run;
use crate::error::{LabError, LabResult};
use crate::lab::{Lab, LabArguments, Product};
use crate::print_line;
use crate::server::Setup;

/// Samples per second, chosen not to be in lockstep with common timer rates.
const FREQUENCY: &str = "499";

/// The unwinding method for perf. Go keeps frame pointers, whereas optimized Rust needs DWARF.
fn call_graph(product: Product) -> &'static str {
    match product {
        Product::Etcd => "fp",
        _ => "dwarf,16384",
    }
}

/// Fails with installation instructions if `perf` cannot run.
fn check_perf(perf: &str) -> LabResult<()> {
    let problem = match Command::new(perf).arg("--version").output() {
        Ok(output) if output.status.success() => return Ok(()),
        // Some distributions install `perf` as a wrapper script, which fails if there is no build for the running kernel.
        Ok(output) => {
            let errors = String::from_utf8_lossy(&output.stderr);
            format!("{perf} does not run: {}", errors.trim())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => format!("{perf} is not installed"),
        Err(error) => format!("{perf} does not run: {error}"),
    };
    Err(LabError::Unsupported(format!(
        "{problem}; profiling requires Linux perf: install linux-perf on Debian, linux-tools-generic on \
         Ubuntu or perf on Fedora"
    )))
}

/// Profiles a fresh server under `workload` and writes the flame graph to `perf/out/`.
pub(crate) fn profile(
    arguments: &LabArguments,
    product: Product,
    seconds: u64,
    workload: &[String],
) -> LabResult<()> {
    check_perf("perf")?;
    let output = PathBuf::from("perf/out");
    fs::create_dir_all(&output).map_err(LabError::file(&output))?;
    let lab = &Lab::new(arguments, &[product])?;
    let bench = Bench { lab, product };
    let server = bench.start(Setup::members(1))?;
    // The workload runs longer than the sampling, which starts once the load is steady.
    let words = format!("{} --duration {}s", workload.join(" "), seconds + 3);
    let load = bench.spawn(&server, &server.endpoints(), &words)?;
    std::thread::sleep(std::time::Duration::from_secs(2));
    let data = output.join("perf.data");
    let pids: Vec<String> = server.pids().iter().map(u32::to_string).collect();
    run(Command::new("perf")
        .args(["record", "-e", "cpu-clock", "-F", FREQUENCY])
        .args(["--call-graph", call_graph(product)])
        .args(["-p", &pids.join(","), "-o"])
        .arg(&data)
        .args(["--", "sleep", &seconds.to_string()]))?;
    let result: RunResult = load.finish()?;
    // Use `--no-inline`, because perf takes minutes to resolve inlined functions.
    let script = ["script", "--no-inline", "-i"];
    let script = run(Command::new("perf").args(script).arg(&data))?;
    let mut folded = Vec::new();
    Folder::from(FoldOptions::default())
        .collapse(script.as_bytes(), &mut folded)
        .map_err(LabError::file("perf script"))?;
    let name = workload.first().map_or("load", String::as_str);
    let svg_path = output.join(format!("{product}-{name}.svg").to_lowercase());
    let file = File::create(&svg_path).map_err(LabError::file(&svg_path))?;
    let mut options = Options::default();
    options.title = format!("{product} under {}", workload.join(" "));
    from_reader(&mut options, folded.as_slice(), BufWriter::new(file))
        .map_err(|error| LabError::Command(format!("flame graph: {error}")))?;
    let cpu = result.server_cpu_us().unwrap_or(0.0);
    print_line(format!(
        "{:.0}/s at {cpu:.1} us of server CPU per request",
        result.total_rate()
    ));
    print_line(format!("{}", svg_path.display()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check_perf;

    #[test]
    fn missing_perf_error_names_the_package() {
        let error = check_perf("missing-perf").err().map(|e| e.to_string());
        let text = error.unwrap_or_default();
        assert!(text.contains("missing-perf is not installed"), "{text}");
        assert!(text.contains("linux-perf"), "{text}");
        assert!(check_perf("false").is_err());
    }
}
