//! The server that a channel talks to: how to connect, the open connections, and the back-off.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::client::dial;
use crate::client::proxy::Proxy;
use crate::runtime::conn::Conn;
use crate::runtime::io::Io;
use crate::runtime::mutex::lock;
use crate::runtime::url::{Address, Url};
use crate::tls::config::ClientRules;

pub struct Settings {
    pub tls: Arc<ClientRules>,
    pub authority: Option<String>,
    pub user_agent: String,
    pub recv_max: usize,
    pub connect_timeout: Duration,
    pub handshake_timeout: Duration,
    pub local_address: Option<IpAddr>,
    pub connects_early: bool,
    pub uses_proxy: bool,
    pub backoff_min: Duration,
    pub backoff_max: Duration,
    pub keepalive_time: Option<Duration>,
    pub keepalive_timeout: Duration,
    pub keepalive_permit_without_stream: bool,
    pub gzip: bool,
    pub idle_max: usize,
}

pub const STATES: [&str; 5] = ["idle", "connecting", "ready", "failed", "closed"];
const IDLE: u8 = 0;
pub const CONNECTING: u8 = 1;
const READY: u8 = 2;
const FAILED: u8 = 3;
pub const CLOSED: u8 = 4;

/// The state of a channel that Python may read from any thread.
#[derive(Default)]
pub struct Status {
    pub state: AtomicU8,
    pub error: Mutex<Option<String>>,
    pub partial_bytes: AtomicUsize,
}

/// Shared by a channel and the protocols of its connections.
pub struct Target {
    pub url: Url,
    /// For gRPC connections only.
    pub proxy: Option<Proxy>,
    pub authority: String,
    pub settings: Arc<Settings>,
    status: Arc<Status>,
    pub rpc: RefCell<Option<Rc<Conn>>>,
    backoff: Cell<Duration>,
    failed_until: Cell<Option<Instant>>,
    pub http: RefCell<Vec<Rc<Conn>>>,
    pub idle: RefCell<Vec<Rc<Conn>>>,
    pub closed: Cell<bool>,
}

impl Target {
    pub fn new(
        url: Url,
        proxy: Option<Proxy>,
        settings: Arc<Settings>,
        status: Arc<Status>,
    ) -> Rc<Target> {
        let authority = settings.authority.clone().unwrap_or_else(|| match &url.address {
            Address::Tcp { host, port } if host.contains(':') => format!("[{host}]:{port}"),
            Address::Tcp { host, port } => format!("{host}:{port}"),
            Address::Unix(_) => "localhost".to_owned(),
        });
        Rc::new(Target {
            url,
            proxy,
            authority,
            status,
            rpc: RefCell::default(),
            backoff: Cell::new(settings.backoff_min),
            failed_until: Cell::new(None),
            http: RefCell::default(),
            idle: RefCell::default(),
            closed: Cell::new(false),
            settings,
        })
    }

    pub fn set(&self, state: u8) {
        self.status.state.store(if self.closed.get() { CLOSED } else { state }, SeqCst);
    }

    /// Record how much of an unfinished message has arrived.
    pub fn set_partial_bytes(&self, bytes: usize) {
        self.status.partial_bytes.store(bytes, SeqCst);
    }

    /// Record that the server has responded on the connection.
    pub fn connected(&self) {
        self.backoff.set(self.settings.backoff_min);
        self.failed_until.set(None);
        self.set(READY);
    }

    /// Record that the gRPC connection takes no more calls. `failure` is set if it never worked.
    pub fn disconnected(&self, failure: Option<String>) {
        *self.rpc.borrow_mut() = None;
        match failure {
            Some(text) => self.failed(text),
            None => self.set(IDLE),
        }
    }

    pub fn failed(&self, text: String) {
        *lock(&self.status.error) = Some(text);
        let backoff = self.backoff.get();
        self.failed_until.set(Some(Instant::now() + backoff));
        self.backoff.set((backoff * 2).min(self.settings.backoff_max));
        self.set(FAILED);
    }

    /// The error for calls while the last connect is known to have failed.
    pub fn known_failure(&self) -> Option<String> {
        let until = self.failed_until.get()?;
        (Instant::now() < until).then(|| lock(&self.status.error).clone().unwrap_or_default())
    }

    /// Keep the connection for the next request. Returns false if the idle pool is full.
    pub fn park(&self, conn: Rc<Conn>) -> bool {
        let mut idle = self.idle.borrow_mut();
        if self.closed.get() || idle.len() >= self.settings.idle_max {
            return false;
        }
        idle.push(conn);
        true
    }

    /// An HTTP connection has ended.
    pub fn forget(&self, conn: u64) {
        self.idle.borrow_mut().retain(|other| other.id != conn);
        self.http.borrow_mut().retain(|other| other.id != conn);
    }

    // Connecting ------------------------------------------------------------------------------

    pub async fn connect(&self, protocol: &[u8], proxy: Option<&Proxy>) -> Result<Io, String> {
        let host = match &self.url.address {
            Address::Tcp { host, .. } => host.as_str(),
            Address::Unix(_) => "localhost",
        };
        let name = self.authority.rsplit_once(':').map_or(host, |(name, _)| name);
        let name = if self.settings.authority.is_some() { name } else { host };
        let tls =
            if self.url.tls {
                let tls = self.settings.tls.connect(name, protocol);
                Some(tls.map_err(|error| {
                    describe(&format!("authentication handshake failed: {error}"))
                })?)
            } else {
                None
            };
        let dialing = tokio::time::timeout(
            self.settings.connect_timeout,
            dial::dial(&self.url.address, proxy, self.settings.local_address),
        );
        let dialed = dialing.await.unwrap_or_else(|_| Err("i/o timeout".to_owned()));
        let socket = dialed.map_err(|text| describe(&format!("Error while dialing: {text}")))?;
        Ok(Io::new(socket, tls, false))
    }
}

fn describe(text: &str) -> String {
    format!("connection error: desc = \"transport: {text}\"")
}
