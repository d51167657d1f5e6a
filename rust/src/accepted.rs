//! An accepted connection, until its first bytes show whether it speaks HTTP/1.1 or HTTP/2.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crate::conn::{Conn, Ctx, ListenerRules, Next, Protocol, SPARED, Times};
use crate::core::Core;
use crate::io::Io;
use crate::peer::PeerInfo;
use crate::settings::Rules;
use crate::{h1, h2, server};

pub struct Accepted {
    pub listener: Rc<ListenerRules>,
    pub address: String,
}

impl Protocol for Accepted {
    /// HTTP/2 begins with a preface that no HTTP/1 request can begin with.
    fn successor(
        &mut self,
        core: &Rc<Core>,
        me: &Conn,
        io: &mut Io,
        seen: &[u8],
    ) -> Option<Box<dyn Protocol>> {
        let compared = seen.len().min(h2::PREFACE.len());
        let is_h2 = seen[..compared] == h2::PREFACE[..compared];
        if is_h2 && compared < h2::PREFACE.len() {
            return None;
        }
        let peer = Arc::new(peer_info(io, std::mem::take(&mut self.address)));
        let listener = Rc::clone(&self.listener);
        if is_h2 {
            let mut ctx = Ctx { core, me, out: &mut io.output };
            return Some(Box::new(server::Server::new(&mut ctx, listener, peer)));
        }
        Some(Box::new(h1::Server::new(listener, peer)))
    }

    fn is_late(&self, rules: &Rules, times: &Times) -> bool {
        times.age >= rules.handshake_timeout
    }

    fn spared(&self) -> Option<Duration> {
        Some(SPARED)
    }

    fn drain(&mut self, _: &mut Ctx<'_>) -> Next {
        Next::Close
    }

    fn handshake_failed(&mut self, core: &Core, io: &Io, reason: String) {
        let peer = peer_info(io, std::mem::take(&mut self.address));
        core.handshake_failed(self.listener.id, peer, reason);
    }
}

fn peer_info(io: &Io, address: String) -> PeerInfo {
    let mut info = PeerInfo::new(address);
    if let Some(rustls::Connection::Server(tls)) = io.tls.as_deref() {
        info.tls = true;
        info.server_name = tls.server_name().map(str::to_owned);
        info.certificate = tls.peer_certificates().and_then(|c| c.first()).map(|c| c.to_vec());
    }
    info
}
