//! The commands that show and change the cluster's settings.

use clap::Subcommand;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use reeve_client::settings::Setting;

#[derive(Debug, Subcommand)]
pub(crate) enum SettingCommand {
    /// Shows each setting's value on every member, and where it comes from
    List,
    /// Sets a value for all members, which overrides their flags
    Set {
        /// The setting
        #[arg(value_parser = setting_name())]
        name: Setting,
        /// Its new value
        value: String,
        /// Do not ask, even if the change discards history or stops writes at once
        #[arg(short, long)]
        yes: bool,
    },
    /// Removes a setting, so that each member's flag or the default applies again
    Reset {
        /// The setting
        #[arg(value_parser = setting_name())]
        name: Setting,
        /// Do not ask, even if the change discards history or stops writes at once
        #[arg(short, long)]
        yes: bool,
    },
}

fn setting_name() -> impl TypedValueParser<Value = Setting> {
    let names =
        Setting::ALL.map(|setting| PossibleValue::new(setting.name()).help(setting.syntax()));
    PossibleValuesParser::new(names).try_map(|name| {
        let named = Setting::ALL
            .into_iter()
            .find(|setting| setting.name() == name);
        named.ok_or("unknown setting")
    })
}
