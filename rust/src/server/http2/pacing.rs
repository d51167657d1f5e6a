//! Passes a connection's calls of `paced_methods` to Python a window at a time.
//!
//! The others wait here in order. The connection is still read, so that its pings and its calls of
//! other methods overtake them.

use std::cell::Cell;
use std::collections::VecDeque;

use super::*;

/// Calls wait while those that Python has not answered have this many bytes.
const STARTED_BYTES_MAX: usize = 16 << 20;
/// Each started call counts as at least this many bytes, which limits them to 2,048.
const STARTED_CALL_BYTES_MIN: usize = 8 << 10;
/// A connection is not read while its waiting calls have this many bytes.
const WAITING_BYTES_MAX: usize = 256 << 20;
/// The approximate memory of a stream without its request.
const STREAM_BYTES: usize = 1 << 10;

/// Counts bytes in a total of the connection until it is dropped.
pub struct Charge {
    total: Rc<Cell<usize>>,
    bytes: usize,
}

impl Charge {
    fn new(total: &Rc<Cell<usize>>, bytes: usize) -> Self {
        total.set(total.get() + bytes);
        Charge { total: Rc::clone(total), bytes }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.total.set(self.total.get() - self.bytes);
    }
}

#[derive(Default)]
pub struct Pacing {
    started_bytes: Rc<Cell<usize>>,
    waiting_bytes: Rc<Cell<usize>>,
    /// Stream ids, including those of calls that have ended while they waited.
    waiting: VecDeque<u32>,
}

impl Pacing {
    /// Whether a new call must wait.
    pub fn is_busy(&self) -> bool {
        !self.waiting.is_empty() || self.started_bytes.get() >= STARTED_BYTES_MAX
    }

    pub fn may_read(&self) -> bool {
        self.waiting_bytes.get().max(self.waiting.len() * STREAM_BYTES) < WAITING_BYTES_MAX
    }

    /// Start or queue a call whose client has half-closed.
    pub(super) fn add(&mut self, core: &Core, id: u32, stream: &mut Stream) -> Result<(), Status> {
        if !self.is_busy() || stream.message.is_none() {
            return self.start(core, stream);
        }
        core.partial(std::mem::take(&mut stream.partial), 0);
        let bytes = STREAM_BYTES + stream.received as usize;
        stream.paced = Some(Charge::new(&self.waiting_bytes, bytes));
        self.waiting.push_back(id);
        Ok(())
    }

    fn start(&self, core: &Core, stream: &mut Stream) -> Result<(), Status> {
        let bytes = STARTED_CALL_BYTES_MIN.max(stream.received as usize);
        stream.paced = Some(Charge::new(&self.started_bytes, bytes));
        stream.grpc_end(core)
    }
}

impl Server {
    /// Start as many waiting calls as the window allows.
    pub(super) fn start_paced(&mut self, ctx: &mut Ctx<'_>) {
        while self.pacing.started_bytes.get() < STARTED_BYTES_MAX
            && let Some(id) = self.pacing.waiting.pop_front()
        {
            if let Some(stream) = self.h2.streams.get_mut(&id)
                && let Err(status) = self.pacing.start(ctx.core, &mut stream.app)
            {
                self.refuse_stream(ctx, id, &status);
            }
        }
    }
}
