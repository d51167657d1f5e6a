//! A client's channel to one target: connections made when needed, calls that wait for them.

mod handle;

pub use handle::{Handle, open};

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::time::{Duration, Instant};

use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::client::http_client::{HttpClient, Request};
use crate::client::rpc_client::{RpcClient, Sink, Start, Waiter};
use crate::client::target::{CLOSED, CONNECTING, STATES, Settings, Status, Target};
use crate::python::batches::each;
use crate::python::errors;
use crate::runtime::conn::Conn;
use crate::runtime::core::{Core, Dialer, Shared};
use crate::runtime::inbox::{Headers, lock};
use crate::runtime::outbound::Command;
use crate::runtime::settings::nonzero;
use crate::runtime::url::Url;
use crate::tls::config::ClientTls;
use crate::wire::grpc::code;

/// Rules of one client `Channel`.
#[pyclass(frozen, module = "corum._transport")]
pub struct ChannelSettings {
    settings: Arc<Settings>,
}

#[pymethods]
impl ChannelSettings {
    #[new]
    #[pyo3(signature = (
        *,
        tls = None,
        authority = None,
        user_agent = "corum",
        recv_max_bytes = 2_147_483_647,
        connect_timeout_ms = 20_000,
        backoff_min_ms = 100,
        backoff_max_ms = 5_000,
        keepalive_time_ms = 0,
        keepalive_timeout_ms = 20_000,
        keepalive_permit_without_stream = false,
        gzip = false,
        idle_connections_max = 4,
    ))]
    #[allow(clippy::too_many_arguments)] // keyword-only: this is the settings object itself
    fn new(
        tls: Option<&Bound<'_, ClientTls>>,
        authority: Option<String>,
        user_agent: &str,
        recv_max_bytes: usize,
        connect_timeout_ms: u64,
        backoff_min_ms: u64,
        backoff_max_ms: u64,
        keepalive_time_ms: u64,
        keepalive_timeout_ms: u64,
        keepalive_permit_without_stream: bool,
        gzip: bool,
        idle_connections_max: usize,
    ) -> PyResult<Self> {
        let tls = match tls {
            Some(tls) => tls.get().rules(),
            None => ClientTls::default_rules()?,
        };
        let settings = Settings {
            tls,
            authority,
            user_agent: user_agent.to_owned(),
            recv_max: recv_max_bytes,
            connect_timeout: Duration::from_millis(connect_timeout_ms),
            backoff_min: Duration::from_millis(backoff_min_ms),
            backoff_max: Duration::from_millis(backoff_max_ms),
            keepalive_time: nonzero(keepalive_time_ms),
            keepalive_timeout: Duration::from_millis(keepalive_timeout_ms),
            keepalive_permit_without_stream,
            gzip,
            idle_max: idle_connections_max,
        };
        Ok(ChannelSettings { settings: Arc::new(settings) })
    }
}

/// The channel as the runtime thread has it.
pub struct Channel {
    target: Rc<Target>,
    waiting: RefCell<Vec<Start>>, // until the connection is there
    connecting: Cell<bool>,
}

fn left_ns(deadline: Instant) -> u64 {
    deadline.saturating_duration_since(Instant::now()).as_nanos() as u64
}

impl Channel {
    fn new(target: Rc<Target>) -> Rc<Channel> {
        Rc::new(Channel { target, waiting: RefCell::default(), connecting: Cell::new(false) })
    }

    // gRPC ------------------------------------------------------------------------------------

    /// Calls that are sent together.
    fn start(self: &Rc<Self>, core: &Rc<Core>, starts: Vec<Start>) {
        if self.target.closed.get() {
            return fail_all(core, starts, code::CANCELLED, "the channel is closed");
        }
        for start in &starts {
            core.early_calls(start.call, self.clone(), Vec::new());
            if let Some(deadline) = start.deadline {
                core.set_deadline(start.call, left_ns(deadline));
            }
        }
        let conn = self.target.rpc.borrow().clone();
        if let Some(conn) = conn {
            conn.with(core, |client: &mut RpcClient, ctx| {
                for start in starts {
                    client.start(ctx, start);
                }
            });
            return;
        }
        if let Some(text) = self.target.known_failure() {
            return fail_all(core, starts, code::UNAVAILABLE, &text);
        }
        self.waiting.borrow_mut().extend(starts);
        if !self.connecting.replace(true) {
            self.target.set(CONNECTING);
            tokio::task::spawn_local(Rc::clone(self).connect_rpc(Rc::clone(core)));
        }
    }

    async fn connect_rpc(self: Rc<Self>, core: Rc<Core>) {
        let connected = self.target.connect(b"h2").await;
        self.connecting.set(false);
        let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
        let io = match connected {
            Ok(io) if !self.target.closed.get() => io,
            Ok(_) => return fail_all(&core, waiting, code::CANCELLED, "the channel is closed"),
            Err(text) => {
                self.target.failed(text.clone());
                return fail_all(&core, waiting, code::UNAVAILABLE, &text);
            }
        };
        let mut io = io;
        let client = RpcClient::new(self.clone(), Rc::clone(&self.target), &mut io.output);
        let conn = Conn::spawn(&core, io, Box::new(client), None);
        *self.target.rpc.borrow_mut() = Some(Rc::clone(&conn));
        conn.with(&core, |client: &mut RpcClient, ctx| {
            for start in waiting {
                client.start(ctx, start);
            }
        });
    }

    // HTTP ------------------------------------------------------------------------------------

    fn request(self: &Rc<Self>, core: &Rc<Core>, request: Request) {
        if self.target.closed.get() {
            return request.fail(core, code::CANCELLED, "the channel is closed".to_owned());
        }
        core.early_calls(request.call, self.clone(), Vec::new());
        if let Some(deadline) = request.deadline {
            core.set_deadline(request.call, left_ns(deadline));
        }
        let parked = self.target.idle.borrow_mut().pop();
        match parked {
            Some(conn) => start_http(core, &conn, request),
            None => {
                let channel = Rc::clone(self);
                let core = Rc::clone(core);
                tokio::task::spawn_local(channel.connect_http(core, request));
            }
        }
    }

    async fn connect_http(self: Rc<Self>, core: Rc<Core>, request: Request) {
        let io = match self.target.connect(b"http/1.1").await {
            Ok(io) => io,
            Err(text) => {
                if core.take_early(request.call).is_some() {
                    request.fail(&core, code::UNAVAILABLE, text);
                }
                return;
            }
        };
        if self.target.closed.get() {
            let text = "the channel is closed".to_owned();
            return request.fail(&core, code::CANCELLED, text);
        }
        if !core.early.borrow().contains_key(&request.call) {
            return; // given up meanwhile
        }
        let client = HttpClient::new(Rc::clone(&self.target));
        let conn = Conn::spawn(&core, io, Box::new(client), None);
        self.target.http.borrow_mut().push(Rc::clone(&conn));
        start_http(&core, &conn, request);
    }

    fn close(self: &Rc<Self>, core: &Rc<Core>) {
        self.target.closed.set(true);
        self.target.set(CLOSED);
        let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
        fail_all(core, waiting, code::CANCELLED, "the channel is closed");
        let rpc = self.target.rpc.borrow_mut().take();
        if let Some(conn) = rpc {
            conn.with(core, |client: &mut RpcClient, ctx| {
                client.close(ctx);
            });
            conn.close(core);
        }
        for conn in self.target.http.take() {
            conn.with(core, |client: &mut HttpClient, ctx| {
                client.close(ctx.core);
            });
            conn.close(core);
        }
        self.target.idle.take();
    }
}

fn fail_all(core: &Core, waiting: Vec<Start>, code: u32, text: &str) {
    for start in waiting {
        core.take_early(start.call);
        start.fail(core, code, text.to_owned());
    }
}

fn start_http(core: &Rc<Core>, conn: &Rc<Conn>, request: Request) {
    conn.with(core, |client: &mut HttpClient, ctx| {
        client.start(ctx, request);
    });
}

impl Dialer for Channel {
    fn give_up(&self, core: &Rc<Core>, call: u64, status: Option<(u32, &str)>) {
        let waiting = self.waiting.borrow().iter().position(|start| start.call == call);
        let start = match waiting {
            Some(at) => Some(self.waiting.borrow_mut().remove(at)),
            None => {
                let conn = self.target.rpc.borrow().clone();
                conn.and_then(|conn| {
                    conn.with(core, |client: &mut RpcClient, _| client.drop_waiting(call))?
                })
            }
        };
        match (start, status) {
            (Some(start), Some((code, text))) => start.fail(core, code, text.to_owned()),
            (None, Some((code, text))) => {
                // An HTTP request whose connect is under way; it will find that it is gone.
                core.release(call);
                let (text, trailers) = (text.to_owned(), Box::default());
                core.push(|_| crate::runtime::inbox::Event::ResponseEnd {
                    call,
                    code,
                    text,
                    trailers,
                });
            }
            (_, None) => core.release(call),
        }
    }
}
