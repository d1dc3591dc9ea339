//! The context that all commands receive.

use crate::client::Client;
use crate::failure::Failure;
use crate::options::Globals;
use crate::output::Display;
use std::time::Duration;

/// The global flags, from which clients and output settings are derived.
pub(crate) struct Context {
    pub(crate) globals: Globals,
}

impl Context {
    pub(crate) fn display(&self) -> Result<Display, Failure> {
        Display::new(&self.globals)
    }

    /// Returns a client and the output settings.
    pub(crate) async fn connect(&self) -> Result<(Client, Display), Failure> {
        let display = self.display()?;
        let client = Client::new(&self.globals, &self.globals.endpoints).await?;
        Ok((client, display))
    }

    /// Like [`Context::connect`], for a long-running command that waits out outages of up to `timeout`.
    pub(crate) async fn connect_retrying(
        &self,
        timeout: Duration,
    ) -> Result<(Client, Display), Failure> {
        let display = self.display()?;
        let client = Client::retrying(&self.globals, &self.globals.endpoints, timeout).await?;
        Ok((client, display))
    }
}
