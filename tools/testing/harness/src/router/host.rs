//! A network namespace whose only link is a TUN device. It has no name, so nothing remains after a test that was killed.
#![allow(
    unsafe_code,
    reason = "unshare(2) and the ioctl that creates a TUN device"
)]

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::process::Command;
use std::sync::Arc;
use std::thread;

use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};

use crate::server::Launch;

/// The first three bytes of each address. RFC 5737 reserves them for documentation.
const SUBNET: [u8; 3] = [192, 0, 2];

const DEVICE: &str = "router";

/// From `linux/if_tun.h`.
const TUNSETIFF: Opcode = opcode::write::<i32>(b'T', 202);
const IFF_TUN: u16 = 0x0001;
const IFF_NO_PI: u16 = 0x1000;

/// `struct ifreq`, with the flags as the member of its union.
#[repr(C, align(8))]
struct InterfaceRequest {
    name: [u8; 16],
    flags: u16,
    rest: [u8; 22],
}

/// One host of a [`Router`](super::Router).
pub struct Host {
    namespace: File,
    pub address: Ipv4Addr,
}

impl Host {
    /// Creates the host with this index. Also returns the router's end of its device.
    pub(super) fn new(index: usize) -> io::Result<(Host, Arc<File>)> {
        let [a, b, c] = SUBNET;
        let address = Ipv4Addr::new(a, b, c, u8::try_from(index + 1).expect("too many hosts"));

        // A namespace belongs to a thread, and to the processes that it starts.
        let create = move || {
            // SAFETY: only `UnshareFlags::FILES` can invalidate the descriptors of other threads.
            unsafe { unshare_unsafe(UnshareFlags::NEWNET) }?;
            let namespace = File::open("/proc/thread-self/ns/net")?;
            let device = create_device()?;

            ip("link set lo up")?;
            // The long queue keeps a busy machine from adding losses.
            ip(&format!("link set {DEVICE} txqueuelen 20000 up"))?;
            ip(&format!("address add {address}/32 dev {DEVICE}"))?;
            // Results must not depend on the machine's default algorithm.
            set_route("cubic")?;
            Ok((Host { namespace, address }, Arc::new(device)))
        };
        thread::spawn(create)
            .join()
            .expect("failed to create the host")
    }

    /// Runs `action` on this host. Its sockets and child processes stay there.
    pub fn enter<T: Send>(&self, action: impl FnOnce() -> T + Send) -> T {
        let inside = || {
            let kind = Some(LinkNameSpaceType::Network);
            move_into_link_name_space(self.namespace.as_fd(), kind).expect("setns failed");
            action()
        };
        let outcome = thread::scope(|scope| scope.spawn(inside).join());
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Selects the congestion control algorithm of new connections, instead of CUBIC.
    pub fn set_congestion_control(&self, algorithm: &str) {
        self.enter(|| set_route(algorithm))
            .expect("failed to change the route");
    }

    /// Makes a server listen on ports 2379 and 2380 of this host. Start it inside [`Host::enter`].
    pub fn listen(&self, launch: Launch) -> Launch {
        launch
            .argument(format!("--listen-client-urls=http://{}", self.endpoint()))
            .argument(format!(
                "--advertise-client-urls=http://{}",
                self.endpoint()
            ))
            .argument(format!("--listen-peer-urls={}", self.peer_url()))
    }

    /// The client endpoint of the server on this host.
    pub fn endpoint(&self) -> String {
        format!("{}:2379", self.address)
    }

    /// The peer URL of the server on this host.
    pub fn peer_url(&self) -> String {
        format!("http://{}:2380", self.address)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // This fails the router's reads, which ends its threads.
        let _ = self.enter(|| ip(&format!("link delete {DEVICE}")));
    }
}

/// The index of the host that an IPv4 packet is for.
pub(super) fn destination(packet: &[u8]) -> Option<usize> {
    let (host, subnet) = packet.get(16..20)?.split_last()?;
    let is_routable = packet[0] >> 4 == 4 && subnet == SUBNET;
    usize::from(*host).checked_sub(1).filter(|_| is_routable)
}

fn create_device() -> io::Result<File> {
    let device = File::options()
        .read(true)
        .write(true)
        .open("/dev/net/tun")?;
    let mut request = InterfaceRequest {
        name: [0; 16],
        flags: IFF_TUN | IFF_NO_PI,
        rest: [0; 22],
    };
    request.name[..DEVICE.len()].copy_from_slice(DEVICE.as_bytes());

    // SAFETY: `TUNSETIFF` reads and writes one `struct ifreq` of 40 bytes, which `request` is, and keeps no pointer to it.
    unsafe { ioctl(&device, Updater::<TUNSETIFF, _>::new(&mut request)) }?;
    Ok(device)
}

fn set_route(congestion_control: &str) -> io::Result<()> {
    let [a, b, c] = SUBNET;
    ip(&format!(
        "route replace {a}.{b}.{c}.0/24 dev {DEVICE} congctl {congestion_control}"
    ))
}

fn ip(arguments: &str) -> io::Result<()> {
    let output = Command::new("ip").args(arguments.split(' ')).output()?;
    if output.status.success() {
        return Ok(());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("ip {arguments}: {error}")))
}
