//! Compares how Reeve and etcd interpret configuration files, environment variables and flags.
//!
//! `etcd.json` holds etcd 3.7.5's result for each case, on the network of `host`.
//! To regenerate it, run `REEVE_WRITE_SETTINGS=1 cargo test --workspace --test
//! end_to_end settings::etcd`.

mod cases;
mod clients;
mod differences;
mod effects;
mod etcd;
mod host;
mod installers;
mod restrictions;
mod sources;
mod versions;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use reeve_net::config::{self, Config, ConfigError, Outcome};
use reeve_net::log::Level;
use serde_json::{Map, Value, json};

use cases::Case;

/// Results by case name. Each is an object with either the non-default settings, or the exit code and message of a startup error.
type Results = BTreeMap<String, Value>;

fn expected_results() -> Results {
    let text = include_str!("etcd.json");
    serde_json::from_str(text).expect("invalid etcd.json")
}

fn settings_of(config: &Config) -> Map<String, Value> {
    let value = |value: &dyn reeve_net::log::LogValue| {
        let mut text = String::new();
        value.push_json(&mut text);
        serde_json::from_str(&text).expect("invalid JSON")
    };
    let fields = config.described();
    let fields = fields
        .iter()
        .map(|(name, field)| ((*name).to_string(), value(&**field)));
    fields.collect()
}

/// Reeve's result for a case, and its warnings.
fn reeve(case: &Case, folder: &Path) -> (Value, Vec<String>) {
    let mut arguments: Vec<String> = case.arguments.iter().map(ToString::to_string).collect();
    arguments.extend(
        case.file_in(folder)
            .map(|path| format!("--config-file={}", path.display())),
    );
    let environment = case.environment.iter();
    let environment = environment.map(|(name, value)| (name.to_string(), value.to_string()));
    let refusal = |exit: u8, text: &str| json!({ "exit": exit, "text": text });
    match config::load(&arguments, &environment.collect()) {
        Ok(Outcome::Run(mut loaded)) => {
            (loaded.config).advertise_default_host(|| Some(host::DEFAULT_HOST));
            let defaults = settings_of(&Config::default());
            let fields = settings_of(&loaded.config).into_iter();
            let fields = fields.filter(|(name, value)| defaults.get(name) != Some(value));
            let warnings = loaded
                .notices
                .iter()
                .filter(|notice| notice.level >= Level::Warn);
            let warnings = warnings.map(|notice| format!("{} {:?}", notice.message, notice.fields));
            (Value::Object(fields.collect()), warnings.collect())
        }
        Ok(Outcome::Print { .. }) => (refusal(0, ""), Vec::new()),
        Err(ConfigError::Usage(error)) => (refusal(2, &error.to_string()), Vec::new()),
        Err(error) => (refusal(1, &error.to_string()), Vec::new()),
    }
}

/// Whether two results are equivalent. For rejected files, the messages need not match.
fn agree(case: &Case, etcd: &Value, reeve: &Value) -> bool {
    match (etcd.get("exit"), reeve.get("exit")) {
        (Some(one), Some(other)) if !case.file.is_empty() => one == other,
        _ => etcd == reeve,
    }
}

#[test]
fn settings_are_read_as_etcd_reads_them() {
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let expected = expected_results();
    let mut failures = Vec::new();
    for case in cases::all() {
        let (result, warnings) = reeve(&case, folder.path());
        let etcd = expected.get(case.name).unwrap_or(&Value::Null);
        let difference = differences::ALL
            .iter()
            .find(|(name, ..)| *name == case.name);
        let known_difference =
            difference.map(|(_, _, result)| serde_json::from_str(result).expect("invalid JSON"));
        let expected_result: &Value = known_difference.as_ref().unwrap_or(etcd);
        if !agree(&case, expected_result, &result) {
            failures.push(format!(
                "{}:\n  etcd   {etcd}\n  wanted {expected_result}\n  reeve  {result}",
                case.name
            ));
        }
        if known_difference.is_some() && agree(&case, etcd, &result) {
            failures.push(format!("{}: now matches etcd", case.name));
        }
        // The expected warning is logged, and no other.
        let has_warning = |text: &str| warnings.iter().any(|warning| warning.contains(text));
        let default_name = warnings
            .iter()
            .filter(|warning| !warning.contains("default name"));
        let is_silent = default_name.count() == 0;
        if result.get("exit").is_none()
            && (!case.warning.is_empty() && !has_warning(case.warning)
                || case.warning.is_empty() && !is_silent)
        {
            failures.push(format!(
                "{}: logged {warnings:?} instead of {:?}",
                case.name, case.warning
            ));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

impl Case {
    /// Writes the configuration file, if the case has one.
    fn file_in(&self, folder: &Path) -> Option<PathBuf> {
        if self.file.is_empty() {
            return None;
        }
        let path = folder.join("settings.yaml");
        std::fs::write(&path, &self.file).expect("failed to write the file");
        Some(path)
    }
}
