//! Every call that differs between operating systems.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::time::Duration;

use rustix::io::{Errno, Result, retry_on_intr};

/// Make a file's data durable.
#[cfg(target_os = "linux")]
pub fn sync_data(file: BorrowedFd<'_>) -> Result<()> {
    retry_on_intr(|| rustix::fs::fdatasync(file))
}

/// Make a file's data durable. Apple's `fsync` leaves it in the drive's cache.
#[cfg(target_vendor = "apple")]
pub fn sync_data(file: BorrowedFd<'_>) -> Result<()> {
    or_fsync(file, retry_on_intr(|| rustix::fs::fcntl_fullfsync(file)))
}

/// Make a file's data durable.
#[cfg(not(any(target_os = "linux", target_vendor = "apple")))]
pub fn sync_data(file: BorrowedFd<'_>) -> Result<()> {
    or_fsync(file, Err(Errno::NOTSUP))
}

/// Use `fsync` if the file system lacks the full sync. Any other failure is final, because a
/// second sync could succeed without the lost pages.
#[cfg_attr(target_os = "linux", allow(dead_code))]
fn or_fsync(file: BorrowedFd<'_>, full_sync: Result<()>) -> Result<()> {
    match full_sync {
        Err(Errno::NOTSUP) => retry_on_intr(|| rustix::fs::fsync(file)),
        other => other,
    }
}

/// Have the kernel start reading a part of a file, without waiting for it.
#[cfg(target_os = "linux")]
pub fn prefetch(file: BorrowedFd<'_>, offset: u64, bytes: usize) {
    let bytes = std::num::NonZeroU64::new(bytes as u64);
    let _ = rustix::fs::fadvise(file, offset, bytes, rustix::fs::Advice::WillNeed);
}

#[cfg(not(target_os = "linux"))]
pub fn prefetch(_file: BorrowedFd<'_>, _offset: u64, _bytes: usize) {}

/// Return how long ago a TCP socket received its last data, and its last packet of any kind.
#[cfg(target_os = "linux")]
pub fn since_received(socket: BorrowedFd<'_>) -> Option<[Duration; 2]> {
    let fd = std::os::fd::AsRawFd::as_raw_fd(&socket);
    let mut size = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: all zeros are a valid `tcp_info`, and the call writes at most `size` bytes to it.
    let (status, info) = unsafe {
        let mut info: libc::tcp_info = std::mem::zeroed();
        let place = (&raw mut info).cast();
        (libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, place, &mut size), info)
    };
    let ages_ms = [info.tcpi_last_data_recv, info.tcpi_last_ack_recv];
    (status == 0).then(|| ages_ms.map(|ms| Duration::from_millis(ms.into())))
}

#[cfg(not(target_os = "linux"))]
pub fn since_received(_socket: BorrowedFd<'_>) -> Option<[Duration; 2]> {
    None
}

/// The clock of Python's `time.monotonic_ns()`.
pub fn monotonic_ns() -> u64 {
    #[cfg(target_vendor = "apple")]
    let clock = libc::CLOCK_UPTIME_RAW;
    #[cfg(not(target_vendor = "apple"))]
    let clock = libc::CLOCK_MONOTONIC;
    // SAFETY: all zeros are a valid `timespec`, and the call writes only to `now`.
    let now = unsafe {
        let mut now: libc::timespec = std::mem::zeroed();
        libc::clock_gettime(clock, &mut now);
        now
    };
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

/// Write to a socket without raising SIGPIPE, which the host program might not ignore.
pub fn send(socket: BorrowedFd<'_>, parts: &[IoSlice<'_>]) -> io::Result<usize> {
    let socket = socket2::SockRef::from(&socket);
    match parts {
        [only] => socket.send_with_flags(only, libc::MSG_NOSIGNAL),
        _ => socket.send_vectored_with_flags(parts, libc::MSG_NOSIGNAL),
    }
}

/// Bundles of trusted CAs; the first readable one counts.
pub const CA_FILES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
/// Directories of trusted CAs, in the form of `SSL_CERT_DIR`.
pub const CA_DIRECTORIES: &str = "/etc/ssl/certs:/etc/pki/tls/certs";

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsFd;

    #[test]
    fn only_an_unsupported_full_sync_falls_back_to_fsync() {
        let file = std::fs::File::open(std::env::current_exe().unwrap()).unwrap();
        assert_eq!(or_fsync(file.as_fd(), Err(Errno::NOTSUP)), Ok(()));
        assert_eq!(or_fsync(file.as_fd(), Err(Errno::IO)), Err(Errno::IO));
        let (pipe, _) = io::pipe().unwrap();
        assert!(or_fsync(pipe.as_fd(), Err(Errno::NOTSUP)).is_err());
    }
}
