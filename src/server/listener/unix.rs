//! The Unix socket for clients, and its file.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;

use socket2::{Domain, SockAddr, Socket, Type};

use super::{BACKLOG, Shared, accept_failed, admit};
use crate::env::net::{Stream, UNIX_ADDRESS};

/// A listening socket. Dropping it removes its file.
#[derive(Debug)]
pub(super) struct UnixSocket {
    listener: UnixListener,
    path: PathBuf,
    /// The device and inode of the file, because another process may replace it.
    identity: (u64, u64),
}

impl UnixSocket {
    /// Listens at once, because a socket that is only bound looks stale to a second node. `mode` 0 keeps the
    /// permissions that the umask gives.
    pub(super) fn open(path: &str, mode: u32) -> io::Result<Self> {
        let address = SockAddr::unix(path)?;
        remove_stale(path, &address)?;
        let socket = new_socket()?;
        socket.bind(&address)?;
        let file = fs::symlink_metadata(path)?;
        let opened = Self {
            listener: socket.try_clone()?.into(),
            path: path.into(),
            identity: (file.dev(), file.ino()),
        };
        // No client can connect before `listen`, so none gets in under the earlier permissions.
        if mode != 0 {
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        socket.listen(BACKLOG)?;
        Ok(opened)
    }

    /// Accepts clients until the future is dropped.
    pub(super) async fn accept(self, shared: &Shared) -> io::Result<()> {
        let listener = tokio::net::UnixListener::from_std(self.listener.try_clone()?)?;
        loop {
            match listener.accept().await {
                Ok((socket, _)) => {
                    let stream = Stream::Unix(socket);
                    admit(&shared.node, &shared.spread, stream, UNIX_ADDRESS).await;
                }
                Err(error) => accept_failed(&error).await,
            }
        }
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        let file = fs::symlink_metadata(&self.path);
        if file.is_ok_and(|file| (file.dev(), file.ino()) == self.identity)
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(%error, path = %self.path.display(), "failed to remove the Unix socket");
        }
    }
}

fn new_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Removes a socket file on which no process listens. Any other file is an error.
fn remove_stale(path: &str, address: &SockAddr) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
        Ok(file) if file.file_type().is_socket() => {}
        Ok(_) => return Err(io::Error::other("the file exists and is not a socket")),
    }
    match new_socket()?.connect(address) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
        // A live socket with a full backlog would block.
        Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
        _ => Err(io::Error::other("another process is listening on it")),
    }
}
