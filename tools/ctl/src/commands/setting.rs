//! `setting`: shows and changes the settings of the cluster.

use super::client_admin::Members;
use crate::client::Client;
use crate::context::Context;
use crate::failure::Failure;
use crate::options::SettingCommand;
use crate::output::{print_stderr, table};
use reeve_api::settingspb::{
    ChangeRequest, ChangeResponse, ClusterSettings, Consequences, GetRequest, GetResponse,
    settings_methods,
};
use reeve_client::human_bytes;
use reeve_client::settings::Setting;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::Duration;

pub(super) async fn run(context: &Context, command: SettingCommand) -> Result<(), Failure> {
    let mut members = Members::connect(context).await?;
    let none = ClusterSettings::default();
    let (setting, reset, set, is_confirmed) = match command {
        SettingCommand::List => return list(&mut members, &Setting::ALL).await,
        SettingCommand::Set { name, value, yes } => {
            let set = name
                .parse(&value)
                .map_err(|error| Failure::arguments(error.to_string()))?;
            (name, none, set, yes)
        }
        SettingCommand::Reset { name, yes } => (name, name.marker(), none, yes),
    };

    let consequences = consequences(&mut members, &reset, &set).await?;
    consequences.iter().for_each(|line| print_stderr(line));
    if !consequences.is_empty() && !is_confirmed {
        confirm()?;
    }

    let (client, _) = context.connect().await?;
    change(&client, reset, set).await?;
    list(&mut members, &[setting]).await
}

/// Resets the settings that `reset` has, and sets those that `set` has. Returns all settings of the cluster.
pub(super) async fn change(
    client: &Client,
    reset: ClusterSettings,
    set: ClusterSettings,
) -> Result<ClusterSettings, Failure> {
    let (reset, set) = (Some(reset), Some(set));
    let response = client
        .try_call(settings_methods::CHANGE, &ChangeRequest { reset, set })
        .await
        .map_err(Failure::of_extension)?;
    Ok(response
        .read::<ChangeResponse>()?
        .cluster
        .unwrap_or_default())
}

/// The name and the settings of each member.
async fn fetch(members: &mut Members) -> Result<Vec<(String, GetResponse)>, Failure> {
    let request = GetRequest::default();
    members
        .call(settings_methods::GET, &request, Duration::ZERO)
        .await
}

/// Prints one row for each group of members that have the same value for the same reason.
async fn list(members: &mut Members, settings: &[Setting]) -> Result<(), Failure> {
    let responses = fetch(members).await?;
    let (mut rows, mut objects) = (Vec::new(), Vec::new());
    for setting in settings {
        let mut groups = BTreeMap::<_, Vec<&str>>::new();
        for (name, member) in &responses {
            let [cluster, flags, effective] = [&member.cluster, &member.flags, &member.effective]
                .map(|settings| settings.clone().unwrap_or_default());
            let value = setting.value(&effective).unwrap_or_default();
            let overridden = setting.overridden_flag(&cluster, &flags);
            let group = (value, setting.source(member).name(), overridden);
            groups.entry(group).or_default().push(name);
        }

        for ((value, source, overridden), mut names) in groups {
            names.sort_unstable();
            objects.push(json!({
                "name": setting.name(), "value": value, "source": source, "overridden_flag": overridden, "members": names,
            }));
            let source = match overridden {
                Some(flag) => format!("{source}, overriding the flag's {flag}"),
                None => source.to_owned(),
            };
            rows.push(vec![
                setting.name().to_owned(),
                value,
                source,
                names.join(", "),
            ]);
        }
    }

    let text = table(&["SETTING", "VALUE", "SOURCE", "MEMBERS"], &rows);
    members.print(&text, json!({ "settings": Value::Array(objects) }));
    Ok(())
}

/// What the change would do at once that its user may not expect.
async fn consequences(
    members: &mut Members,
    reset: &ClusterSettings,
    set: &ClusterSettings,
) -> Result<Vec<String>, Failure> {
    let (reset, set) = (Some(reset.clone()), Some(set.clone()));
    let request = GetRequest {
        serializable: false,
        preview: Some(ChangeRequest { reset, set }),
    };
    let responses = members.call::<GetResponse>(settings_methods::GET, &request, Duration::ZERO);

    let (mut lines, mut furthest) = (Vec::new(), Consequences::default());
    for (name, response) in responses.await? {
        let preview = response.preview.unwrap_or_default();
        if preview.stops_writes {
            let used = human_bytes(preview.used_bytes);
            lines.push(format!(
                "{name} uses {used}, so its writes would stop at once."
            ));
        }
        furthest = std::cmp::max_by_key(furthest, preview, |preview| preview.compacts_to);
    }

    if furthest.compacts_to != 0 {
        lines.push(format!(
            "This discards about {} of history at once, up to about revision {}. Undo, watchers and a continuous backup can no longer reach it.",
            human_bytes(furthest.discarded_bytes),
            furthest.compacts_to
        ));
    }
    Ok(lines)
}

fn confirm() -> Result<(), Failure> {
    let mut answer = String::new();
    if std::io::stdin().is_terminal() {
        print_stderr("Change the setting? [y/N]");
        let read = std::io::stdin().read_line(&mut answer);
        read.map_err(|error| Failure::input(error.to_string()))?;
    }

    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    print_stderr("Nothing was changed. Pass --yes to change it without being asked.");
    Err(Failure::silent(1))
}
