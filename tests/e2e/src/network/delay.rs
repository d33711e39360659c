//! Delays the packets between servers, and loses some. It's done in this process, since not every
//! kernel has netem.

use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use roo_testkit::random::Random;
use roo_testkit::servers::pause;
use socket2::{Domain, Protocol, Socket, Type};

use super::{CLIENTS, Network};

/// `socket2` names it only on Linux, but this program also compiles on macOS.
const AF_PACKET: i32 = 17;
const ETH_P_IP: u16 = 0x0800;
const IPPROTO_TCP: u8 = 6;
const IPPROTO_RAW: i32 = 255;

/// The size of an IPv4 header without options, and the offset of TCP's checksum behind it.
const IP_HEADER: usize = 20;
const CHECKSUM: usize = IP_HEADER + 16;

/// The most packets that are delayed at a time.
const QUEUE_LIMIT: usize = 10_000;

/// Room for the packets that arrive while the thread waits for a core. The kernel may grant less.
const RECEIVE_BUFFER: usize = 4 << 20;

/// How soon the threads end when they're no longer needed.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Passes the packets between servers on, until it's dropped.
pub(crate) struct Delay(Arc<AtomicU64>);

impl Delay {
    /// Changes the delay in each direction.
    pub(crate) fn change(&self, ms: u64) {
        self.0.store(ms, Ordering::Relaxed);
    }

    /// Sets the delay to what `next_ms` returns, at this interval.
    pub(super) fn vary(
        &self,
        interval: Duration,
        mut next_ms: impl FnMut() -> u64 + Send + 'static,
    ) {
        let current = Arc::downgrade(&self.0);
        thread::spawn(move || {
            while let Some(ms) = current.upgrade() {
                ms.store(next_ms(), Ordering::Relaxed);
                drop(ms);
                pause(interval);
            }
        });
    }
}

/// Delays all packets between the servers of this network.
pub(crate) fn start(network: &Network, ms: u64) -> Result<Delay> {
    start_for(network, &network.servers(), ms, 0)
}

/// Delays the packets between these servers and all others, and loses some at random.
pub(crate) fn start_for(
    network: &Network,
    servers: &[u8],
    ms: u64,
    lost_per_thousand: usize,
) -> Result<Delay> {
    let ip = Protocol::from(i32::from(ETH_P_IP.to_be()));
    let input = Socket::new(Domain::from(AF_PACKET), Type::DGRAM, Some(ip));
    let mut input = input.context("cannot open a packet socket")?;
    let output = Socket::new(Domain::IPV4, Type::RAW, Some(IPPROTO_RAW.into()));
    let output = output.context("cannot open a raw socket")?;
    let own = network.address(CLIENTS);
    // The socket also gets the packets of other networks.
    let is_server = move |to: &Ipv4Addr| *to != own && to.octets()[..2] == own.octets()[..2];
    input.set_read_timeout(Some(READ_TIMEOUT))?;
    input.set_recv_buffer_size(RECEIVE_BUFFER)?;
    let handle = Delay(Arc::new(AtomicU64::new(ms)));
    let current = Arc::downgrade(&handle.0);
    let (sender, receiver) = sync_channel(QUEUE_LIMIT);
    thread::spawn(move || {
        let mut buffer = [0; 2048];
        while let Some(ms) = current.upgrade() {
            let length = input.read(&mut buffer).unwrap_or(0);
            let delay = Duration::from_millis(ms.load(Ordering::Relaxed));
            let packet = &buffer[..length];
            if let Some(to) = tcp_destination(packet).filter(is_server) {
                // Like a router, it drops what it has no room for.
                let _ = sender.try_send((Instant::now() + delay, to, packet.to_vec()));
            }
        }
    });
    thread::spawn(move || {
        let mut random = Random::new(1);
        let kept = receiver
            .iter()
            .filter(|_| random.below(1000) >= lost_per_thousand);
        for (due, to, mut packet) in kept {
            fill_in_checksum(&mut packet);
            pause(due.saturating_duration_since(Instant::now()));
            // TCP repeats a packet that is lost.
            let _ = output.send_to(&packet, &SocketAddr::from((to, 0)).into());
        }
    });
    network.divert(servers)?;
    Ok(handle)
}

fn tcp_destination(packet: &[u8]) -> Option<Ipv4Addr> {
    let head = packet.first_chunk::<{ CHECKSUM + 2 }>()?;
    (head[9] == IPPROTO_TCP).then(|| Ipv4Addr::new(head[16], head[17], head[18], head[19]))
}

/// Computes TCP's checksum (RFC 9293, 3.1), which the kernel omits on virtual links.
fn fill_in_checksum(packet: &mut [u8]) {
    packet[CHECKSUM..CHECKSUM + 2].fill(0);
    let word = |pair: &[u8]| usize::from(pair[0]) << 8 | usize::from(*pair.get(1).unwrap_or(&0));
    // The two addresses are the last 8 bytes of the IP header.
    let mut sum: usize = packet[IP_HEADER - 8..].chunks(2).map(word).sum();
    sum += usize::from(IPPROTO_TCP) + packet.len() - IP_HEADER;
    let folded = loop {
        match u16::try_from(sum) {
            Ok(folded) => break folded,
            Err(_) => sum = (sum >> 16) + (sum & 0xffff),
        }
    };
    packet[CHECKSUM..CHECKSUM + 2].copy_from_slice(&(!folded).to_be_bytes());
}
