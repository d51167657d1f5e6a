//! The client's side of one HTTP/2 connection: gRPC calls of a channel.
//!
//! Callers repeat a write if its error text starts with "connection error". Only calls that the
//! server has certainly not processed may end with that text.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use crate::client::target::Target;
use crate::runtime::conn::{Ctx, Next, Protocol, Times};
use crate::runtime::core::{Connection as _, Core, Dialer, Owner};
use crate::runtime::inbox::{Event, Headers};
use crate::runtime::mutex::lock;
use crate::runtime::outbound::{Command, OVERFULL};
use crate::runtime::settings::Rules;
use crate::runtime::stats::count;
use crate::wire::grpc::{self, Assembler, Message, Status};
use crate::wire::h2::{self, Connection, Input, Role};
use crate::wire::hpack::Fields;
use crate::wire::http;

/// The channel of a connection.
pub trait Redialer: Dialer {
    /// Send unprocessed calls on the current connection, or on a new one.
    fn send(self: Rc<Self>, core: &Rc<Core>, starts: Vec<Start>);
}

type Outcome = Result<Vec<u8>, (u32, String, Headers)>;

/// The slot in which a thread waits for the answer to its unary call.
#[derive(Default)]
pub struct Waiter {
    outcome: Mutex<Option<Outcome>>,
    arrived: Condvar,
}

impl Waiter {
    pub fn wait(&self, slice: Duration) -> Option<Outcome> {
        let outcome = lock(&self.outcome);
        let (mut outcome, _) = self
            .arrived
            .wait_timeout_while(outcome, slice, |outcome| outcome.is_none())
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        outcome.take()
    }

    fn set(&self, result: Outcome) {
        let mut outcome = lock(&self.outcome);
        if outcome.is_none() {
            *outcome = Some(result);
        }
        self.arrived.notify_one();
    }
}

/// The receiver of the answer. A call that is dropped unanswered still answers its waiter.
pub enum Sink {
    Inbox,
    Waiter(Arc<Waiter>),
}

impl Drop for Sink {
    fn drop(&mut self) {
        if let Sink::Waiter(waiter) = self {
            let text = "the channel is closed".to_owned();
            waiter.set(Err((grpc::code::CANCELLED, text, Headers::new())));
        }
    }
}

/// A call that has not been sent yet.
pub struct Start {
    pub call: u64,
    pub path: String,
    pub metadata: Headers,
    /// The request of a unary call, or None for a stream.
    pub message: Option<Vec<u8>>,
    pub deadline: Option<Instant>,
    pub sink: Sink,
    /// How often the server has refused the call without processing it.
    pub refusals: u32,
}

impl Start {
    pub fn fail(self, core: &Core, code: u32, text: String) {
        core.take_early(self.call);
        finish(core, self.call, &self.sink, Err((code, text, Headers::new())));
    }
}

/// The error text of a call that is safe to repeat.
fn unprocessed(reason: &str) -> String {
    format!("connection error: desc = {reason:?}")
}

/// Deliver the last event of a call, which invalidates its id.
fn finish(core: &Core, call: u64, sink: &Sink, outcome: Outcome) {
    core.release(call);
    match sink {
        Sink::Waiter(waiter) => waiter.set(outcome),
        Sink::Inbox => core.push(|batch| match outcome {
            Ok(message) => {
                let message = batch.keep(message);
                Event::Response { call, message, trailers: Box::default() }
            }
            Err((code, text, trailers)) => {
                Event::ResponseEnd { call, code, text, trailers: Box::new(trailers) }
            }
        }),
    }
}

/// The request of a call, kept to repeat it if the server refuses it unprocessed (RFC 9113 §8.7).
struct Request {
    path: String,
    metadata: Headers,
    message: Option<Vec<u8>>,
    deadline: Option<Instant>,
    refusals: u32,
    /// Messages sent on a stream.
    commands: Vec<(Command, Vec<u8>)>,
    bytes: usize,
}

/// Limit on the repetitions of a call, which are `PAUSE` apart.
const REFUSALS_MAX: u32 = 100;
/// A refused stream is not retried if it has already sent more than this many bytes.
const REPEATED_BYTES_MAX: usize = 64 << 10;
/// Extra wait for a free stream after calls were refused or cancelled: more cancellations usually
/// follow.
const PAUSE: Duration = Duration::from_millis(10);

struct Stream {
    call: u64,
    request: Option<Request>, // kept for a retry until the server answers
    sink: Sink,
    is_unary: bool,
    assembler: Assembler,
    message: Option<Vec<u8>>,
    head_seen: bool,
    gzip: bool, // the server's messages may be compressed
    is_held: bool,
    withheld: usize, // window to return when the hold ends
}

impl Request {
    fn may_be_repeated(&self) -> bool {
        self.refusals < REFUSALS_MAX && self.bytes <= REPEATED_BYTES_MAX
    }
}

pub struct RpcClient {
    h2: Connection<Stream, ()>,
    channel: Rc<dyn Redialer>,
    target: Rc<Target>,
    waiting: VecDeque<Start>, // calls that exceed the server's stream limit
    paused_until: Option<Instant>,
    ready: bool,
    /// The server has accepted calls here, so a new connection is likely to make progress, too.
    may_redial: bool,
    is_draining: bool, // GOAWAY seen, or ids used up: no new calls here
    reason: String,
}

impl RpcClient {
    pub fn new(channel: Rc<dyn Redialer>, target: Rc<Target>, out: &mut Vec<u8>) -> Self {
        let h2 = Connection::new(Role::Client, 0, 1 << 20, out);
        if target.settings.connects_early {
            h2::ask_early(out);
        }
        RpcClient {
            h2,
            channel,
            target,
            waiting: VecDeque::new(),
            paused_until: None,
            ready: false,
            may_redial: false,
            is_draining: false,
            reason: "transport is closing".to_owned(),
        }
    }

    pub fn start(&mut self, ctx: &mut Ctx<'_>, start: Start) {
        if self.h2.streams.len() >= self.h2.peer_streams_max as usize {
            self.waiting.push_back(start);
            return;
        }
        let Start { call, path, metadata, message, deadline, sink, refusals } = start;
        let stream = Stream {
            call,
            request: None,
            sink,
            is_unary: message.is_some(),
            assembler: Assembler::default(),
            message: None,
            head_seen: false,
            gzip: false,
            is_held: false,
            withheld: 0,
        };
        let id = match self.h2.open(stream) {
            Ok(id) => id,
            Err(stream) => {
                self.leave();
                ctx.core.take_early(call);
                let text = unprocessed("the connection's stream ids are used up");
                let outcome = Err((grpc::code::UNAVAILABLE, text, Headers::new()));
                return finish(ctx.core, call, &stream.sink, outcome);
            }
        };
        let owner = Owner { conn: ctx.me.shared(), stream: id };
        ctx.core.calls.borrow_mut().clients.insert(call, owner);
        self.write_head(ctx, id, &path, &metadata, deadline);
        if let Some(message) = &message {
            self.message(ctx, id, message);
            self.h2.finish(id, None, ctx.out);
        }
        if let Some(stream) = self.h2.streams.get_mut(&id) {
            let (commands, bytes) = (Vec::new(), 0);
            stream.app.request =
                Some(Request { path, metadata, message, deadline, refusals, commands, bytes });
        }
        for (command, data) in ctx.core.take_early(call).unwrap_or_default() {
            self.perform(ctx, id, call, command, &data);
        }
    }

    fn write_head(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: u32,
        path: &str,
        metadata: &Headers,
        deadline: Option<Instant>,
    ) {
        let settings = &self.target.settings;
        let scheme = if self.target.url.tls { "https" } else { "http" };
        let timeout = deadline.map(|at| {
            let left = at.saturating_duration_since(Instant::now());
            grpc::timeout_text((left.as_millis() as u64).max(1))
        });
        self.h2.headers(id, false, ctx.out, |encoder, out| {
            encoder.remembered(out, ":method", "POST");
            encoder.remembered(out, ":scheme", scheme);
            encoder.remembered(out, ":path", path);
            encoder.remembered(out, ":authority", &self.target.authority);
            encoder.remembered(out, "te", "trailers");
            encoder.remembered(out, "content-type", "application/grpc");
            encoder.remembered(out, "user-agent", &settings.user_agent);
            encoder.remembered(out, "grpc-accept-encoding", "gzip");
            if settings.gzip {
                encoder.remembered(out, "grpc-encoding", "gzip");
            }
            if let Some(timeout) = timeout {
                encoder.literal(out, "grpc-timeout", &timeout);
            }
            for (name, value) in metadata {
                let name = name.to_ascii_lowercase();
                if http::is_clean(&name, value) && !name.starts_with(':') {
                    encoder.remembered(out, &name, value);
                }
            }
        });
    }

    /// Send a message. Returns its framed size, and whether all of it is in the output.
    fn message(&mut self, ctx: &mut Ctx<'_>, id: u32, data: &[u8]) -> (usize, bool) {
        if self.target.settings.gzip {
            let packed = grpc::gzip([data]);
            return (packed.len(), self.h2.data(id, &[], &packed, ctx.out));
        }
        let prefix = grpc::prefix(false, data.len());
        (prefix.len() + data.len(), self.h2.data(id, &prefix, data, ctx.out))
    }

    fn check_done(&self) -> Next {
        if self.is_draining && self.h2.streams.is_empty() { Next::Close } else { Next::Go }
    }

    fn start_waiting(&mut self, ctx: &mut Ctx<'_>) {
        if self.paused_until.is_some_and(|until| Instant::now() < until) && !self.is_draining {
            return;
        }
        self.paused_until = None;
        while self.h2.streams.len() < self.h2.peer_streams_max as usize && !self.is_draining {
            let Some(start) = self.waiting.pop_front() else { return };
            self.start(ctx, start);
        }
        if self.may_redial && !self.waiting.is_empty() {
            Rc::clone(&self.channel).send(ctx.core, self.waiting.drain(..).collect());
        } else if self.is_draining {
            self.fail_waiting(ctx.core);
        }
    }

    fn fail_waiting(&mut self, core: &Core) {
        for start in std::mem::take(&mut self.waiting) {
            start.fail(core, grpc::code::UNAVAILABLE, unprocessed(&self.reason));
        }
    }

    fn on_headers(&mut self, ctx: &mut Ctx<'_>, id: u32, fields: &Fields, end: bool) {
        let Some(stream) = self.h2.streams.get_mut(&id) else { return };
        let stream = &mut stream.app;
        stream.request = None;
        let status = fields.get(b":status").and_then(http::content_length).unwrap_or(0) as u16;
        if !end && (100..200).contains(&status) {
            return;
        }
        let mut headers = http::headers(fields);
        headers.retain(|header| !header.0.starts_with(':'));
        let grpc_status = fields.get(b"grpc-status");
        if !stream.head_seen && status != 200 && grpc_status.is_none() {
            let text = format!("unexpected HTTP status code received from server: {status}");
            return self.end(ctx, id, grpc::code_of_http(status), text, headers);
        }
        if end {
            let text = grpc::percent_decode(fields.get(b"grpc-message").unwrap_or_default());
            let (code, text) = match grpc_status.map(http::content_length) {
                Some(Some(code)) => (code as u32, text),
                Some(None) => (grpc::code::UNKNOWN, "malformed grpc-status".to_owned()),
                None => (grpc::code::INTERNAL, "no grpc-status in the trailers".to_owned()),
            };
            return self.end(ctx, id, code, text, headers);
        }
        stream.head_seen = true;
        stream.gzip = fields.get(b"grpc-encoding") == Some(b"gzip");
        if !stream.is_unary {
            let call = stream.call;
            let headers = Box::new(headers);
            ctx.core.push(|_| Event::ResponseHead { call, status, headers });
        }
    }

    fn on_data(&mut self, core: &Core, id: u32, mut data: &[u8]) -> Result<(), Status> {
        let Some(stream) = self.h2.streams.get_mut(&id) else { return Ok(()) };
        let stream = &mut stream.app;
        let max = self.target.settings.recv_max;
        let kept_before = stream.assembler.kept();
        while let Some(message) = stream.assembler.next(&mut data, max)? {
            let plain = match message {
                Message::Borrowed(false, bytes) if !stream.is_unary => {
                    let call = stream.call;
                    core.push(|batch| Event::ResponseMessage { call, message: batch.store(bytes) });
                    continue;
                }
                Message::Borrowed(false, bytes) => bytes.to_vec(),
                Message::Owned(false, bytes) => bytes,
                Message::Borrowed(true, bytes) if stream.gzip => grpc::gunzip(bytes, max)?,
                Message::Owned(true, bytes) if stream.gzip => grpc::gunzip(&bytes, max)?,
                _ => {
                    let text = "grpc: compressed flag set with identity or empty encoding";
                    return Err(Status(grpc::code::INTERNAL, text.to_owned()));
                }
            };
            let call = stream.call;
            if stream.is_unary {
                stream.message = Some(plain);
            } else {
                core.push(|batch| {
                    let message = batch.keep(plain);
                    Event::ResponseMessage { call, message }
                });
            }
        }
        if stream.assembler.kept() != kept_before {
            self.target.set_partial_bytes(stream.assembler.kept());
        }
        Ok(())
    }

    /// End the call with this status.
    fn end(&mut self, ctx: &mut Ctx<'_>, id: u32, code: u32, text: String, trailers: Headers) {
        let Some(stream) = self.h2.forget(id, ctx.out) else { return };
        let outcome = match (code, stream.message) {
            (grpc::code::OK, Some(message)) if stream.is_unary => {
                if matches!(stream.sink, Sink::Inbox) && !trailers.is_empty() {
                    let call = stream.call;
                    ctx.core.release(call);
                    ctx.core.push(|batch| {
                        let message = batch.keep(message);
                        Event::Response { call, message, trailers: Box::new(trailers) }
                    });
                    return;
                }
                Ok(message)
            }
            (grpc::code::OK, None) if stream.is_unary => {
                let text = "the response message is missing".to_owned();
                Err((grpc::code::INTERNAL, text, trailers))
            }
            _ => Err((code, text, trailers)),
        };
        finish(ctx.core, stream.call, &stream.sink, outcome);
    }

    fn on_reset(&mut self, ctx: &mut Ctx<'_>, stream: Stream, code: u32) {
        let text = format!("stream terminated by RST_STREAM with error code: {code}");
        let status = match code {
            // haproxy also refuses requests that it has forwarded, so only the caller may repeat one.
            h2::code::REFUSED_STREAM if stream.is_unary => grpc::code::UNAVAILABLE,
            h2::code::REFUSED_STREAM => return self.on_refused(ctx, stream, text),
            h2::code::CANCEL => grpc::code::CANCELLED,
            h2::code::ENHANCE_YOUR_CALM => grpc::code::RESOURCE_EXHAUSTED,
            _ => grpc::code::INTERNAL,
        };
        finish(ctx.core, stream.call, &stream.sink, Err((status, text, Headers::new())));
    }

    /// The server says that it has not processed the call (RFC 9113 §8.7).
    fn on_refused(&mut self, ctx: &mut Ctx<'_>, mut stream: Stream, reason: String) {
        let text = match stream.request.take() {
            Some(request) if request.may_be_repeated() => return self.repeat(ctx, stream, request),
            Some(_) => unprocessed(&reason),
            None => reason, // the server has already begun to answer, so it did process the call
        };
        finish(
            ctx.core,
            stream.call,
            &stream.sink,
            Err((grpc::code::UNAVAILABLE, text, Headers::new())),
        );
    }

    /// Queue the call to be sent again after a pause.
    fn repeat(&mut self, ctx: &mut Ctx<'_>, stream: Stream, request: Request) {
        let Stream { call, sink, is_held, .. } = stream;
        let Request { path, metadata, message, deadline, refusals, mut commands, .. } = request;
        if is_held {
            commands.push((Command::Hold { call, is_held }, Vec::new()));
        }
        for (_, data) in &commands {
            // The resent bytes count as queued again.
            ctx.core.shared.flows.adjust(call, data.len() as isize);
        }
        ctx.core.calls.borrow_mut().clients.remove(&call);
        ctx.core.early_calls(call, self.channel.clone(), commands);
        let refusals = refusals + 1;
        self.waiting.push_back(Start { call, path, metadata, message, deadline, sink, refusals });
        self.pause(ctx);
    }

    fn pause(&mut self, ctx: &Ctx<'_>) {
        if self.waiting.is_empty() || self.paused_until.is_some() {
            return;
        }
        self.paused_until = Some(Instant::now() + PAUSE);
        let (core, conn) = (Rc::clone(ctx.core), ctx.me.shared());
        tokio::task::spawn_local(async move {
            tokio::time::sleep(PAUSE).await;
            conn.flush(&core);
        });
    }

    fn on_goaway(&mut self, ctx: &mut Ctx<'_>, last_id: u32, code: u32, debug: &[u8]) {
        let debug = http::latin1(debug);
        self.reason = match code {
            h2::code::NO_ERROR => "the connection is draining".to_owned(),
            _ => format!("received GOAWAY with error code {code}, debug data: {debug:?}"),
        };
        self.leave();
        self.may_redial = last_id > 0;
        let mut unseen: Vec<u32> =
            self.h2.streams.keys().copied().filter(|id| *id > last_id).collect();
        unseen.sort_unstable();
        for id in unseen {
            if let Some(stream) = self.h2.streams.remove(&id) {
                self.on_refused(ctx, stream.app, self.reason.clone());
            }
        }
    }

    /// Stop taking new calls. Calling this again does nothing, since the target has another
    /// connection by then.
    fn leave(&mut self) {
        if !std::mem::replace(&mut self.is_draining, true) {
            self.target.disconnected((!self.ready).then(|| unprocessed(&self.reason)));
        }
    }

    fn remember(&mut self, id: u32, command: Command, data: &[u8]) {
        let stream = self.h2.streams.get_mut(&id);
        if let Some(request) = stream.and_then(|stream| stream.app.request.as_mut()) {
            request.bytes += data.len();
            if request.bytes <= REPEATED_BYTES_MAX {
                request.commands.push((command, data.to_vec()));
            }
        }
    }

    /// End a call on this side: the caller gets the status, and the server a cancellation.
    fn cut(&mut self, ctx: &mut Ctx<'_>, id: u32, call: u64, (code, text): (u32, &str)) -> Next {
        if let Some(stream) = self.h2.reset(id, h2::code::CANCEL, ctx.out) {
            let outcome = Err((code, text.to_owned(), Headers::new()));
            finish(ctx.core, call, &stream.sink, outcome);
        }
        self.pause(ctx);
        self.start_waiting(ctx);
        self.check_done()
    }

    /// Remove a cancelled call that is waiting for a free stream.
    pub fn drop_waiting(&mut self, call: u64) -> Option<Start> {
        let at = self.waiting.iter().position(|start| start.call == call)?;
        self.waiting.remove(at)
    }

    /// The channel is closed: every call ends with CANCELLED.
    pub fn close(&mut self, ctx: &mut Ctx<'_>) {
        self.is_draining = true;
        let ids: Vec<u32> = self.h2.streams.keys().copied().collect();
        for id in ids {
            let text = "the channel is closed".to_owned();
            self.end(ctx, id, grpc::code::CANCELLED, text, Headers::new());
        }
        for start in std::mem::take(&mut self.waiting) {
            start.fail(ctx.core, grpc::code::CANCELLED, "the channel is closed".to_owned());
        }
        self.h2.goaway(0, h2::code::NO_ERROR, b"", ctx.out);
    }
}

impl Protocol for RpcClient {
    fn is_grpc(&self) -> bool {
        true
    }

    fn is_client(&self) -> bool {
        true
    }

    fn input(&mut self, ctx: &mut Ctx<'_>, rest: &mut &[u8]) -> Next {
        loop {
            let input = self.h2.next(rest, ctx.out);
            if self.h2.settings_seen && !std::mem::replace(&mut self.ready, true) {
                self.target.connected();
            }
            match input {
                Ok(None) => break,
                Ok(Some(Input::Headers { id, block, end })) => {
                    self.on_headers(ctx, id, &block.fields, end);
                }
                Ok(Some(Input::Data { id, data, end })) => {
                    match self.h2.streams.get_mut(&id) {
                        Some(stream) if stream.app.is_held => stream.app.withheld += data.len(),
                        _ => self.h2.release(id, data.len(), ctx.out),
                    }
                    if let Err(status) = self.on_data(ctx.core, id, data) {
                        self.end(ctx, id, status.0, status.1, Headers::new());
                    } else if end {
                        let text = "server closed the stream without sending trailers";
                        self.end(ctx, id, grpc::code::INTERNAL, text.to_owned(), Headers::new());
                    }
                }
                Ok(Some(Input::Reset { app, code })) => self.on_reset(ctx, app, code),
                Ok(Some(Input::Goaway { last_id, code, debug })) => {
                    self.on_goaway(ctx, last_id, code, debug);
                }
                Ok(Some(Input::Ping | Input::Pong)) => {}
                Err(h2::Fatal(code, text)) => {
                    count(&ctx.core.stats().protocol_errors, 1);
                    self.reason = format!("error reading from server: {text}");
                    self.leave();
                    self.h2.goaway(0, code, text.as_bytes(), ctx.out);
                    return Next::Close;
                }
            }
        }
        self.start_waiting(ctx);
        self.check_done()
    }

    fn perform(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: u32,
        call: u64,
        command: Command,
        arena: &[u8],
    ) -> Next {
        match command {
            Command::Send { at, len, .. } => {
                self.remember(id, Command::Send { call, at: 0, len }, &arena[at..at + len]);
                let (framed, all_moved) = self.message(ctx, id, &arena[at..at + len]);
                if all_moved {
                    ctx.core.sent(call, len);
                } else {
                    ctx.core.shared.flows.adjust(call, framed as isize - len as isize);
                }
            }
            Command::Finish { .. } => {
                self.remember(id, Command::Finish { call }, &[]);
                self.h2.finish(id, None, ctx.out);
            }
            Command::Hold { is_held, .. } => {
                if let Some(stream) = self.h2.streams.get_mut(&id) {
                    stream.app.is_held = is_held;
                    if !is_held {
                        let withheld = std::mem::take(&mut stream.app.withheld);
                        self.h2.release(id, withheld, ctx.out);
                    }
                }
            }
            Command::Overfull { .. } => {
                let status = (grpc::code::RESOURCE_EXHAUSTED, OVERFULL);
                return self.cut(ctx, id, call, status);
            }
            Command::Cancel { .. } | Command::Abort { .. } => {
                if let Some(stream) = self.h2.reset(id, h2::code::CANCEL, ctx.out) {
                    ctx.core.release(stream.call);
                }
                self.pause(ctx);
                self.start_waiting(ctx);
            }
            // Server and HTTP commands do not apply to a gRPC client.
            _ => {}
        }
        self.check_done()
    }

    fn pump(&mut self, ctx: &mut Ctx<'_>) {
        self.h2.pump(ctx.out);
        let mut moved = std::mem::take(&mut self.h2.moved);
        for (id, size) in moved.drain(..) {
            if let Some(stream) = self.h2.streams.get(&id) {
                ctx.core.sent(stream.app.call, size);
            }
        }
        self.h2.moved = moved;
        if !self.waiting.is_empty() {
            self.start_waiting(ctx);
        }
    }

    fn deadline(&mut self, ctx: &mut Ctx<'_>, id: u32, call: u64) -> Next {
        let status = (grpc::code::DEADLINE_EXCEEDED, "context deadline exceeded");
        self.cut(ctx, id, call, status)
    }

    fn keepalive(&self, _: &Rules) -> Option<(Duration, Duration)> {
        let settings = &self.target.settings;
        let wanted = !self.h2.streams.is_empty() || settings.keepalive_permit_without_stream;
        Some((settings.keepalive_time.filter(|_| wanted)?, settings.keepalive_timeout))
    }

    fn ping(&mut self, out: &mut Vec<u8>) {
        self.h2.ping(out);
    }

    fn failed(&mut self, reason: String) {
        if !self.is_draining {
            self.reason =
                if self.ready { format!("error reading from server: {reason}") } else { reason };
        }
    }

    fn gone(&mut self, core: &Core, _: u64) {
        self.leave();
        for (_, stream) in self.h2.streams.drain().collect::<Vec<_>>() {
            let outcome = Err((grpc::code::UNAVAILABLE, self.reason.clone(), Headers::new()));
            finish(core, stream.app.call, &stream.app.sink, outcome);
        }
        self.fail_waiting(core);
    }

    fn is_late(&self, _: &Rules, times: &Times) -> bool {
        !self.ready && times.age >= self.target.settings.connect_timeout
    }
}
