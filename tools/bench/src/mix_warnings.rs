//! Finds the settings of a mix that have no effect.

use std::sync::Arc;

use crate::arguments::default_run_options;
use crate::error::BenchResult;
use crate::mix_file::{self, MixFile, OperationEntry};
use crate::options::{DataOptions, Workload};
use crate::report::printer;

/// Prints and returns a warning for each such setting.
pub(crate) fn warn_of_ignored_settings(workload: &Workload) -> BenchResult<Vec<String>> {
    let file = match workload {
        Workload::Mix { file, .. } => {
            MixFile::parse(&file.display().to_string(), &mix_file::read(file)?)?
        }
        Workload::Ycsb { workload, .. } => MixFile::parse("ycsb", mix_file::ycsb(*workload))?,
        Workload::Kubernetes(run) => mix_file::kubernetes(&run.data.key_prefix)?,
        _ => return Ok(Vec::new()),
    };
    let data = &workload.run_options().data;
    let mix = file.build(data)?;

    let mut warnings = overridden_flags(&file, data)?;
    for ((number, operation), entry) in file.enabled().zip(&mix.entries) {
        let action = operation.action.as_str();
        let mut warn = |text: &str| warnings.push(format!("operation {number} ({action}): {text}"));
        for key in unused_keys(operation) {
            warn(&format!("{key} has no effect on this action"));
        }

        // An operation that writes no values uses its size only to load the keys. Spaces of different counts share their first keys.
        let only_loads = matches!(
            action,
            "get" | "txn-get" | "range" | "scan" | "pages" | "delete"
        );
        let is_overruled = mix.to_load.iter().any(|(keys, values)| {
            keys.prefix() == entry.keys.prefix()
                && keys.sizes() == entry.keys.sizes()
                && !Arc::ptr_eq(values, &entry.values)
        });
        if only_loads && operation.val_size.is_some() {
            if data.no_load {
                warn("val-size has no effect with --no-load");
            } else if is_overruled {
                warn(
                    "val-size conflicts with another operation that loads the same keys; use another key-prefix",
                );
            }
        }
    }

    for watch in &file.watch {
        let watched = watch.key_prefix.as_bytes();
        let mut prefixes = mix.entries.iter().map(|entry| entry.keys.prefix());
        if !prefixes.any(|prefix| prefix.starts_with(watched) || watched.starts_with(prefix)) {
            warnings.push(format!(
                "watch: no operation uses key-prefix {:?}, so its watchers are idle",
                watch.key_prefix
            ));
        }
    }

    for warning in &warnings {
        printer::error_line(format!("WARNING: {warning}"));
    }
    Ok(warnings)
}

fn unused_keys(from: &OperationEntry) -> impl Iterator<Item = &'static str> {
    let action = from.action.as_str();
    let has_keys = action != "lease-grant";
    let chooses_keys = has_keys && !matches!(action, "insert" | "range" | "pages");
    let lists = matches!(action, "range" | "scan" | "pages");
    let reads = lists || matches!(action, "get" | "txn-get" | "cas" | "read-modify-write");

    let keys = [
        ("key-prefix", from.key_prefix.is_some() && !has_keys),
        ("key-space-size", from.key_space_size.is_some() && !has_keys),
        ("key-size", from.key_size.is_some() && !has_keys),
        ("val-size", from.val_size.is_some() && !has_keys),
        ("key-order", from.key_order.is_some() && !chooses_keys),
        ("consistency", from.consistency.is_some() && !reads),
        ("limit", from.limit != 0 && (!lists || from.count_only)),
        ("a negative limit", from.limit < 0 && lists),
        ("keys-only", from.keys_only && (!lists || from.count_only)),
        ("count-only", from.count_only && !lists),
        ("pinned", from.pinned && action != "pages"),
        ("txn-ops", from.txn_ops.is_some() && action != "txn-put"),
        ("ttl", from.ttl.is_some() && !action.starts_with("lease-")),
    ];
    keys.into_iter()
        .filter_map(|(key, is_unused)| is_unused.then_some(key))
}

/// Warnings for the flags that every operation overrides.
fn overridden_flags(file: &MixFile, data: &DataOptions) -> BenchResult<Vec<String>> {
    let default = default_run_options()?.data;
    let all =
        |is_set: &dyn Fn(&OperationEntry) -> bool| file.enabled().all(|(_, from)| is_set(from));

    #[rustfmt::skip]
    let flags = [
        ("key-prefix", data.key_prefix != default.key_prefix && all(&|from| from.key_prefix.as_ref().is_some_and(|own| !own.starts_with(&data.key_prefix)))),
        ("key-space-size", data.key_space_size != default.key_space_size && all(&|from| from.key_space_size.is_some())),
        ("key-size", data.key_size != default.key_size && all(&|from| from.key_size.is_some())),
        ("val-size", data.val_size != default.val_size && all(&|from| from.val_size.is_some())),
        ("key-order", data.key_order != default.key_order && all(&|from| from.key_order.is_some())),
        ("sequential-keys", data.sequential_keys && all(&|from| from.key_order.is_some())),
    ];
    let warnings = flags
        .into_iter()
        .filter(|(_, is_overridden)| *is_overridden)
        .map(|(flag, _)| {
            format!("--{flag} has no effect, because every operation of the mix overrides it")
        });
    Ok(warnings.collect())
}
