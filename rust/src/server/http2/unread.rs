//! Bounds the memory of a connection's unread streams; see `Settings.unread_max_bytes`.
//!
//! A message cannot be taken back, and only sending one shows whether its stream is read. So any
//! number of streams could hold one large message each. Above the bound, Python sends nothing more
//! on this connection. If the client then reads none of the messages but could read another
//! stream, the unread streams are reset, because that one would wait for ever.

use std::collections::HashSet;

use super::*;

/// How long a full connection may stand still before its unread streams are reset.
const STANDSTILL: Duration = Duration::from_secs(1);
/// Replaces `STANDSTILL` for `SUSPECTED` after a reset, since more unread streams are likely.
const STANDSTILL_AGAIN: Duration = Duration::from_millis(100);
const SUSPECTED: Duration = Duration::from_secs(5);
/// The streams are measured again once the queues have changed by this fraction of the bound.
const STEPS: usize = 16;

#[derive(Default)]
pub struct Unread {
    /// While the connection is full: when it became so, or when a stream was last read.
    still_since: Option<Instant>,
    reset_at: Option<Instant>,
    held_when_measured: usize,
}

impl Unread {
    /// Note that some of the stream's queued data was sent.
    pub(super) fn moved(&mut self, stream: &Stream) {
        if self.still_since.is_some() && stream.is_open_ended() {
            self.still_since = Some(Instant::now());
        }
    }
}

impl Stream {
    /// Whether the answer can go on without end, unlike that to a single request.
    fn is_open_ended(&self) -> bool {
        match self.kind {
            Kind::Grpc { kind, .. } => kind == MethodKind::Bidi,
            Kind::Http { .. } => self.call != 0,
            Kind::Ignored => false,
        }
    }

    fn method(&self) -> Option<u16> {
        if let Kind::Grpc { method, .. } = self.kind { Some(method) } else { None }
    }
}

impl Server {
    /// Measure if the queues have changed much.
    pub(super) fn follow_unread(&mut self, core: &Core) {
        let change = self.h2.held.bytes().abs_diff(self.unread.held_when_measured);
        if change > core.rules.unread_max / STEPS {
            self.measure_unread(core);
        }
    }

    /// Tell Python if the connection has become full, or is no longer full.
    pub(super) fn measure_unread(&mut self, core: &Core) {
        let (held, most) = (self.h2.held.bytes(), core.rules.unread_max);
        self.unread.held_when_measured = held;
        let is_full = held > most && self.unread_bytes() > most;
        if is_full != self.unread.still_since.is_some() {
            self.unread.still_since = is_full.then(Instant::now);
            core.push(|_| Event::Full { peer: Arc::clone(&self.peer), is_full });
        }
    }

    /// The memory of all streams but the largest, since one message may have any size.
    fn unread_bytes(&self) -> usize {
        let mut seen = HashSet::new();
        let (mut total, mut largest) = (0, 0);
        for stream in self.h2.streams.values().filter(|stream| stream.app.is_open_ended()) {
            let bytes = stream.memory(&mut seen);
            (total, largest) = (total + bytes, largest.max(bytes));
        }
        total - largest
    }

    /// Reset the unread streams of a full connection that stands still. Returns true if it did.
    pub(super) fn check_unread(&mut self, ctx: &mut Ctx<'_>) -> bool {
        self.measure_unread(ctx.core);
        let Some(since) = self.unread.still_since else { return false };
        let is_suspected = self.unread.reset_at.is_some_and(|at| at.elapsed() < SUSPECTED);
        let patience = if is_suspected { STANDSTILL_AGAIN } else { STANDSTILL };
        // If the whole connection is slow or frozen, a reset helps no other stream.
        if since.elapsed() < patience || !self.h2.could_send() {
            return false;
        }
        let streams = self.h2.streams.iter().filter(|(_, one)| one.app.is_open_ended());
        let (unread, readable): (Vec<_>, Vec<_>) = streams.partition(|(_, one)| one.lacks_window());
        // Nor does it if the client pauses all its streams of a kind.
        let methods: HashSet<_> = unread.iter().map(|(_, one)| one.app.method()).collect();
        if !readable.iter().any(|(_, one)| methods.contains(&one.app.method())) {
            return false;
        }
        for id in unread.iter().map(|(id, _)| **id).collect::<Vec<_>>() {
            count(&ctx.core.stats().stalled_answers, 1);
            // etcd's client resumes its watches after this code, but not after ENHANCE_YOUR_CALM.
            self.drop_local(ctx, id, h2::code::INTERNAL);
        }
        self.unread.reset_at = Some(Instant::now());
        self.measure_unread(ctx.core);
        true
    }
}
