//! The broker's end of the decoder process. A panic, a stack overflow, a failed allocation or an endless loop in a library
//! ends only that process, and the next value starts another.

use std::io::{self, BufReader, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::worker::{ARGUMENT, Frame, MEMORY_BYTES_MAX};

/// The time for one schema or value.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Unlike its path, this still names the running executable after an upgrade has replaced the file.
const EXECUTABLE: &str = "/proc/self/exe";

/// Carries requests to a [`Worker`](crate::worker::Worker).
pub(crate) trait Channel: Send {
    /// After an error, the worker has lost its schemas.
    fn exchange(&mut self, request: &Frame) -> Result<Frame, String>;

    /// Free the worker's resources until the next request.
    fn close(&mut self) {}
}

/// A process that is started on demand.
#[derive(Default)]
pub(crate) struct Process(Option<Running>);

struct Running {
    child: Child,
    socket: BufReader<UnixStream>,
}

impl Running {
    fn start() -> io::Result<Self> {
        let (socket, other_end) = UnixStream::pair()?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        // The child sets its own limits: `pre_exec` would need a fork, which stalls the shards while it copies page tables.
        let child = Command::new(EXECUTABLE)
            .arg0("millrace")
            .arg(ARGUMENT)
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"))
            .stdin(OwnedFd::from(other_end))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { child, socket: BufReader::new(socket) })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _already_ended = self.child.kill().and_then(|()| self.child.wait());
    }
}

impl Channel for Process {
    fn exchange(&mut self, request: &Frame) -> Result<Frame, String> {
        // A process that was killed while idle is not this request's fault.
        self.0.take_if(|it| !matches!(it.child.try_wait(), Ok(None)));
        let running = self.0.take().map_or_else(Running::start, Ok);
        let mut running = running
            .map_err(|error| format!("cannot start the decoder process from {EXECUTABLE}: {error}"))?;
        let sent = request.write(running.socket.get_ref());
        let response =
            sent.and_then(|()| Frame::read(&mut running.socket)).map_err(|error| match error.kind() {
                ErrorKind::WouldBlock => format!("the decoder took more than {} s", TIMEOUT.as_secs()),
                _ => format!("the decoder crashed, or needed more than {} MiB", MEMORY_BYTES_MAX >> 20),
            })?;
        self.0 = Some(running);
        Ok(response)
    }

    fn close(&mut self) {
        self.0 = None;
    }
}
