//! The API for clients that don't speak ZooKeeper's protocol: REST, WebSocket and gRPC. Each request
//! is executed in an ordinary session of `roo-client`; this crate knows the server only by the
//! functions in [`Server`].
//!
//! To serve the API, mount [`rest::router`] and [`grpc::router`], check the login of each request, and
//! add a [`RequestContext`] to its extensions. The routers read bodies themselves, within the limits.
//!
//! In reading order:
//! - [`caller`]: who sends a request
//! - `problem`: errors
//! - `timeout`: how long clients may take
//! - `fair_semaphore`, `keyed_semaphore`: keep one caller from taking everything
//! - `receive_budget`: memory and time for incoming messages
//! - [`gateway`]: the sessions of callers, and the limits on them
//! - `operation`: what all protocols decode requests into, and its execution
//! - `feed`: the change feed
//! - `session`: the loop of a session over WebSocket or gRPC
//! - `json`, `json_errors`: the API's JSON, and what's wrong with a caller's
//! - [`http`]: responses and query parameters, also for the server's other pages
//! - `websocket`, [`rest`], [`grpc`]: the three protocols

#![forbid(unsafe_code)]

pub mod caller;
mod fair_semaphore;
mod feed;
pub mod gateway;
pub mod grpc;
pub mod http;
mod json;
mod json_errors;
mod keyed_semaphore;
mod operation;
mod problem;
mod receive_budget;
pub mod rest;
mod session;
mod timeout;
mod websocket;

pub use caller::Caller;
pub use gateway::{Gateway, RequestContext, Server, finish};
pub use keyed_semaphore::KeyedSemaphore;
pub use operation::acl_entry;
pub use problem::Problem;
pub use timeout::{AdaptiveTimeout, Deadline};
