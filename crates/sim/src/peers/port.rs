//! Loopback ports for child processes.

use std::net::{Ipv4Addr, SocketAddrV4};

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, getsockname, socket_with, sockopt};

/// Reserves a loopback port until this process exits.
///
/// A socket stays bound to the port without listening, so Linux never assigns the port to another socket,
/// not even while a server restarts. A server that sets `SO_REUSEADDR`, as those in Go and Rust do, can
/// listen on it. Until one does, connections are refused.
///
/// # Panics
/// When no port is available.
pub fn free_port() -> u16 {
    reserve().expect("a free loopback port")
}

fn reserve() -> std::io::Result<u16> {
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0))?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    let port = SocketAddrV4::try_from(getsockname(&socket)?)?.port();
    std::mem::forget(socket);
    Ok(port)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_reserved_port_is_never_assigned_again() {
        let reserved: BTreeSet<u16> = (0..50).map(|_| free_port()).collect();
        assert_eq!(reserved.len(), 50);
        // Without the reservation, dozens of these collide.
        for _ in 0..5000 {
            let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
            assert!(!reserved.contains(&address.port()));
        }
    }

    #[test]
    fn a_reserved_port_refuses_connections_until_a_server_listens() {
        let address = (Ipv4Addr::LOCALHOST, free_port());
        assert_eq!(TcpStream::connect(address).unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
        let _server = TcpListener::bind(address).unwrap();
        TcpStream::connect(address).unwrap();
    }
}
