//! Both ends of a connection survive any frames and gRPC messages, and write only whole frames.
#![no_main]
#![allow(dead_code, unused_imports)]

#[path = "../../src/wire/mod.rs"]
mod wire;

use wire::grpc::{self, Assembler, Message};
use wire::h2::{self, Fatal, Input, Role};

type Connection = h2::Connection<Assembler, ()>;
const LIMIT_BYTES: usize = 4096;
const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    for role in [Role::Server, Role::Client] {
        check(role, data);
        check(role, &frames(data));
    }
});

/// Expand three-byte heads to frame heads, so that most inputs get past the framing.
fn frames(mut data: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    while let [size, kind_and_id, flags, rest @ ..] = data {
        let payload;
        (payload, data) = rest.split_at(rest.len().min(*size as usize));
        out.extend([0, 0, payload.len() as u8, kind_and_id & 15, *flags]);
        out.extend([0, 0, 0, kind_and_id >> 4]);
        out.extend(payload);
    }
    out
}

fn check(role: Role, data: &[u8]) {
    let mut connection = Connection::new(role, 4, LIMIT_BYTES, &mut Vec::new());
    let preface: &[u8] = if role == Role::Server { h2::PREFACE } else { b"" };
    if role == Role::Client {
        for _ in 0..3 {
            let _ = connection.open(Assembler::default());
        }
    }
    let (mut input, mut out) = ([preface, SETTINGS].concat(), Vec::new());
    for piece in data.chunks(61) {
        input.extend(piece);
        let mut rest = &input[..];
        if answer(&mut connection, &mut rest, &mut out).is_err() {
            break;
        }
        input = rest.to_vec();
        connection.pump(&mut out);
        assert!(connection.streams.len() <= 4);
    }
    let mut rest = &out[..];
    while !rest.is_empty() {
        let size = u32::from_be_bytes([0, rest[0], rest[1], rest[2]]) as usize;
        assert!(size <= 16_384);
        rest = &rest[9 + size..];
    }
}

fn answer(connection: &mut Connection, rest: &mut &[u8], out: &mut Vec<u8>) -> Result<(), Fatal> {
    while let Some(event) = connection.next(rest, out)? {
        match event {
            Input::Headers { id, block, end } => {
                for (_, value) in block.fields.iter() {
                    let _ = (grpc::timeout_ns(value), grpc::percent_decode(value));
                }
                if !connection.streams.contains_key(&id) {
                    connection.accept(id, Assembler::default(), end);
                }
                connection.data(id, b"", &[0; 20_000], out);
            }
            Input::Data { id, mut data, end } => {
                connection.release(id, data.len(), out);
                let assembler = &mut connection.streams.get_mut(&id).unwrap().app;
                loop {
                    match assembler.next(&mut data, LIMIT_BYTES) {
                        Ok(Some(Message::Borrowed(true, bytes))) => {
                            drop(grpc::gunzip(bytes, LIMIT_BYTES))
                        }
                        Ok(Some(_)) => {}
                        Ok(None) | Err(_) => break,
                    }
                }
                if end {
                    connection.finish(id, (id > 1).then(Vec::new), out);
                }
            }
            _ => {}
        }
    }
    Ok(())
}
