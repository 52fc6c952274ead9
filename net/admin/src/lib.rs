//! The HTTP server of the admin and management listeners. It runs on threads of its own.
//!
//! This crate knows HTTP and its limits; the broker supplies the pages through [`Site`], and decides on access through [`Gate`].
//! Pages never wait for a shard. An [`Api`] also takes request bodies, and may wait.
#![forbid(unsafe_code)]

mod api;
mod client;
mod gate;
mod page;
mod proxy;
mod server;
pub mod url;

pub use api::{Admission, Api, BODY_BYTES_MAX, Handler};
pub use client::send;
pub use gate::{Caller, Gate, Refusal};
pub use hyper::http;
pub use page::{Page, Site};
pub use server::Server;
pub use tokio_rustls::rustls;
