//! The client against servers on loopback.

mod addresses;
mod certificates;
mod connections;
mod errors;
mod proxies;
mod requests;

use std::sync::Arc;

use coffer_http::{Https, Options, Proxies, SystemNetwork};
use coffer_sim::SimClock;
use coffer_sim::mocks::{Mock, Request, Response};
use coffer_types::time::Timestamp;

fn client(proxies: Proxies, options: Options) -> Https {
    SystemNetwork::new(proxies, Arc::new(SimClock::new(Timestamp::UNIX_EPOCH)))
        .client(options)
        .expect("a client")
}

fn get(url: &str) -> http::Request<Vec<u8>> {
    http::Request::get(url).body(Vec::new()).expect("a request")
}

fn always(response: Response) -> impl Mock {
    move |_: &Request| Some(response.clone())
}
