//! Rows 1 to 4 and 18: rates, CPU and latency of puts and gets.

use reeve_bench::result::RunResult;

use crate::error::LabResult;
use crate::generator::{operation, server_cpu};
use crate::measure::{Figure, Lab, figure};
use crate::server::{Kind, Server, Setup};

/// The client configuration of etcd's official benchmark.
const MANY_CLIENTS: &str = "--conns 100 --clients 1000";

/// Row 18: one client immediately after startup, while the server is still preallocating its files.
pub(super) fn first_minute(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    let server = lab.server(kind)?;
    let seconds = lab.scale.stall_seconds;
    let workload = format!("put --warm-up 0s --duration {seconds}s");
    let result = lab.generator.run(&server, &workload)?;
    let latency = &operation(&result, "put")?.latency_us;
    figures.extend([
        figure("p50 us, one client, first minute", latency.p50),
        figure("p99 us, one client, first minute", latency.p99),
    ]);
    Ok(())
}

/// Row 1: durable puts from 1,000 clients and from one client.
pub(super) fn puts(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    let server = lab.server(kind)?;
    let seconds = lab.scale.seconds;
    let many = lab.generator.run(
        &server,
        &format!("put {MANY_CLIENTS} --duration {seconds}s"),
    )?;
    let one = lab
        .generator
        .run(&server, &format!("put --duration {seconds}s"))?;
    let reader = lab.generator.run(&server, "get --duration 2s --no-load")?;
    let (many_puts, one_put) = (operation(&many, "put")?, operation(&one, "put")?);
    figures.extend([
        figure("puts/s, 1,000 clients", many_puts.rate),
        figure("server CPU us per put, 1,000 clients", server_cpu(&many)),
        figure("p50 ms, 1,000 clients", many_puts.latency_us.p50 / 1e3),
        figure("p99 ms, 1,000 clients", many_puts.latency_us.p99 / 1e3),
        figure(
            "generator CPU us per put",
            many.generator.cpu_us_per_request,
        ),
        figure("puts/s, one client", one_put.rate),
        figure("p50 us, one client", one_put.latency_us.p50),
        figure("p99 us, one client", one_put.latency_us.p99),
        figure("server CPU us per put, one client", server_cpu(&one)),
        figure(
            "p50 us, one client's get",
            operation(&reader, "get")?.latency_us.p50,
        ),
    ]);
    Ok(())
}

fn get_figures(result: &RunResult, name: &str) -> LabResult<[Figure; 4]> {
    let gets = operation(result, "get")?;
    Ok([
        figure(&format!("{name} gets/s"), gets.rate),
        figure(&format!("{name} server CPU us per get"), server_cpu(result)),
        figure(&format!("{name} p50 ms"), gets.latency_us.p50 / 1e3),
        figure(&format!("{name} p99 ms"), gets.latency_us.p99 / 1e3),
    ])
}

/// Row 2: linearizable and serializable gets.
pub(super) fn gets(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    let seconds = lab.scale.seconds;
    let keys = lab.scale.keys.min(100_000);
    let common = format!("{MANY_CLIENTS} --duration {seconds}s --key-space-size {keys}");
    {
        let server = lab.server(kind)?;
        for (name, consistency) in [("linearizable", "l"), ("serializable", "s")] {
            let workload = format!("get {common} --consistency {consistency}");
            let result = lab.generator.run(&server, &workload)?;
            figures.extend(get_figures(&result, name)?);
        }
    }
    if lab.environment.processors >= 2 {
        let setup = Setup {
            processor: Some(0),
            ..Setup::default()
        };
        let server = lab.server_with(kind, setup, None)?;
        let puts = lab.generator.run_on(&server, &format!("put {common}"), 1)?;
        let gets = lab.generator.run_on(&server, &format!("get {common}"), 1)?;
        figures.push(figure("one core: puts/s", operation(&puts, "put")?.rate));
        figures.push(figure("one core: server CPU us per put", server_cpu(&puts)));
        figures.push(figure(
            "one core: linearizable gets/s",
            operation(&gets, "get")?.rate,
        ));
        figures.push(figure("one core: server CPU us per get", server_cpu(&gets)));
    }
    Ok(())
}

/// Row 3: put latency at 70 % of etcd's maximum rate.
pub(super) fn at_seventy_percent(
    lab: &Lab,
    kind: Kind,
    figures: &mut Vec<Figure>,
) -> LabResult<()> {
    let rate = lab.etcd_maximum()? * 0.7;
    let server = lab.server(kind)?;
    let seconds = lab.scale.seconds.max(2);
    let workload = format!("put {MANY_CLIENTS} --rate {rate:.0} --duration {seconds}s");
    let result = lab.generator.run(&server, &workload)?;
    let puts = operation(&result, "put")?;
    figures.extend([
        figure("puts/s wanted", rate),
        figure("puts/s", puts.rate),
        figure("p50 ms", puts.latency_us.p50 / 1e3),
        figure("p99 ms", puts.latency_us.p99 / 1e3),
        figure("p99.9 ms", puts.latency_us.p999 / 1e3),
        figure("server CPU us per put", server_cpu(&result)),
    ]);
    Ok(())
}

/// Row 4: puts in a three-member cluster.
pub(super) fn three_members(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    let setup = Setup {
        members: 3,
        ..Setup::default()
    };
    let server: Server = lab.server_with(kind, setup, None)?;
    let seconds = lab.scale.seconds;
    let workload = format!("put --conns 102 --clients 1020 --duration {seconds}s");
    let many = lab.generator.run(&server, &workload)?;
    let puts = operation(&many, "put")?;
    figures.extend([
        figure("puts/s, 1,020 clients", puts.rate),
        figure("CPU us per put, three servers", server_cpu(&many)),
        figure("p50 ms, 1,020 clients", puts.latency_us.p50 / 1e3),
        figure("p99 ms, 1,020 clients", puts.latency_us.p99 / 1e3),
    ]);
    // A follower forwards puts to the leader, so latency depends on which member the client uses.
    let (leader, follower) = server.leader_and_follower()?;
    for (name, endpoint) in [("at the leader", leader), ("at a follower", follower)] {
        let workload = format!("put --duration {seconds}s");
        let one = lab.generator.run_at(&server, &endpoint, &workload)?;
        let puts = operation(&one, "put")?;
        figures.extend([
            figure(&format!("p50 us, one client {name}"), puts.latency_us.p50),
            figure(&format!("p99 us, one client {name}"), puts.latency_us.p99),
            figure(
                &format!("CPU us per put, three servers, one client {name}"),
                server_cpu(&one),
            ),
        ]);
    }
    Ok(())
}
