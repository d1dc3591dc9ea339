//! A PEM parser. The parser of rustls chooses a block's format by its label and skips unknown labels. etcd detects the format from
//! the block's contents instead, so it accepts files with nonstandard labels, and Reeve must too.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// One `-----BEGIN` section. It has no `Debug`, because it may contain a private key.
pub struct Block {
    /// The text after `BEGIN`.
    pub label: String,
    /// The decoded contents; `None` if the block is truncated or is not valid Base64.
    pub der: Option<Vec<u8>>,
    /// Whether the contents are protected by a passphrase.
    pub is_encrypted: bool,
}

/// The blocks of a file. Text between them, byte order marks and any kind of line ending are tolerated.
#[must_use]
pub fn blocks(file: &[u8]) -> Vec<Block> {
    let text = String::from_utf8_lossy(file);
    let mut blocks: Vec<Block> = Vec::new();
    let mut body: Option<String> = None;
    for line in text.split(['\n', '\r']) {
        let line = line.trim_start_matches('\u{feff}').trim_end();
        let label = |marker: &str| line.strip_prefix(marker)?.strip_suffix("-----");
        if let Some(label) = label("-----BEGIN ") {
            blocks.push(Block {
                label: label.to_owned(),
                der: None,
                is_encrypted: label.starts_with("ENCRYPTED "),
            });
            body = Some(String::new());
        } else if let (Some(block), Some(base64)) = (blocks.last_mut(), &mut body) {
            if let Some(label) = label("-----END ") {
                block.der = STANDARD
                    .decode(base64)
                    .ok()
                    .filter(|_| label == block.label);
                body = None;
            } else if line.contains(':') {
                block.is_encrypted |= line.contains("ENCRYPTED");
            } else {
                base64.extend(line.split_ascii_whitespace());
            }
        }
    }
    blocks
}

/// The first complete block that is labelled as a private key of any type.
#[must_use]
pub fn private_key(file: &[u8]) -> Option<Block> {
    let mut blocks = blocks(file).into_iter();
    blocks.find(|block| block.label.ends_with("PRIVATE KEY") && block.der.is_some())
}
