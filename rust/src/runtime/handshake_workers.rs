//! Runs the cryptography of clients' TLS handshakes on worker threads.
//!
//! A handshake with an RSA-2048 key takes 1.7 ms. On the runtime thread, 5,000 arriving clients
//! would delay the messages of other members, and all connected clients, by seconds.

use std::io;
use std::num::NonZero;
use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::Semaphore;

const THREADS_MAX: usize = 16;

pub type Step<T> = Pin<Box<dyn Future<Output = io::Result<T>>>>;

/// Each of the two queues runs up to one step per core.
#[derive(Clone)]
pub struct HandshakeWorkers {
    beginning: Arc<Semaphore>,
    /// If later steps waited behind first ones, no client of a crowd would finish before the last
    /// one had begun, and all of them could time out.
    finishing: Arc<Semaphore>,
}

impl Default for HandshakeWorkers {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let queue = || Arc::new(Semaphore::new(cores.min(THREADS_MAX)));
        HandshakeWorkers { beginning: queue(), finishing: queue() }
    }
}

impl HandshakeWorkers {
    /// Queue a step. Dropping the result takes it out of the queue.
    pub fn run<T: Send + 'static>(
        &self,
        is_first: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Step<T> {
        let queue = Arc::clone(if is_first { &self.beginning } else { &self.finishing });
        Box::pin(async move {
            let turn = queue.acquire_owned().await;
            let running = tokio::task::spawn_blocking(move || {
                let _turn = turn;
                work()
            });
            running.await.map_err(io::Error::other)
        })
    }
}
