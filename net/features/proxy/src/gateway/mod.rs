//! `reeve gateway start`: a TCP proxy that forwards connections to cluster members.
//!
//! A client is rejected only if no member is reachable. On shutdown, active connections get a short grace period.

mod connection;
mod endpoints;

use crate::discovery::discover;
use crate::options::Gateway;
use crate::process::{ACCEPT_RETRY_DELAY, listen, stop_signal, with_host};
use connection::Connections;
use endpoints::{Endpoint, Endpoints};
use reeve_platform::log;
use reeve_platform::names::{Lookup, authority};
use reeve_platform::systemd;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, lookup_host};

/// How long shutdown waits for active connections.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// Runs the gateway until it receives a stop signal.
pub(crate) async fn run(options: Gateway, lookup: Lookup) -> Result<(), String> {
    if !options.trusted_ca_file.is_empty() {
        let text = "--trusted-ca-file would be ignored, because the gateway forwards TCP and verifies no certificates: remove it, and verify them in the clients and members";
        return Err(text.to_owned());
    }
    let mut stopped = pin!(stop_signal());
    let endpoints = tokio::select! {
        endpoints = find_endpoints(&options, lookup) => endpoints?,
        () = &mut stopped => return Ok(()),
    };

    let listener = listen(&options.listen_addr).await?;
    let endpoints = Arc::new(Endpoints::new(endpoints, options.retry_delay.0));
    log::info!(
        "ready to proxy client requests",
        "address" => options.listen_addr,
        "endpoints" => endpoints.names(),
    );
    systemd::notify(systemd::READY);

    let monitor = tokio::spawn(Arc::clone(&endpoints).monitor());
    let connections = Connections::new(endpoints);
    tokio::select! {
        () = stopped => {}
        () = accept(&listener, &connections) => {}
    }

    drop(listener);
    monitor.abort();
    connections.drain(SHUTDOWN_GRACE).await;
    Ok(())
}

/// The discovered endpoints or, without any, the configured ones.
async fn find_endpoints(options: &Gateway, lookup: Lookup) -> Result<Vec<Endpoint>, String> {
    let members = &options.members;
    let found = discover(
        &members.discovery_srv,
        &members.discovery_srv_name,
        members.insecure_discovery,
        lookup,
    );
    let found = found.await?;
    let endpoints = if found.is_empty() {
        let configured_urls = members.endpoints.iter().filter(|text| !text.is_empty());
        let read = configured_urls.map(|text| Endpoint::read(text));
        read.collect::<Result<Vec<_>, _>>()?
    } else {
        found
            .into_iter()
            .map(|member| Endpoint::new(member.service))
            .collect()
    };

    if endpoints.is_empty() {
        return Err("no endpoints found".to_owned());
    }
    reject_loop(&options.listen_addr, &endpoints).await?;
    Ok(endpoints)
}

async fn accept(listener: &TcpListener, connections: &Connections) {
    loop {
        match listener.accept().await {
            Ok((client, _)) => connections.spawn(client),
            Err(error) => {
                log::warn!("failed to accept a connection", "error" => error.to_string());
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Rejects endpoints that resolve to the gateway itself, which would loop forever.
async fn reject_loop(listen_address: &str, endpoints: &[Endpoint]) -> Result<(), String> {
    let listen_addresses = lookup_host(with_host(listen_address)).await;
    let listen_addresses = listen_addresses
        .map_err(|error| format!("failed to validate listen address {listen_address}: {error}"))?;
    let listen_addresses: Vec<_> = listen_addresses.collect();
    for endpoint in endpoints {
        let (host, port) = (&endpoint.service.target, endpoint.service.port);
        let found = lookup_host((host.as_str(), port)).await;
        let found =
            found.map_err(|error| format!("failed to resolve endpoint host {host}: {error}"))?;
        for address in found {
            let is_same = |ip: IpAddr| {
                ip == address.ip() || ip.is_unspecified() && address.ip().is_loopback()
            };
            if listen_addresses
                .iter()
                .any(|local| local.port() == port && is_same(local.ip()))
            {
                return Err(format!(
                    "SRV or endpoint ({}->{address}) should not resolve to the gateway listen addr ({listen_address})",
                    authority(host, port),
                ));
            }
        }
    }
    Ok(())
}
