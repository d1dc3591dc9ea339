//! The logging flags: outputs and file rotation.

use super::error::InvalidConfig;
use super::settings::Config;
use reeve_platform::log::{self, Rotation};

/// The maximum file size if `maxsize` is absent or 0, as in etcd.
const DEFAULT_MEGABYTES: u64 = 100;

/// Parses the rotation settings. Also returns the keys that have no effect.
fn parse_rotation(text: &str) -> Result<(Rotation, Vec<String>), InvalidConfig> {
    let parsed: serde_json::Value = serde_json::from_str(text)
        .map_err(|error| InvalidConfig::RotationSyntax(error.to_string()))?;
    let entries = match parsed {
        serde_json::Value::Null => serde_json::Map::new(),
        serde_json::Value::Object(entries) => entries,
        _ => return Err(InvalidConfig::RotationNotObject),
    };
    let mut rotation = Rotation {
        max_megabytes: DEFAULT_MEGABYTES,
        max_age_days: 0,
        max_backups: 0,
        is_compressed: false,
    };
    let mut unknown = Vec::new();
    for (key, value) in &entries {
        let wrong = || InvalidConfig::RotationValue {
            key: key.clone(),
            value: value.to_string(),
        };
        let number = || value.as_u64().ok_or_else(wrong);
        let switch = || value.as_bool().ok_or_else(wrong);
        match &*key.to_ascii_lowercase() {
            _ if value.is_null() => {}
            "maxsize" => rotation.max_megabytes = number()?,
            "maxage" => rotation.max_age_days = number()?,
            "maxbackups" => rotation.max_backups = number()?,
            // File names use UTC, like the log lines.
            "localtime" if !switch()? => {}
            "compress" => rotation.is_compressed = switch()?,
            // `filename` also has no effect, because `--log-outputs` sets the file.
            _ => unknown.push(key.clone()),
        }
    }
    if rotation.max_megabytes == 0 {
        rotation.max_megabytes = DEFAULT_MEGABYTES;
    }
    Ok((rotation, unknown))
}

impl Config {
    /// Whether a flag, a variable or the configuration file has a setting for the log.
    #[must_use]
    pub fn has_log_setting(&self) -> bool {
        let has_flag = self.given.iter().any(|flag| flag.starts_with("log"));
        // The former flag --debug sets the level too.
        has_flag || self.logging.log_level != log::Level::Info
    }

    /// The options for the logger.
    #[must_use]
    pub fn log_options(&self) -> log::Options {
        log::Options {
            level: self.logging.log_level,
            format: self.logging.log_format,
            outputs: self.logging.log_outputs.clone(),
            // Invalid settings were already rejected during validation.
            rotation: self.log_rotation().unwrap_or_default(),
        }
    }

    /// The rotation settings; `None` if rotation is disabled. The errors are etcd's.
    pub(super) fn log_rotation(&self) -> Result<Option<Rotation>, InvalidConfig> {
        self.read_log_rotation().map(|(rotation, _)| rotation)
    }

    /// Like [`Config::log_rotation`], but also returns the keys that have no effect.
    pub(super) fn read_log_rotation(
        &self,
    ) -> Result<(Option<Rotation>, Vec<String>), InvalidConfig> {
        if !self.logging.enable_log_rotation {
            return Ok((None, Vec::new()));
        }
        let streams = ["default", "stderr", "stdout"];
        let outputs = self.logging.log_outputs.iter();
        let files = outputs
            .filter(|output| !streams.contains(&&***output))
            .count();
        if files > 1 || (files == 0 && self.logging.log_outputs.len() < 2) {
            return Err(InvalidConfig::RotationWithoutFile);
        }
        let (rotation, unknown) = parse_rotation(&self.logging.log_rotation_config_json)?;
        Ok((Some(rotation), unknown))
    }
}
