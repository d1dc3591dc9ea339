//! `reeve-bench versus replay`: replays a trace on etcd and on Reeve, at the requested speed and then as fast as possible.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use serde::Serialize;

use super::options::VersusOptions;
use super::summary::Summary;
use crate::arguments::default_run_options;
use crate::cluster::{Binary, Cluster, reserve_ports, temporary_directory};
use crate::environment::Environment;
use crate::error::{BenchResult, check_stop};
use crate::files::{check_writable, to_json, write};
use crate::replay::{Column, Destination, Playback, Report, Script};
use crate::report::{html, printer};

const DEFAULT_REPORT: &str = "replay.html";

const CAVEAT: &str = "All members and the load generator share this host's cores and disk. CPU, memory and disk writes are sums over all members.";

#[derive(Serialize)]
struct Json<'a> {
    members: u16,
    environment: &'a Environment,
    warning: Option<&'a str>,
    #[serde(flatten)]
    report: &'a Report<'a>,
}

pub(super) fn run(
    options: &VersusOptions,
    script: &Script,
    binaries: [&Binary; 2],
    summary: &Summary,
    stop: &Arc<AtomicBool>,
) -> BenchResult<()> {
    let page = options.html.as_deref().unwrap_or(Path::new(DEFAULT_REPORT));
    check_writable(page)?;
    printer::line(script.description());
    let speed = script.options.speed;
    let mut report = Report {
        trace: script,
        servers: Vec::new(),
    };
    for binary in binaries {
        report.servers.push(Column {
            name: binary.name.clone(),
            run: replay_on(binary, options, script, speed, stop)?,
            full_speed: None,
        });
    }
    // The first replays keep their results if one of these cannot start.
    let mut columns = report
        .servers
        .iter_mut()
        .zip(binaries)
        .filter(|_| speed.is_finite());
    let repeated = columns.try_for_each(|(column, binary)| {
        column.full_speed = Some(replay_on(binary, options, script, f64::INFINITY, stop)?);
        Ok(())
    });
    printer::line(format!("\n{}\n{CAVEAT}", report.text()));
    let warning = summary.warning.as_deref();
    warning.into_iter().for_each(printer::line);
    let mut body = html::paragraph("", &format!("{}. {CAVEAT}", summary.heading()));
    body.extend(warning.map(html::banner));
    let title = format!("Replay on {}", summary.servers.join(" and "));
    write(page, &html::page(&title, &(body + &report.html())))?;
    printer::line(format!("report: {}", page.display()));
    if let Some(path) = &options.json {
        let json = Json {
            members: summary.members,
            environment: &summary.environment,
            warning,
            report: &report,
        };
        write(path, &to_json(&json)?)?;
    }
    report.check().and(repeated)
}

/// Each replay gets a new cluster, which has the host to itself.
fn replay_on(
    binary: &Binary,
    options: &VersusOptions,
    script: &Script,
    speed: f64,
    stop: &Arc<AtomicBool>,
) -> BenchResult<Playback> {
    check_stop(stop)?;
    let pace = if speed.is_finite() {
        format!("for {:.0} s", script.duration(speed).as_secs_f64())
    } else {
        "at full speed".to_owned()
    };
    printer::line(format!(
        "{}: loading the keys, then replaying {pace}",
        binary.name
    ));
    let directory = temporary_directory(&options.dir)?;
    let ports = reserve_ports(options.first_port, 2 * options.members)?;
    let cluster = Cluster::start(
        binary,
        directory.path(),
        &ports,
        &script.server_flags(),
        stop,
    )?;
    let mut run = default_run_options()?;
    cluster.set_target(&mut run.target);
    Destination::connect(&run)?.replay(script, speed, &mut (), stop)
}
