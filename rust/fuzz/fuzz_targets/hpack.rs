//! Decoded header blocks respect their limit and survive a round trip through the encoder.
#![no_main]
#![allow(dead_code, unused_imports)]

#[path = "../../src/wire/mod.rs"]
mod wire;

use wire::hpack::{Decoder, Encoder, Fields};

const LIMIT_BYTES: usize = 8192;

libfuzzer_sys::fuzz_target!(|blocks: Vec<&[u8]>| check(&blocks));

fn check(blocks: &[&[u8]]) {
    let (mut decoder, mut encoder) = (Decoder::default(), Encoder::default());
    let mut peer = Decoder::default();
    for block in blocks {
        let mut fields = Fields::default();
        if decoder.decode(block, LIMIT_BYTES, &mut fields).is_err() {
            return;
        }
        let size: usize = fields.iter().map(|(name, value)| name.len() + value.len()).sum();
        assert!(size <= LIMIT_BYTES);
        let mut headers = wire::http::headers(&fields);
        headers.retain(|(name, _)| name.is_ascii());
        if block.is_empty() {
            encoder.set_table_bytes(0);
        }
        let (mut encoded, mut again) = (Vec::new(), Fields::default());
        encoder.begin(&mut encoded);
        for (name, value) in &headers {
            encoder.remembered(&mut encoded, name, value);
        }
        peer.decode(&encoded, LIMIT_BYTES, &mut again).unwrap();
        assert_eq!(headers, wire::http::headers(&again));
    }
}
