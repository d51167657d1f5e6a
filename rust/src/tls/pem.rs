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
