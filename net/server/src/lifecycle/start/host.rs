//! The defaults of the `reeve` program that depend on its host. An embedded member has none of them.

use super::image;
use crate::config::Config;
use crate::runtime::default_route::default_host;
use std::io;
use std::path::PathBuf;

/// The container image sets this variable to `/`, the working directory of etcd's older images.
const FALLBACK_WORKDIR: &str = "REEVE_FALLBACK_WORKDIR";

/// The container image sets this variable to `/`.
const IMAGE_ROOT: &str = "REEVE_IMAGE_ROOT";

/// Completes the advertised URLs, and finds the data directory in a container.
///
/// # Errors
/// The working directory cannot be entered, or the member would serve an empty store next to existing data.
pub fn adapt_to_host(config: &mut Config) -> io::Result<()> {
    let detect = || {
        default_host().unwrap_or_else(|error| {
            crate::info!("failed to detect default host", "error" => error.to_string());
            None
        })
    };
    if let Some(host) = config.advertise_default_host(detect) {
        crate::info!("detected default host for advertise", "host" => host.to_string());
    }

    // Otherwise a member would serve an empty store next to the volume with its data.
    let data = config.data_directory();
    if let Some(fallback) = std::env::var_os(FALLBACK_WORKDIR).map(PathBuf::from)
        && !data.exists()
        && fallback.join(&data).is_dir()
    {
        std::env::set_current_dir(&fallback)?;
        crate::info!(
            "changed the working directory to the one that has the data directory",
            "path" => fallback.display().to_string(),
        );
    }
    match std::env::var_os(IMAGE_ROOT).filter(|root| !root.is_empty()) {
        Some(root) => image::place_data(config, root.as_ref()),
        None => Ok(()),
    }
}
