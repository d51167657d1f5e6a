//! Wire formats as pure code without sockets or Python: HTTP/1.1, HTTP/2, HPACK and gRPC framing.

pub mod chunked;
pub mod grpc;
pub mod h2;
pub mod hpack;
pub mod http;
pub mod http1;
pub mod queue;
