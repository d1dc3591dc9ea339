//! The line format of `export` and `import`: one JSON object per key, with base64 only for data that is not UTF-8.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// One exported key, for example `{"key":"a","value":"1"}`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Line<'a> {
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    key: Option<Cow<'a, str>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    key_base64: Option<Cow<'a, str>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    value: Option<Cow<'a, str>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    value_base64: Option<Cow<'a, str>>,
    /// The lease ID in hexadecimal.
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    pub(super) lease: Option<Cow<'a, str>>,
    /// The lease's granted TTL, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ttl: Option<i64>,
}

/// Returns the bytes either as text or, if they are not UTF-8, in base64.
fn encode(bytes: &[u8]) -> (Option<Cow<'_, str>>, Option<Cow<'_, str>>) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Some(text.into()), None),
        Err(_) => (None, Some(STANDARD.encode(bytes).into())),
    }
}

fn read(name: &str, text: Option<&str>, encoded: Option<&str>) -> Result<Bytes, String> {
    match (text, encoded) {
        (Some(text), None) => Ok(text.to_owned().into()),
        (None, Some(encoded)) => {
            let bytes = STANDARD.decode(encoded);
            let bytes =
                bytes.map_err(|error| format!("{name}_base64 is not valid base64: {error}"))?;
            Ok(bytes.into())
        }
        (None, None) => Err(format!("missing {name}")),
        (Some(_), Some(_)) => Err(format!("{name} and {name}_base64 are mutually exclusive")),
    }
}

impl<'a> Line<'a> {
    pub(super) fn new(key: &'a [u8], value: &'a [u8]) -> Self {
        let ((key, key_base64), (value, value_base64)) = (encode(key), encode(value));
        Line {
            key,
            key_base64,
            value,
            value_base64,
            ..Line::default()
        }
    }

    /// Decodes the key and value.
    pub(super) fn pair(&self) -> Result<(Bytes, Bytes), String> {
        let key = read("key", self.key.as_deref(), self.key_base64.as_deref())?;
        if key.is_empty() {
            return Err("the key is empty".to_owned());
        }
        let value = read("value", self.value.as_deref(), self.value_base64.as_deref())?;
        Ok((key, value))
    }

    /// The lease ID, or 0 if the line has none.
    pub(super) fn lease_id(&self) -> Result<i64, String> {
        let Some(text) = self.lease.as_deref() else {
            return Ok(0);
        };
        // Earlier releases exported a negative ID in two's complement.
        super::lease_id(text)
            .or_else(|_| u64::from_str_radix(text, 16).map(u64::cast_signed))
            .map_err(|_| format!("invalid lease ID {text:?}: expected hexadecimal digits"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invalid_utf8_is_base64_encoded() {
        let encode = |key, value| serde_json::to_string(&Line::new(key, value)).unwrap();
        assert_eq!(encode(b"a", b"1\n"), r#"{"key":"a","value":"1\n"}"#);
        assert_eq!(encode(b"a\xff", b""), r#"{"key_base64":"Yf8=","value":""}"#);
        for (key, value) in [
            (&b"a\0"[..], &b"\xff\xfe"[..]),
            ("\u{2028}\"".as_bytes(), b""),
        ] {
            let text = encode(key, value);
            let line: Line<'_> = serde_json::from_str(&text).unwrap();
            assert_eq!(
                line.pair(),
                Ok((key.to_vec().into(), value.to_vec().into()))
            );
        }
    }

    #[test]
    fn missing_and_conflicting_fields_are_rejected() {
        for text in [
            r#"{"value":"1"}"#,
            r#"{"key":"a"}"#,
            r#"{"key":"","value":"1"}"#,
            r#"{"key":"a","key_base64":"YQ==","value":"1"}"#,
            r#"{"key":"a","value_base64":"?"}"#,
        ] {
            let line: Line<'_> = serde_json::from_str(text).unwrap();
            assert!(line.pair().is_err(), "{text}");
        }
        let unknown = r#"{"key":"a","value":"1","valeu":"2"}"#;
        assert!(serde_json::from_str::<Line<'_>>(unknown).is_err());
    }
}
