//! The page files of a simulated member.

use super::{SimulatedDevice, SimulatedSource};
use reeve_engine::btree::StoreOptions;
use reeve_engine::pages::PageSource;
use reeve_engine::snapshot::PageFiles;
use std::io;
use std::path::{Path, PathBuf};

/// Page files on a simulated disk.
#[derive(Debug)]
pub struct SimulatedPageFiles {
    /// The simulated disk.
    pub device: SimulatedDevice,
    /// The path of the page file.
    pub path: PathBuf,
    /// The address space reserved for each page file.
    pub range_bytes: u64,
    /// The options for a new store.
    pub sizes: StoreOptions,
}

impl PageFiles for SimulatedPageFiles {
    fn path(&self) -> &Path {
        &self.path
    }

    fn sizes(&self) -> StoreOptions {
        self.sizes.clone()
    }

    fn source(&self, path: &Path) -> io::Result<Box<dyn PageSource>> {
        let source = SimulatedSource::new(&self.device, path.to_path_buf(), self.range_bytes)?;
        Ok(Box::new(source))
    }
}
