//! Parses the W3C Trace Context `traceparent` header: `00-TRACE-SPAN-FLAGS`.

/// The caller's trace and span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Parent {
    pub(super) trace: [u8; 16],
    pub(super) span: [u8; 8],
    pub(super) is_sampled: bool,
}

impl Parent {
    /// `None` if the header is malformed, in which case the RPC starts a new trace.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let [version] = decode_hex::<1>(parts.next()?)?;
        let trace = decode_hex::<16>(parts.next()?)?;
        let span = decode_hex::<8>(parts.next()?)?;
        let [flags] = decode_hex::<1>(parts.next()?)?;
        // Later versions may have more parts.
        let is_known = match version {
            0 => parts.next().is_none(),
            version => version != 0xff,
        };
        let is_valid = is_known && trace != [0; 16] && span != [0; 8];
        is_valid.then_some(Parent {
            trace,
            span,
            is_sampled: flags & 1 == 1,
        })
    }
}

/// Decodes lowercase hexadecimal digits.
fn decode_hex<const BYTES: usize>(text: &str) -> Option<[u8; BYTES]> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if text.len() != 2 * BYTES || !text.bytes().all(is_digit) {
        return None;
    }
    let mut bytes = [0; BYTES];
    for (byte, at) in bytes.iter_mut().zip((0..).step_by(2)) {
        *byte = u8::from_str_radix(text.get(at..at + 2)?, 16).ok()?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_parsed_as_specified() {
        let trace = "0af7651916cd43dd8448eb211c80319c";
        let span = "b7ad6b7169203331";
        let parse = |text: &str| {
            let text = text.replace('T', trace).replace('S', span);
            Parent::parse(&text).map(|parent| parent.is_sampled)
        };
        let zeroes = "0".repeat(32);
        for (text, expected) in [
            ("00-T-S-01", Some(true)),
            ("00-T-S-00", Some(false)),
            ("00-T-S-02", Some(false)),
            ("01-T-S-01-more", Some(true)),
            ("00-T-S-01-more", None),
            ("ff-T-S-01", None),
            ("00-T-T-01", None),
            ("00-T-S", None),
            ("", None),
            (&format!("00-{zeroes}-S-01"), None),
            (&format!("00-{}-S-01", trace.to_uppercase()), None),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
        assert_eq!(decode_hex("01ff"), Some([1, 255]));
    }
}
