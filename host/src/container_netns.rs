//! Works in the network namespace of a container, such as one that has only loopback.

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::{File, Metadata};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A network namespace that is not this radiator's own. It exists as long as this value does, even if the process
/// ends.
#[derive(Debug, Clone)]
pub struct ContainerNetns(Arc<File>);

impl ContainerNetns {
    /// The network namespace of a process. Refuses the radiator's own: another program would answer there.
    pub fn of(pid: u32) -> io::Result<Self> {
        Self::at(Path::new(&format!("/proc/{pid}/ns/net")))
    }

    fn at(path: &Path) -> io::Result<Self> {
        let namespace = File::open(path)?;
        let own = std::fs::metadata("/proc/self/ns/net")?;
        if is_same_file(&namespace.metadata()?, &own) {
            let message = format!("{} is this radiator's own network, not a container's", path.display());
            return Err(io::Error::other(message));
        }
        Ok(Self(Arc::new(namespace)))
    }

    /// Connects to a loopback port in the namespace.
    pub async fn connect(&self, port: u16) -> io::Result<TcpStream> {
        let to = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let stream = self.run(move || std::net::TcpStream::connect_timeout(&to, CONNECT_TIMEOUT)).await?;
        stream.set_nonblocking(true)?;
        TcpStream::from_std(stream)
    }

    /// Runs `work` on a new thread that enters the namespace. Sockets that it opens stay in the namespace.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let namespace = self.0.clone();
        let (sender, receiver) = oneshot::channel();
        std::thread::Builder::new().name("inside".into()).spawn(move || {
            let entered = move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network));
            // The caller may have been cancelled; then nobody needs the result.
            let _nobody_waits = sender.send(entered.map_err(io::Error::from).and_then(|()| work()));
        })?;
        receiver.await.map_err(io::Error::other)?
    }
}

fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_radiators_own_network_is_refused() {
        let error = ContainerNetns::of(std::process::id()).unwrap_err();
        assert!(error.to_string().contains("this radiator's own network"), "{error}");
        assert!(ContainerNetns::of(u32::MAX).is_err());
    }

    #[tokio::test]
    async fn entering_a_file_that_is_no_network_namespace_fails() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, "").unwrap();
        assert!(ContainerNetns::at(&path).unwrap().connect(1).await.is_err());
    }
}
