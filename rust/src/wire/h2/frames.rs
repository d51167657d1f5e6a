//! Frames (RFC 9113 §4 and §6): their numbers, and writing the small ones.

use super::{FRAME_HEAD, Fatal};

pub mod code {
    pub const NO_ERROR: u32 = 0;
    pub const PROTOCOL: u32 = 1;
    pub const INTERNAL: u32 = 2;
    pub const FLOW_CONTROL: u32 = 3;
    pub const STREAM_CLOSED: u32 = 5;
    pub const FRAME_SIZE: u32 = 6;
    pub const REFUSED_STREAM: u32 = 7;
    pub const CANCEL: u32 = 8;
    pub const COMPRESSION: u32 = 9;
    pub const ENHANCE_YOUR_CALM: u32 = 11;
}

pub(super) mod kind {
    pub const DATA: u8 = 0;
    pub const HEADERS: u8 = 1;
    pub const PRIORITY: u8 = 2;
    pub const RST_STREAM: u8 = 3;
    pub const SETTINGS: u8 = 4;
    pub const PUSH_PROMISE: u8 = 5;
    pub const PING: u8 = 6;
    pub const GOAWAY: u8 = 7;
    pub const WINDOW_UPDATE: u8 = 8;
    pub const CONTINUATION: u8 = 9;
}

pub(super) mod flag {
    pub const END_STREAM: u8 = 1;
    pub const ACK: u8 = 1;
    pub const END_HEADERS: u8 = 4;
    pub const PADDED: u8 = 8;
    pub const PRIORITY: u8 = 32;
}

pub(super) fn frame(out: &mut Vec<u8>, kind: u8, flags: u8, id: u32, length: usize) {
    let length = (length as u32).to_be_bytes();
    let id = id.to_be_bytes();
    out.extend_from_slice(&[
        length[1], length[2], length[3], kind, flags, id[0], id[1], id[2], id[3],
    ]);
}

/// A setting from the experimental range, with the value 1. Other servers ignore it.
const EARLY: [u8; 6] = [0xf0, 0xc0, 0, 0, 0, 1];

/// Ask a corum server to complete the handshake even while it holds gRPC clients back.
pub fn ask_early(out: &mut Vec<u8>) {
    frame(out, kind::SETTINGS, 0, 0, EARLY.len());
    out.extend_from_slice(&EARLY);
}

/// Whether a client's first frames hold neither a request nor `ask_early`.
pub fn awaits_server(mut frames: &[u8]) -> bool {
    while let Some((head, rest)) = frames.split_first_chunk::<FRAME_HEAD>() {
        if head[3] == kind::HEADERS || head[3] == kind::SETTINGS && rest.starts_with(&EARLY) {
            return false;
        }
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        frames = rest.get(length..).unwrap_or_default();
    }
    true
}

/// One DATA frame that does not end its stream.
pub fn data_frame(out: &mut Vec<u8>, id: u32, prefix: &[u8], data: &[u8]) {
    frame(out, kind::DATA, 0, id, prefix.len() + data.len());
    out.extend_from_slice(prefix);
    out.extend_from_slice(data);
}

pub(super) fn window_update(out: &mut Vec<u8>, id: u32, increment: u32) {
    frame(out, kind::WINDOW_UPDATE, 0, id, 4);
    out.extend_from_slice(&increment.to_be_bytes());
}

pub(super) fn reset_frame(out: &mut Vec<u8>, id: u32, code: u32) {
    frame(out, kind::RST_STREAM, 0, id, 4);
    out.extend_from_slice(&code.to_be_bytes());
}

pub(super) fn unpadded(flags: u8, payload: &[u8]) -> Result<&[u8], Fatal> {
    if flags & flag::PADDED == 0 {
        return Ok(payload);
    }
    let Some((&padding, rest)) = payload.split_first() else {
        return Err(Fatal(code::FRAME_SIZE, "padding missing"));
    };
    let kept = rest.len().checked_sub(padding as usize);
    kept.map(|length| &rest[..length]).ok_or(Fatal(code::PROTOCOL, "too much padding"))
}
