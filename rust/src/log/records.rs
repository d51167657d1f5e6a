//! Frames the log's records, and scans them up to the end of the log or the first damaged one.

use crc32c::crc32c_append;

/// Record types: a Raft entry, and the seed of the running checksum.
const ENTRY: u64 = 2;
const CRC: u64 = 4;
const ALIGN: usize = 8;
const LENGTH_BITS: u32 = 56;
/// The length field, and three tags with their varints.
const HEAD_BYTES_MAX: usize = ALIGN + 3 + 2 + 5 + 10;

/// The offsets of complete records, and the offset and checksum at which the scan stopped.
pub struct Walk {
    pub entries: Vec<u64>,
    pub others: Vec<u64>,
    pub at: usize,
    pub crc: u32,
}

struct Record<'a> {
    kind: u64,
    crc: u32,
    data: &'a [u8],
    end: usize,
}

/// The bytes around a record's data, and the running checksum after it.
pub struct Frame {
    head: [u8; HEAD_BYTES_MAX],
    head_bytes: usize,
    pub padding: usize,
    pub crc: u32,
}

impl Frame {
    /// Frame a record whose data is the concatenation of `parts`.
    pub fn new(kind: u8, parts: [&[u8]; 2], crc: u32) -> Frame {
        let crc = parts.iter().fold(crc, |crc, part| crc32c_append(crc, part));
        let data_bytes = parts[0].len() + parts[1].len();
        let (mut head, mut at) = ([0; HEAD_BYTES_MAX], ALIGN);
        let fields = [(0x08, kind.into()), (0x10, crc.into()), (0x1A, data_bytes as u64)];
        for (tag, mut number) in fields {
            head[at] = tag;
            at += 1;
            while number >= 0x80 {
                head[at] = number as u8 | 0x80;
                (at, number) = (at + 1, number >> 7);
            }
            head[at] = number as u8;
            at += 1;
        }
        let length = at - ALIGN + data_bytes;
        let padding = length.wrapping_neg() % ALIGN;
        let field = length as u64 | padding_tag(padding) << LENGTH_BITS;
        head[..ALIGN].copy_from_slice(&field.to_le_bytes());
        Frame { head, head_bytes: at, padding, crc }
    }

    pub fn head(&self) -> &[u8] {
        &self.head[..self.head_bytes]
    }
}

fn padding_tag(padding: usize) -> u64 {
    if padding == 0 { 0 } else { 0x80 | padding as u64 }
}

/// Scan from offset `at`, where the running checksum is `crc` (0 if unknown).
pub fn walk(image: &[u8], at: usize, crc: u32) -> Walk {
    let mut found = Walk { entries: Vec::new(), others: Vec::new(), at, crc };
    while let Some(record) = read(image, found.at) {
        let expected = match record.kind {
            CRC if found.crc == 0 => record.crc,
            CRC => found.crc,
            _ => crc32c_append(found.crc, record.data),
        };
        if record.crc != expected {
            break;
        }
        let place = if record.kind == ENTRY { &mut found.entries } else { &mut found.others };
        place.push(found.at as u64);
        (found.at, found.crc) = (record.end, expected);
    }
    found
}

fn read(image: &[u8], at: usize) -> Option<Record<'_>> {
    let start = at.checked_add(ALIGN)?;
    let field = u64::from_le_bytes(image.get(at..start)?.try_into().ok()?);
    let length = usize::try_from(field & ((1 << LENGTH_BITS) - 1)).ok()?;
    let padding = length.wrapping_neg() % ALIGN;
    if length == 0 || field >> LENGTH_BITS != padding_tag(padding) {
        return None;
    }
    let end = start.checked_add(length)?.checked_add(padding)?;
    let mut rest = image.get(start..end)?.get(..length)?;
    let mut record = Record { kind: 0, crc: 0, data: &[], end };
    while let Some((tag, after)) = rest.split_first() {
        let (number, after) = varint(after)?;
        rest = after;
        match tag {
            0x08 => record.kind = number,
            0x10 => record.crc = u32::try_from(number).ok()?,
            0x1A => (record.data, rest) = after.split_at_checked(usize::try_from(number).ok()?)?,
            _ => return None,
        }
    }
    Some(record)
}

fn varint(data: &[u8]) -> Option<(u64, &[u8])> {
    let mut number = 0;
    for (place, byte) in data.iter().take(9).enumerate() {
        number |= u64::from(byte & 0x7F) << (7 * place);
        if byte & 0x80 == 0 {
            return Some((number, &data[place + 1..]));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, crc: u32, data: &[u8]) -> Vec<u8> {
        let mut body = vec![0x08, kind, 0x10];
        let mut left = crc;
        while left >= 0x80 {
            body.push(left as u8 | 0x80);
            left >>= 7;
        }
        body.extend([left as u8, 0x1A, data.len() as u8]);
        body.extend(data);
        let padding = body.len().wrapping_neg() % ALIGN;
        let tag = if padding == 0 { 0 } else { 0x80 | padding as u64 };
        let mut out = (body.len() as u64 | tag << LENGTH_BITS).to_le_bytes().to_vec();
        out.extend(body);
        out.resize(out.len() + padding, 0);
        out
    }

    #[test]
    fn stops_at_the_end_and_at_the_first_wrong_checksum() {
        let (first, second) = (crc32c_append(0, b"abc"), crc32c_append(0, b"abcdefg"));
        let mut image =
            [frame(4, 0, b""), frame(2, first, b"abc"), frame(3, second, b"defg")].concat();
        let end = image.len();
        image.resize(end + 64, 0);
        let all = walk(&image, 0, 0);
        assert_eq!((all.entries.len(), all.others.len(), all.at, all.crc), (1, 2, end, second));
        let last = all.others[1] as usize;
        image[last + 20] ^= 1;
        let good = walk(&image, 0, 0);
        assert_eq!((good.entries.len(), good.others.len(), good.at, good.crc), (1, 1, last, first));
    }

    #[test]
    fn a_length_beyond_the_image_or_the_address_space_ends_the_walk() {
        for length in [200_u64, u64::MAX >> 8, (1 << 56) - 8] {
            let mut image = length.to_le_bytes().to_vec();
            image.resize(64, 1);
            assert_eq!(walk(&image, 0, 0).at, 0);
        }
    }
}
