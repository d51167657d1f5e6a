//! The transport of corum: sockets, HTTP, gRPC framing, TLS and log writes for Python.
//!
//! Reading order: `transport` (the object that Python holds), `core` and `dispatch` (the runtime
//! thread), `conn` (one socket and its `Protocol`), `loan` and `direct` (answers that avoid that
//! thread), `accepted`, `server` and `h1` (the server's protocols), `channel`, `target`,
//! `rpc_client` and `http_client` (the client's). `h2`, `queue`, `hpack`, `grpc`, `http`, `chunked`
//! and `x509` are pure. `records` decodes answers for clients, and `log_records` reads the log.
//! The boundary is `src/corum/_transport.pyi`.

mod accepted;
mod batches;
mod calls;
mod cert_files;
mod channel;
mod chunked;
mod conn;
mod core;
mod crc;
mod direct;
mod dispatch;
mod errors;
mod forks;
mod grpc;
mod h1;
mod h2;
mod handshakes;
mod hpack;
mod http;
mod http_client;
mod inbox;
mod io;
mod listener;
mod loan;
mod log_records;
mod log_writer;
mod outbound;
mod peer;
mod queue;
mod rate;
mod records;
mod rpc_client;
mod server;
mod settings;
mod stats;
mod target;
mod tls;
mod transport;
mod url;
mod verifiers;
mod x509;

use pyo3::prelude::*;

#[pymodule]
fn _transport(module: &Bound<'_, PyModule>) -> PyResult<()> {
    use inbox::kind;
    for (name, kind) in [
        ("UNARY", kind::UNARY),
        ("STREAM_OPEN", kind::STREAM_OPEN),
        ("STREAM_MESSAGE", kind::STREAM_MESSAGE),
        ("STREAM_END", kind::STREAM_END),
        ("CANCELLED", kind::CANCELLED),
        ("WRITABLE", kind::WRITABLE),
        ("HTTP", kind::HTTP),
        ("HTTP_OPEN", kind::HTTP_OPEN),
        ("HTTP_CHUNK", kind::HTTP_CHUNK),
        ("HTTP_END", kind::HTTP_END),
        ("LOG_SYNCED", kind::LOG_SYNCED),
        ("POSTED", kind::POSTED),
        ("RESPONSE", kind::RESPONSE),
        ("RESPONSE_HEAD", kind::RESPONSE_HEAD),
        ("RESPONSE_MESSAGE", kind::RESPONSE_MESSAGE),
        ("RESPONSE_CHUNK", kind::RESPONSE_CHUNK),
        ("RESPONSE_END", kind::RESPONSE_END),
        ("DRAINED", kind::DRAINED),
        ("HANDSHAKE_FAILED", kind::HANDSHAKE_FAILED),
    ] {
        module.add(name, kind)?;
    }
    module.add("TransportError", module.py().get_type::<errors::TransportError>())?;
    module.add("SyncFailed", module.py().get_type::<errors::SyncFailed>())?;
    module.add("RpcError", errors::rpc_error(module.py())?)?;
    module.add_class::<settings::Settings>()?;
    module.add_class::<tls::ServerTls>()?;
    module.add_class::<tls::ClientTls>()?;
    module.add_class::<channel::ChannelSettings>()?;
    module.add_class::<channel::Handle>()?;
    module.add_class::<peer::Peer>()?;
    module.add_class::<listener::Listener>()?;
    module.add_class::<transport::Transport>()?;
    module.add_class::<log_writer::LogWriter>()?;
    module.add_class::<records::Records>()?;
    module.add_function(wrap_pyfunction!(crc::crc32c, module)?)?;
    module.add_function(wrap_pyfunction!(crc::crc32c_chain, module)?)?;
    module.add_function(wrap_pyfunction!(crc::log_records, module)?)?;
    forks::watch(module)
}
