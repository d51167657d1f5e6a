//! PEM blocks as Go's encoding/pem reads them: any label, optional headers, and malformed blocks
//! are skipped.

pub struct Block {
    pub label: String,
    pub der: Vec<u8>,
    pub is_encrypted: bool,
}

pub struct Pem {
    pub blocks: Vec<Block>,
    /// The file ends inside a block.
    pub is_truncated: bool,
}

pub fn parse(data: &[u8]) -> Pem {
    let mut blocks = Vec::new();
    let (mut open, mut base64) = (None::<Block>, String::new());
    for line in String::from_utf8_lossy(data).split(['\n', '\r']).map(str::trim_end) {
        let marker = |prefix| line.strip_prefix(prefix)?.strip_suffix("-----");
        if let Some(label) = marker("-----BEGIN ") {
            open = Some(Block {
                label: label.to_owned(),
                der: Vec::new(),
                is_encrypted: label.contains("ENCRYPTED"),
            });
            base64.clear();
        } else if let Some(label) = marker("-----END ") {
            if let Some(block) = open.take().filter(|block| block.label == label)
                && let Ok(der) = data_encoding::BASE64_MIME_PERMISSIVE.decode(base64.as_bytes())
            {
                blocks.push(Block { der, ..block });
            }
        } else if let Some(block) = &mut open {
            match line.split_once(':') {
                Some((_, value)) => block.is_encrypted |= value.contains("ENCRYPTED"),
                None => base64.extend(line.split_whitespace()),
            }
        }
    }
    Pem { blocks, is_truncated: open.is_some() }
}

/// Why a file lacks a block, if it shows one of the usual accidents.
pub fn flaw(data: &[u8]) -> Option<&'static str> {
    let text = String::from_utf8_lossy(data);
    let is_marker = |line: &str| line.starts_with("-----BEGIN ") || line.starts_with("-----END ");
    let mut markers = text.lines().filter(|line| is_marker(line.trim_start()));
    Some(match data {
        _ if text.trim().is_empty() => "the file is empty",
        [0xEF, 0xBB, 0xBF, ..] => "it starts with a byte-order mark; save it as UTF-8 without one",
        [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] => "it is UTF-16; save it as UTF-8",
        [0x30, _, 0x02, ..] | [0x30, 0x80..=0x84, ..] => {
            "it is binary (DER or PKCS #12); convert it to PEM with openssl"
        }
        _ if text.starts_with("LS0tLS1CRUdJTi") => "it is PEM in base64; decode it once",
        _ if text.lines().any(|line| line.contains("-BEGIN ") && line.contains("-END ")) => {
            "its line breaks are missing, or are written as \\n"
        }
        _ if markers.any(|line| !is_marker(line)) => "its lines are indented; remove the blanks",
        _ if text.rfind("-----BEGIN ") > text.rfind("-----END ") => "it is cut short",
        _ => return None,
    })
}
