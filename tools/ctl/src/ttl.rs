//! Lease TTLs on the command line.

use reeve_platform::duration::GoDuration;
use std::str::FromStr;

/// A TTL in whole seconds, at least one: `90`, `90s` or `1m30s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seconds(pub(crate) i64);

impl FromStr for Seconds {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let seconds = match text.parse() {
            Ok(seconds) => seconds,
            Err(_) => {
                let duration: GoDuration = text.parse()?;
                duration.0.as_secs_f64().ceil() as i64
            }
        };
        match seconds {
            1.. => Ok(Seconds(seconds)),
            _ => Err(format!("invalid TTL {text:?}: must be at least 1s")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttls_are_rounded_up_and_must_be_positive() {
        let seconds = |text: &str| text.parse::<Seconds>().map(|ttl| ttl.0);
        assert_eq!(seconds("90"), Ok(90));
        assert_eq!(seconds("1m30s"), Ok(90));
        assert_eq!(seconds("10ms"), Ok(1));
        for text in ["0", "-5", "0s", "soon", ""] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }
}
