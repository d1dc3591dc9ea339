//! Finds the address of the host's default route in the kernel's routing table (rtnetlink(7)), and chooses as etcd does.

use nix::libc::{
    AF_INET, AF_INET6, IFA_ADDRESS, IFA_LOCAL, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR,
    RT_SCOPE_LINK, RT_TABLE_MAIN, RTA_OIF, RTA_PREFSRC, RTM_GETADDR, RTM_GETROUTE, RTN_UNICAST,
};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::IpAddr;

/// The sizes of `nlmsghdr`, `rtmsg`, `ifaddrmsg` and `rtattr`.
const HEADER_BYTES: usize = 16;
const ROUTE_BYTES: usize = 12;
const ADDRESS_BYTES: usize = 8;
const ATTRIBUTE_BYTES: usize = 4;

/// The kernel's limit on one datagram of a dump.
const DATAGRAM_BYTES: usize = 32 << 10;

/// The address of the IPv4 default route, or else that of the IPv6 one. `None` if the host has neither.
///
/// # Errors
/// The table cannot be read, for example because a sandbox forbids netlink sockets.
pub(crate) fn default_host() -> io::Result<Option<IpAddr>> {
    match host_of_family(AF_INET as u8)? {
        Some(host) => Ok(Some(host)),
        None => host_of_family(AF_INET6 as u8),
    }
}

fn host_of_family(family: u8) -> io::Result<Option<IpAddr>> {
    // Of several default routes, etcd takes the last, which has the highest metric.
    let is_default = |route: &[u8]| matches!(route, [of, 0, _, _, RT_TABLE_MAIN, _, _, RTN_UNICAST, ..] if *of == family);
    let Some(route) = dump(RTM_GETROUTE, family, is_default)?.pop() else {
        return Ok(None);
    };
    if let Some(source) = attribute(&route, ROUTE_BYTES, RTA_PREFSRC) {
        return Ok(ip_address(source));
    }

    // A route without a preferred source stands for the first address of its interface. A link-local IPv6 address is of no use to
    // another host without its zone.
    let interface = attribute(&route, ROUTE_BYTES, RTA_OIF);
    let is_candidate = |address: &[u8]| {
        let needs_zone = family == AF_INET6 as u8 && address.get(3) == Some(&RT_SCOPE_LINK);
        address.get(4..8) == interface && !needs_zone
    };
    let addresses = dump(RTM_GETADDR, family, is_candidate)?;
    Ok(addresses.first().and_then(|first| {
        // On a point-to-point link, `IFA_ADDRESS` is that of the other end.
        let find = |kind| attribute(first, ADDRESS_BYTES, kind);
        ip_address(find(IFA_LOCAL).or(find(IFA_ADDRESS))?)
    }))
}

/// Reads one of the kernel's tables, and returns the matching entries without their message headers.
fn dump(table: u16, family: u8, matches: impl Fn(&[u8]) -> bool) -> io::Result<Vec<Vec<u8>>> {
    let (domain, flags) = (AddressFamily::NETLINK, SocketFlags::CLOEXEC);
    let mut socket = File::from(socket_with(domain, SocketType::RAW, flags, None)?);

    let mut request = [0; HEADER_BYTES + 4];
    let length = request.len() as u32;
    request[..4].copy_from_slice(&length.to_ne_bytes());
    request[4..6].copy_from_slice(&table.to_ne_bytes());
    request[6..8].copy_from_slice(&((NLM_F_REQUEST | NLM_F_DUMP) as u16).to_ne_bytes());
    request[HEADER_BYTES] = family;
    socket.write_all(&request)?;

    let malformed = || io::Error::other("unexpected netlink response");
    let (mut entries, mut datagram) = (Vec::new(), vec![0; DATAGRAM_BYTES]);
    loop {
        let received = socket.read(&mut datagram)?;
        let mut rest = &datagram[..received];
        while let [a, b, c, d, e, f, ..] = *rest {
            let length = u32::from_ne_bytes([a, b, c, d]) as usize;
            let entry = rest.get(HEADER_BYTES..length).ok_or_else(malformed)?;
            match i32::from(u16::from_ne_bytes([e, f])) {
                NLMSG_DONE => return Ok(entries),
                NLMSG_ERROR => return Err(malformed()),
                _ => entries.extend(matches(entry).then(|| entry.to_vec())),
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

/// The value of an entry's attribute. The attributes follow `fixed_bytes` of other fields.
fn attribute(entry: &[u8], fixed_bytes: usize, kind: u16) -> Option<&[u8]> {
    let mut rest = entry.get(fixed_bytes..)?;
    while let [a, b, c, d, ..] = *rest {
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let value = rest.get(ATTRIBUTE_BYTES..length)?;
        if u16::from_ne_bytes([c, d]) == kind {
            return Some(value);
        }
        rest = rest.get(length.next_multiple_of(4)..)?;
    }
    None
}

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
