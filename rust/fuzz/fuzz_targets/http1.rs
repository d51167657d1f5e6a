//! Request framing is unambiguous, and a chunked body decodes the same however it is split.
#![no_main]
#![allow(dead_code, unused_imports)]

#[path = "../../src/wire/mod.rs"]
mod wire;

use wire::chunked::{Decoder, Piece};
use wire::http1::Head;

libfuzzer_sys::fuzz_target!(|data: &[u8]| check(data));

fn check(mut data: &[u8]) {
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut request = httparse::Request::new(&mut headers);
    if let Ok(httparse::Status::Complete(used)) = request.parse(data)
        && let Ok(head) = Head::of(&request)
    {
        for (name, value) in &head.headers {
            assert!(wire::http::is_clean(name, value));
            match name.as_str() {
                "content-length" => assert_eq!(head.length, Some(value.parse().unwrap())),
                "transfer-encoding" => assert_eq!(head.length, None),
                _ => {}
            }
        }
        data = &data[used..];
    }
    let whole = decode(data, data.len().max(1));
    assert_eq!(whole, decode(data, 7));
    assert!(whole.is_none() || data[0].is_ascii_hexdigit(), "a chunk without a size");
}

/// The body and its size on the wire, if it is complete and valid.
fn decode(data: &[u8], step: usize) -> Option<(Vec<u8>, usize)> {
    let (mut decoder, mut body, mut start, mut end) = (Decoder::default(), Vec::new(), 0, 0);
    loop {
        let mut rest = &data[start..end];
        let piece = decoder.next(&mut rest, step).ok()?;
        start = end - rest.len();
        match piece {
            Piece::Data(bytes) => body.extend_from_slice(bytes),
            Piece::End(_) => return Some((body, start)),
            Piece::More if end == data.len() => return None,
            Piece::More => end = data.len().min(end + step),
        }
    }
}
