//! The macros that turn the declaration of a setting into its field, its default and its flag.

/// Declares a group of settings: a struct, its `Default`, and its flags as the constant `FLAGS`. `$group` is its field in `Config`.
///
/// A row has the form `"flag" = "default" => field: Type;`, and its doc comment is the help text. The default is written as on the
/// command line. The type's [`Setting`](super::value::Setting) parses the value, unless a parser follows the type.
macro_rules! group {
    (
        $(#[doc = $doc:literal])+
        $group:ident: $Group:ident {$(
            $(#[doc = $help:literal])+
            $(#[cfg($condition:meta)])?
            $flag:literal = $default:literal $(shown as $shown:literal)? => $field:ident: $Type:ty $(, $parser:path)?;
        )+}
    ) => {
        $(#[doc = $doc])+
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $Group {$(
            $(#[doc = $help])+
            $(#[cfg($condition)])?
            pub $field: $Type,
        )+}

        impl Default for $Group {
            fn default() -> Self {
                $Group {$(
                    $(#[cfg($condition)])?
                    $field: $crate::config::value::default_from($default),
                )+}
            }
        }

        impl $Group {
            pub(super) const FLAGS: &[$crate::config::flags::Flag] = &[$(
                $(#[cfg($condition)])?
                $crate::config::flags::Flag::new(
                    $flag,
                    [$($shown,)? $default][0],
                    $crate::config::declare::field!($group.$field $(, $parser)?),
                    concat!($($help),+).trim_ascii_start(),
                ),
            )+];
        }
    };
}

/// The [`Kind`](super::flags::Kind) of a flag that sets this field of `Config`, optionally with a parser of its own.
macro_rules! field {
    ($group:ident.$field:ident) => {
        $crate::config::flags::Kind::of(
            |config| &config.$group.$field,
            |config, text| $crate::config::value::Setting::set(&mut config.$group.$field, text),
        )
    };
    ($group:ident.$field:ident, $parser:path) => {
        $crate::config::flags::Kind::of(
            |config| &config.$group.$field,
            |config, text| $parser(text).map(|value| config.$group.$field = value),
        )
    };
}

pub(super) use {field, group};
