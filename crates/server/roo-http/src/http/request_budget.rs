//! Limits the memory for HTTP/2 requests, of which a client may have a thousand open per
//! connection.
//!
//! A request's *head* (its URL and headers) is charged until the response is ready. Its stream is
//! counted until the client has read the response.

use std::net::IpAddr;
use std::sync::Arc;

use hyper::Request;
use roo_base::caller::network;
use roo_base::limits;
use roo_gateway::KeyedSemaphore;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The approximate overhead of a decoded header or query parameter, in addition to its text.
const FIELD_BYTES: usize = 128;

/// A reservation in a [`Pool`]: permits from the address's share, and as many from the total.
pub(super) type Permit = [OwnedSemaphorePermit; 2];

/// A pool of permits, of which one client address can hold at most half.
pub(super) struct Pool {
    total: Arc<Semaphore>,
    shares: KeyedSemaphore<IpAddr>,
}

impl Pool {
    pub(super) fn new(permits: usize) -> Self {
        Self {
            total: Arc::new(Semaphore::new(permits)),
            shares: KeyedSemaphore::new(permits / 2),
        }
    }

    pub(super) fn try_acquire(&self, address: IpAddr, count: usize) -> Option<Permit> {
        let count = u32::try_from(count).ok()?;
        let share = self.shares.get(network(address));
        let share = share.try_acquire_many_owned(count).ok()?;
        let total = Arc::clone(&self.total).try_acquire_many_owned(count).ok()?;
        Some([share, total])
    }

    /// Makes `permit` hold `count` permits. `false` if there aren't enough.
    pub(super) fn try_resize(&self, address: IpAddr, permit: &mut Permit, count: usize) -> bool {
        let held = permit[0].num_permits();
        if count > held {
            let Some(more) = self.try_acquire(address, count - held) else {
                return false;
            };
            for (permit, more) in permit.iter_mut().zip(more) {
                permit.merge(more);
            }
        } else if count < held {
            for permit in permit {
                drop(permit.split(held - count));
            }
        }
        true
    }
}

pub(super) struct RequestBudget {
    head_bytes: Pool,
    streams: Pool,
}

impl RequestBudget {
    /// Creates a budget for `max_streams` long-lived watches and sessions, plus ordinary requests.
    /// If heads take more than `head_bytes`, requests are rejected and slow clients are disconnected.
    pub(super) fn new(max_streams: usize, head_bytes: usize) -> Self {
        Self {
            head_bytes: Pool::new(head_bytes),
            streams: Pool::new(max_streams + 2 * limits::API_REQUESTS),
        }
    }

    /// Returns the permits for a request's head and for its stream, or `None` if the request must
    /// be rejected. It can't wait instead, because a waiting request already occupies the memory.
    pub(super) fn reserve<B>(&self, address: IpAddr, request: &Request<B>) -> Option<[Permit; 2]> {
        let head = self
            .head_bytes
            .try_acquire(address, estimate_head_bytes(request))?;
        Some([head, self.streams.try_acquire(address, 1)?])
    }
}

fn estimate_head_bytes<B>(request: &Request<B>) -> usize {
    let uri = request.uri();
    let host = uri.authority().map_or(0, |host| host.as_str().len());
    let parameters = uri.query().into_iter().flat_map(|query| query.split('&'));
    let headers = request.headers().iter();
    let fields = headers.map(|(name, value)| name.as_str().len() + value.len());
    // Handlers decode the path and the parameters into copies.
    let fields = fields.chain(parameters.map(|parameter| 2 * parameter.len()));
    let fields: usize = fields.map(|text| FIELD_BYTES + text).sum();
    request.method().as_str().len() + 2 * (host + uri.path().len()) + fields
}
