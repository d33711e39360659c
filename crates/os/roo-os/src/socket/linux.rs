//! Finds the user who owns the other end of a local TCP connection, with sock_diag(7).

use std::fs;
use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;

use rustix::process::geteuid;
use socket2::{Domain, Protocol, SockRef, Socket, Type};

const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const TCP_ESTABLISHED: u8 = 1;

/// The size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// Offsets in the response, which is `nlmsghdr` and `inet_diag_msg`.
const TYPE_OFFSET: usize = 4;
const STATE_OFFSET: usize = 17;
const UID_OFFSET: usize = 80;
const INODE_OFFSET: usize = 84;

/// The uid that a user namespace reports for every user that it doesn't map.
const OVERFLOW_UID: u32 = 65534;

pub(super) fn is_own_user(accepted: &impl AsFd, peer: SocketAddr) -> bool {
    let own = geteuid().as_raw();
    peer_owner(accepted, peer).is_ok_and(|uid| uid == Some(own))
        && (own != OVERFLOW_UID || maps_all_users())
}

fn maps_all_users() -> bool {
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    map.split_whitespace().eq(["0", "0", "4294967295"])
}

/// The user who owns the other end of a connection.
fn peer_owner(accepted: &impl AsFd, peer: SocketAddr) -> io::Result<Option<u32>> {
    let accepted = SockRef::from(accepted);
    let Some(local) = accepted.local_addr()?.as_socket() else {
        return Ok(None);
    };
    let uid = owner(peer, local)?;
    // Check after the lookup that our socket is still connected. Once a connection is reset or
    // closed, its buffered requests can still be read, but another user may have reused its
    // addresses and ports, and the lookup would have found that user.
    Ok(uid.filter(|_| accepted.peer_addr().is_ok()))
}

/// The user who owns the socket at `peer`; `None` if it's on another machine, or closed.
fn owner(peer: SocketAddr, local: SocketAddr) -> io::Result<Option<u32>> {
    let protocol = Protocol::from(NETLINK_SOCK_DIAG);
    let mut socket = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, Some(protocol))?;
    // The kernel responds before `send` returns.
    socket.set_nonblocking(true)?;
    socket.send(&request(peer, local))?;
    let mut response = [0; 512];
    let length = socket.read(&mut response)?;
    Ok(response.get(..length).and_then(parse_uid))
}

fn request(peer: SocketAddr, local: SocketAddr) -> Vec<u8> {
    let is_v4 = peer.ip().to_canonical().is_ipv4();
    let family = if is_v4 { AF_INET } else { AF_INET6 };
    let mut out = Vec::new();
    out.extend(REQUEST_BYTES.to_ne_bytes());
    out.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    out.extend(NLM_F_REQUEST.to_ne_bytes());
    // The sequence number and the sender.
    out.extend([0; 8]);
    out.extend([family, IPPROTO_TCP, 0, 0]);
    out.extend((1_u32 << TCP_ESTABLISHED).to_ne_bytes());
    out.extend(peer.port().to_be_bytes());
    out.extend(local.port().to_be_bytes());
    for address in [peer, local] {
        match address.ip().to_canonical() {
            IpAddr::V4(address) => out.extend(address.octets().into_iter().chain([0; 12])),
            IpAddr::V6(address) => out.extend(address.octets()),
        }
    }
    // Any interface, and no cookie.
    out.extend([0; 4]);
    out.extend([0xFF; 8]);
    out
}

fn parse_uid(response: &[u8]) -> Option<u32> {
    let number = |at: usize| Some(u32::from_ne_bytes(*response.get(at..)?.first_chunk()?));
    let kind = u16::from_ne_bytes(*response.get(TYPE_OFFSET..)?.first_chunk()?);
    // If the connection doesn't exist, the kernel may describe a socket that listens on the peer's
    // port instead. A socket that its program has closed has no inode, and may seem to belong to
    // root.
    let is_open = kind == SOCK_DIAG_BY_FAMILY
        && *response.get(STATE_OFFSET)? == TCP_ESTABLISHED
        && number(INODE_OFFSET)? != 0;
    number(UID_OFFSET).filter(|_| is_open)
}

#[cfg(test)]
mod tests {
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::time::Duration;

    use roo_testkit::wait::await_true;

    use super::*;

    fn connect(from: SocketAddr, to: SocketAddr) -> io::Result<Socket> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        // Closing it then resets the connection.
        socket.set_linger(Some(Duration::ZERO))?;
        socket.bind(&from.into())?;
        socket.connect(&to.into())?;
        Ok(socket)
    }

    #[test]
    fn a_connection_does_not_get_the_owner_of_a_later_one_from_the_same_port() {
        let own = Some(geteuid().as_raw());
        for (server_closes, client_closes) in [(false, false), (false, true), (true, true)] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let local = listener.local_addr().unwrap();
            // Other tests don't take ports of this address.
            let client = connect(([127, 0, 0, 77], 0).into(), local).unwrap();
            let (earlier, peer) = listener.accept().unwrap();
            assert_eq!(peer_owner(&earlier, peer).unwrap(), own);
            if server_closes {
                earlier.shutdown(Shutdown::Write).unwrap();
                assert_eq!((&client).read(&mut [0]).unwrap(), 0);
            }
            if client_closes {
                client.shutdown(Shutdown::Write).unwrap();
                assert_eq!(peer_owner(&earlier, peer).unwrap(), None);
            }
            drop(client);
            let mut successor = None;
            await_true("the port is free again", || {
                successor = connect(peer, local).ok();
                successor.is_some()
            });
            let (later, _) = listener.accept().unwrap();
            assert_eq!(peer_owner(&later, peer).unwrap(), own);
            assert_eq!(peer_owner(&earlier, peer).unwrap(), None);
        }
    }

    #[test]
    fn only_an_open_connection_within_this_machine_has_an_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = listener.local_addr().unwrap();
        let client = TcpStream::connect(local).unwrap();
        let (_accepted, peer) = listener.accept().unwrap();
        assert_eq!(owner(peer, local).unwrap(), Some(geteuid().as_raw()));
        let remote = SocketAddr::from(([192, 0, 2, 1], peer.port()));
        assert_eq!(owner(remote, local).unwrap(), None);
        // A caller can choose the port of one of the user's listeners as its own.
        assert_eq!(owner(local, remote).unwrap(), None);
        // A child process of another test may still have a copy of the descriptor.
        client.shutdown(Shutdown::Both).unwrap();
        drop(client);
        assert_eq!(owner(peer, local).unwrap(), None);
    }
}
