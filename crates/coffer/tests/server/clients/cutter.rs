//! A proxy that cuts connections.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

type Connections = Arc<Mutex<BTreeMap<usize, [TcpStream; 2]>>>;

/// A TCP proxy that regularly cuts one of its connections, until it is dropped.
pub(super) struct Cutter {
    address: SocketAddr,
    cuts: Arc<AtomicUsize>,
    stopped: Arc<AtomicBool>,
}

impl Cutter {
    /// Starts a proxy for the loopback `port` that cuts a connection every `cut_interval`, or never if that is zero.
    pub(super) fn start(port: u16, cut_interval: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let cutter = Self {
            address: listener.local_addr().expect("bound"),
            cuts: Arc::default(),
            stopped: Arc::default(),
        };

        let connections = Connections::default();
        let open = connections.clone();
        let stopped = cutter.stopped.clone();
        std::thread::spawn(move || {
            for (number, client) in listener.incoming().enumerate() {
                if stopped.load(Ordering::SeqCst) {
                    return;
                }
                let Ok(client) = client else { continue };
                // If the server is gone, the client sees one more cut connection.
                let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else { continue };
                let duplicate = |stream: &TcpStream| stream.try_clone().expect("a second handle");
                let handles = [&client, &server].map(duplicate);
                open.lock().expect("not poisoned").insert(number, handles);
                forward(duplicate(&client), duplicate(&server), number, open.clone());
                forward(server, client, number, open.clone());
            }
        });

        let cuts = cutter.cuts.clone();
        let stopped = cutter.stopped.clone();
        if cut_interval.is_zero() {
            return cutter;
        }
        std::thread::spawn(move || {
            let mut turn: usize = 1;
            while !stopped.load(Ordering::SeqCst) {
                std::thread::sleep(cut_interval);
                let mut connections = connections.lock().expect("not poisoned");
                // A linear congruential generator picks the connection, in the same sequence in every run.
                turn = turn.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                let count = connections.len().max(1);
                let Some(number) = connections.keys().nth((turn >> 33) % count).copied() else { continue };
                for stream in connections.remove(&number).into_iter().flatten() {
                    // The connection may have been closed already.
                    let _ = stream.shutdown(Shutdown::Both);
                }
                cuts.fetch_add(1, Ordering::SeqCst);
            }
        });
        cutter
    }

    /// The address on which the proxy listens.
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The number of connections that have been cut so far.
    pub(super) fn cuts(&self) -> usize {
        self.cuts.load(Ordering::SeqCst)
    }
}

impl Drop for Cutter {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        // One more connection wakes the thread that is blocked in `accept`.
        let _ = TcpStream::connect(self.address);
    }
}

/// Copies one direction, in a thread of its own, until either side ends.
fn forward(mut from: TcpStream, mut to: TcpStream, number: usize, connections: Connections) {
    std::thread::spawn(move || {
        // Otherwise the second part of each message waits 40 ms for a delayed acknowledgement.
        to.set_nodelay(true).expect("a TCP socket");
        let mut buffer = [0; 16 * 1024];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            if to.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
        for stream in [from, to] {
            let _ = stream.shutdown(Shutdown::Both);
        }
        connections.lock().expect("not poisoned").remove(&number);
    });
}
