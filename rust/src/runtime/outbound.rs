//! The ordered queue of commands from Python to the runtime thread.
//!
//! One arena holds the payloads of a whole batch; one wake-up handles all queued commands. Payloads
//! of `LARGE_BYTES` and more are not copied: the queue references the Python objects and releases
//! them as they are sent. Copying 300 MB at once, on any thread, would delay all other calls.

use std::collections::VecDeque;

use crate::runtime::inbox::Headers;
use crate::wire::queue::Piece;

pub enum Command {
    Reply {
        call: u64,
        at: usize,
        len: usize,
    },
    /// A large answer: the pieces together are one message.
    ReplyPieces {
        call: u64,
        pieces: Vec<Piece>,
    },
    Fail {
        call: u64,
        code: u32,
        text: String,
    },
    /// A stream message, or a piece of an HTTP body.
    Send {
        call: u64,
        at: usize,
        len: usize,
    },
    /// A large stream message of a server call.
    SendPieces {
        call: u64,
        pieces: Vec<Piece>,
    },
    /// A whole answer: header lines as HTTP/1.1 sends them, `head` bytes, then `len` of the body.
    HttpReply {
        call: u64,
        status: u16,
        at: usize,
        head: usize,
        len: usize,
    },
    HttpStart {
        call: u64,
        status: u16,
        headers: Headers,
        /// Its sender writes the pieces itself, see `direct`.
        is_direct: bool,
    },
    /// The end of an HTTP body or of a client's half of a stream.
    Finish {
        call: u64,
    },
    Abort {
        call: u64,
    },
    Consume {
        call: u64,
        size: usize,
    },
    /// Pause or resume the window updates of a stream, to slow the server down.
    Hold {
        call: u64,
        is_held: bool,
    },
    Cancel {
        call: u64,
    },
    /// Python kept sending to a call that already had `queued_max` bytes queued.
    Overfull {
        call: u64,
    },
    Resume,
    /// Run the next of the batch's tasks.
    Run,
}

/// The error text of a call that exceeded its queue limit.
pub const OVERFULL: &str = "more is sent than the other side takes";

/// Payloads of at least this size are passed without copying.
pub const LARGE_BYTES: usize = 64 << 10;

pub struct Commands<Task> {
    pub arena: Vec<u8>,
    pub commands: Vec<Command>,
    pub tasks: VecDeque<Task>,
}

impl<Task> Default for Commands<Task> {
    fn default() -> Self {
        Commands { arena: Vec::new(), commands: Vec::new(), tasks: VecDeque::new() }
    }
}

impl<Task> Commands<Task> {
    pub fn store(&mut self, data: &[u8]) -> (usize, usize) {
        let at = self.arena.len();
        self.arena.extend_from_slice(data);
        (at, data.len())
    }

    pub fn http_reply(
        &mut self,
        call: u64,
        status: u16,
        write_lines: impl FnOnce(&mut Vec<u8>),
        body: &[u8],
    ) {
        let at = self.arena.len();
        write_lines(&mut self.arena);
        let head = self.arena.len() - at;
        self.arena.extend_from_slice(body);
        self.commands.push(Command::HttpReply { call, status, at, head, len: body.len() });
    }
}
