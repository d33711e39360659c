//! The state of TCP connections.

use std::os::fd::AsFd;

/// How many of the bytes written to a socket its peer hasn't acknowledged yet, whether or not they
/// have been sent. `None` if the system doesn't say.
#[cfg(target_os = "linux")]
pub fn unacknowledged_bytes(socket: impl AsFd) -> Option<usize> {
    use rustix::ioctl::{Getter, Opcode, ioctl};

    const SIOCOUTQ: Opcode = 0x5411;
    // Some other architectures number their requests differently.
    if !cfg!(any(target_arch = "x86_64", target_arch = "aarch64")) {
        return None;
    }
    // SAFETY: this request writes one `int` and changes nothing else; see tcp(7).
    #[allow(unsafe_code)]
    let bytes = unsafe { ioctl(socket, Getter::<SIOCOUTQ, std::ffi::c_int>::new()) };
    bytes.ok()?.try_into().ok()
}

/// Always `None` on macOS.
#[cfg(target_os = "macos")]
pub fn unacknowledged_bytes(_socket: impl AsFd) -> Option<usize> {
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Write as _;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn bytes_that_the_peer_has_no_room_for_are_unacknowledged() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert_eq!(unacknowledged_bytes(&socket), Some(0));
        socket.set_nonblocking(true).unwrap();
        socket.write_all(&vec![0; 64 << 20]).unwrap_err();
        assert!(unacknowledged_bytes(&socket) > Some(0));
    }
}
