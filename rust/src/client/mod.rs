//! Outgoing calls. A `channel` queues calls, `target` connects, and `rpc_client` and `http_client`
//! each drive one connection.

pub mod channel;
pub mod http_client;
pub mod rpc_client;
pub mod target;
