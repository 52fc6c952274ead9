//! Reports the broker's state to systemd, for a service with `Type=notify`.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Send a state such as `READY=1` to `$NOTIFY_SOCKET`, if that is set.
pub(super) fn notify(state: &'static str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else { return };
    let warn = move |error: io::Error| tracing::warn!(%error, state, "cannot notify the service manager");
    let sent = match send(&socket, state, false) {
        // systemd's queue can be full while the machine boots, and a shard must not wait for it.
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            std::thread::Builder::new().spawn(move || send(&socket, state, true).map_err(warn)).map(drop)
        }
        sent => sent,
    };
    sent.unwrap_or_else(warn);
}

fn send(socket: &OsStr, state: &str, may_wait: bool) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_nonblocking(!may_wait)?;
    sender.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abstract_socket_gets_the_state() {
        let name = format!("@millrace-notify-{}", std::process::id());
        let manager = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name[1..]).unwrap()).unwrap();
        send(name.as_ref(), "READY=1", false).unwrap();
        let mut received = [0; 16];
        let length = manager.recv(&mut received).unwrap();
        assert_eq!(&received[..length], b"READY=1");
    }
}
