//! `--discovery-srv`: endpoints from the SRV records of a domain.

use crate::failure::Failure;
use crate::options::Globals;
use crate::output::print_stderr;
use reeve_platform::names::{Lookup, client_endpoints};

/// Returns the discovered endpoints, or none if no domain is set. Blocks during the DNS lookup.
pub(crate) fn endpoints(globals: &Globals, lookup: Lookup) -> Result<Vec<String>, Failure> {
    let domain = &globals.discovery_srv;
    if domain.is_empty() {
        return Ok(Vec::new());
    }
    let found = client_endpoints(domain, &globals.discovery_srv_name, lookup);
    let mut found = found.map_err(Failure::error)?;
    found.retain(|endpoint| {
        let is_wanted = endpoint.is_secure || globals.insecure_discovery;
        if !is_wanted {
            let url = endpoint.url();
            print_stderr(&format!("ignoring discovered insecure endpoint {url:?}"));
        }
        is_wanted
    });
    Ok(found.iter().map(|endpoint| endpoint.url()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{Options, read};
    use reeve_platform::names::Service;

    #[test]
    fn endpoints_come_from_srv_records() {
        let lookup: Lookup = |name| {
            let port = match name {
                "_etcd-client-ssl._tcp.example.org" => 1,
                "_etcd-client._tcp.example.org" => 2,
                "_etcd-client-one._tcp.example.org" => 3,
                _ => return Err("no such host".to_owned()),
            };
            Ok(vec![Service {
                target: "a.example.org".to_owned(),
                port,
                priority: 0,
                weight: 0,
            }])
        };
        let found = |flags: &[&str]| {
            let args = ["reevectl", "version"].iter().chain(flags);
            let options = read::<Options>(args.map(|word| (*word).to_owned())).unwrap();
            endpoints(&options.globals, lookup)
        };
        let domain = "--discovery-srv=example.org";
        let both = ["https://a.example.org:1", "http://a.example.org:2"];
        assert_eq!(found(&[domain]).unwrap(), both);
        let secure = found(&[domain, "--insecure-discovery=false"]);
        assert_eq!(secure.unwrap(), both[..1]);
        let one = found(&["-d", "example.org", "--discovery-srv-name=one"]);
        assert_eq!(one.unwrap(), ["http://a.example.org:3"]);
        assert_eq!(found(&[]).unwrap(), Vec::<String>::new());
        let missing = found(&["-d", "example.com"]).unwrap_err();
        let text = "dns lookup errors: no such host and no such host";
        assert_eq!(missing, Failure::error(text));
    }
}
