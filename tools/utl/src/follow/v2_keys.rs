//! Keys of the v2 API, which neither a snapshot nor a watch of a running etcd contains.

use super::report::Report;
use crate::v2_copy::V2Api;
use reeve_cli::client::{Address, Connection};
use reeve_datadir::failure::Failure;
use reeve_v2::client::ClientError;
use serde_json::Value;

const REMEDY: &str = "To keep them, stop etcd and pass its data directory as --from";

/// Fails if an endpoint serves v2 keys, or protects its v2 API with credentials of its own.
pub(super) async fn refuse_to_omit(
    connection: &Connection,
    endpoints: &[String],
    report: &mut Report,
) -> Result<(), Failure> {
    let addresses = endpoints
        .iter()
        .flat_map(|text| Address::read(text, connection.is_secure));
    for address in addresses.filter(|address| address.socket.is_none()) {
        let scheme = if address.is_secure { "https" } else { "http" };
        let api = V2Api::new(connection, format!("{scheme}://{}", address.authority));
        let root = api.request("GET", "keys/", &[]).await;

        let has_keys = match root.and_then(|reply| reply.decode::<Value>()) {
            Ok(root) => root["node"]["nodes"].is_array(),
            Err(error) => matches!(error, ClientError::Api(_)),
        };
        if has_keys {
            return Err(Failure::Arguments(format!(
                "etcd has v2 keys, which cannot be copied while it runs. {REMEDY}. To leave them behind, pass --without-v2-keys"
            )));
        }
    }

    // A listing omits hidden keys, and other listeners may serve the v2 API.
    report.info(&format!(
        "warning: keys of the v2 API are not copied from a running etcd, and these endpoints list none. {REMEDY}"
    ));
    Ok(())
}
