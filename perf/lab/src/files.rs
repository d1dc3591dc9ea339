//! Reads and writes files, with their paths in the errors.

use std::fs;
use std::path::Path;

use serde::de::DeserializeOwned;
use tempfile::TempDir;

use crate::error::{LabError, LabResult};

pub(crate) fn read(path: &Path) -> LabResult<String> {
    fs::read_to_string(path).map_err(LabError::file(path))
}

pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> LabResult<T> {
    serde_json::from_str(&read(path)?).map_err(|error| LabError::file(path)(error.into()))
}

pub(crate) fn write(path: &Path, text: &str) -> LabResult<()> {
    fs::write(path, text).map_err(LabError::file(path))
}

pub(crate) fn temporary_directory(parent: &Path) -> LabResult<TempDir> {
    tempfile::tempdir_in(parent).map_err(LabError::file(parent))
}
