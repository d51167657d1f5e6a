//! Lends a connection to the thread that answers a single call, so that it writes directly.
//!
//! With one call at a time, most of its latency is threads waking each other. So when a unary call
//! reaches an idle owner, the runtime thread lends the connection to the answering thread: it hands
//! over the socket and the prepared frames around the message. The borrower writes once and sends
//! no notification; the runtime thread takes the loan back, used or not, before it touches the
//! connection again (`Conn::state`). So the connection has one writer at any time, and an unused
//! loan changes neither the encoder nor the windows.
//!
//! There is at most one loan, because batching is faster for concurrent calls. Its answer can
//! overtake those of other calls that wait for the runtime thread. It is its stream's only message,
//! and streams have no order among each other.

use std::io::IoSlice;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use crate::runtime::mutex::lock;
use crate::runtime::socket::{self, Session, Socket};
use crate::runtime::stats::{Stats, count};
use crate::wire::grpc;
use crate::wire::h2;

/// The borrower's report.
#[derive(Default)]
pub struct Used {
    /// Size of the DATA frame: message and prefix.
    pub data_bytes: usize,
    /// Bytes that the socket did not take; they are sent before anything else.
    pub rest: Vec<u8>,
}

pub struct Loan {
    pub call: u64,
    pub conn: u64,
    pub stream: u32,
    pub socket: Arc<Socket>,
    pub session: Option<Session>,
    /// Bytes in front of the DATA frame: held-back acknowledgements, response headers.
    pub before: Vec<u8>,
    /// The trailers' frame.
    pub after: Vec<u8>,
    /// The longest payload of a DATA frame that windows allow.
    pub window: usize,
    pub used: Option<Used>,
}

/// How much of an answer was written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// The call has no loan; the runtime thread must send the answer.
    Refused,
    Sent,
    /// Partly written; this connection must send the rest.
    Begun(u64),
}

/// Holds the only open loan.
#[derive(Default)]
pub struct LoanSlot {
    call: AtomicU64, // the call of an unused loan, or 0
    loan: Mutex<Option<Loan>>,
}

impl LoanSlot {
    /// The id of the connection that is on loan.
    pub fn borrower(&self) -> Option<u64> {
        lock(&self.loan).as_ref().map(|loan| loan.conn)
    }

    pub fn is_unused(&self) -> bool {
        self.call.load(SeqCst) != 0
    }

    pub fn lend(&self, loan: Loan) {
        let call = loan.call;
        *lock(&self.loan) = Some(loan);
        self.call.store(call, SeqCst);
    }

    pub fn take_back(&self) -> Option<Loan> {
        let mut place = lock(&self.loan);
        self.call.store(0, SeqCst);
        place.take()
    }

    /// Write the answer to the lent socket. Runs on the answering thread.
    pub fn answer(&self, call: u64, message: &[u8], stats: &Stats) -> Answer {
        if self.call.load(SeqCst) != call {
            return Answer::Refused;
        }
        let mut place = lock(&self.loan);
        let Some(loan) = place.as_mut().filter(|loan| loan.call == call && loan.used.is_none())
        else {
            return Answer::Refused;
        };
        let prefix = grpc::prefix(false, message.len());
        let data_bytes = prefix.len() + message.len();
        if data_bytes > loan.window {
            return Answer::Refused;
        }
        let mut bytes = std::mem::take(&mut loan.before);
        let kept = bytes.len();
        bytes.reserve(h2::FRAME_HEAD + data_bytes + loan.after.len());
        h2::data_frame(&mut bytes, loan.stream, &prefix, message);
        bytes.extend_from_slice(&loan.after);
        let progress = socket::write(loan.session.as_ref(), &[IoSlice::new(&bytes)], |parts| {
            loan.socket.try_send(parts)
        });
        if progress.taken == 0 {
            bytes.truncate(kept);
            loan.before = bytes;
            // The socket is full or broken, which the connection will notice itself.
            return Answer::Refused;
        }
        let rest = bytes.split_off(progress.taken);
        let whole = rest.is_empty() && progress.error.is_none();
        loan.used = Some(Used { data_bytes, rest });
        self.call.store(0, SeqCst);
        // Count under the lock; after its release the runtime thread does the counting.
        count(&stats.grpc_sent_bytes, progress.sent as u64);
        stats.calls.fetch_sub(1, SeqCst);
        if whole { Answer::Sent } else { Answer::Begun(loan.conn) }
    }
}
