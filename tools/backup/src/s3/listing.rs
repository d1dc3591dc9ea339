//! Removes the entries from an S3 listing that `object_store` cannot represent, such as `a//b` or a key with a control character.
//! One such entry would fail the whole listing, and none of them can be a backup. Also detects a page that would end the listing early.

use object_store::path::Path as Key;

/// Each kind of entry in a listing, and the element that holds its name.
const ENTRIES: [(&str, &str); 2] = [("Contents", "Key"), ("CommonPrefixes", "Prefix")];

/// Whether a request with this URI is a `ListObjectsV2` call.
pub(super) fn is_listing(uri: &http::Uri) -> bool {
    let mut parameters = uri.query().unwrap_or_default().split('&');
    parameters.any(|parameter| parameter == "list-type=2")
}

/// Whether the body is another document, such as an error with status 200 or a gateway's HTML page. `object_store` would take it for
/// an empty last page. Some services give the root element another name, so `IsTruncated` counts too.
pub(super) fn is_other_document(body: &[u8]) -> bool {
    let text = String::from_utf8_lossy(body);
    !text.contains("<ListBucketResult") && !text.contains("<IsTruncated>")
}

/// Whether more pages follow, but there is no token to request them with. A service without `ListObjectsV2` responds like this,
/// and `object_store` would take the page for the whole listing.
pub(super) fn lacks_continuation_token(body: &[u8]) -> bool {
    let listing = String::from_utf8_lossy(body);
    let text = |tag: &str| split_at_element(&listing, tag).map_or("", |(_, text, _)| text.trim());
    text("IsTruncated") == "true" && text("NextContinuationToken").is_empty()
}

pub(super) fn without_invalid_keys(body: &[u8]) -> Vec<u8> {
    let mut listing = String::from_utf8_lossy(body).into_owned();
    for (entry_tag, name_tag) in ENTRIES {
        let (mut kept, mut rest) = (String::new(), &*listing);
        while let Some((before, entry, after)) = split_at_element(rest, entry_tag) {
            kept.push_str(before);
            if split_at_element(entry, name_tag).is_none_or(|(_, name, _)| is_valid(name)) {
                kept.push_str(&format!("<{entry_tag}>{entry}</{entry_tag}>"));
            }
            rest = after;
        }
        listing = kept + rest;
    }
    listing.into_bytes()
}

/// The text before the first element with this tag, its contents, and the text after it. A key cannot imitate a tag, because `<` is
/// always escaped.
fn split_at_element<'a>(xml: &'a str, tag: &str) -> Option<(&'a str, &'a str, &'a str)> {
    let (before, rest) = xml.split_once(&format!("<{tag}>"))?;
    let (contents, after) = rest.split_once(&format!("</{tag}>"))?;
    Some((before, contents, after))
}

fn is_valid(escaped: &str) -> bool {
    quick_xml::escape::unescape(escaped).is_ok_and(|key| Key::parse(key).is_ok())
}
