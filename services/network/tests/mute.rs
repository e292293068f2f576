//! A muted container, whose peer is in a network namespace of the test's own thread.

use rustix::process::Pid;
use rustix::thread::UnshareFlags;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command};
use std::time::Duration;
use thermidor_network::{NetworkNamespace, push_backlogs};

/// A pause that is longer than TCP tolerates local congestion. TCP's next attempt comes over ten seconds later.
const PAUSE: Duration = Duration::from_secs(15);

/// A script that makes a link to the network at `$1`, and sends zeros to a listener there.
const SENDER: &str = "
    ip link add inner type veth peer name outer netns $1
    ip addr add 10.99.0.2/24 dev inner && ip link set inner up
    nsenter --net=$1 sh -c 'ip addr add 10.99.0.1/24 dev outer && ip link set outer up'
    exec cat /dev/zero > /dev/tcp/10.99.0.1/9000";

struct Container(Child);

impl Drop for Container {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Counts the bytes that arrive until there is that much silence, but no more than 50 MB.
fn drain(connection: &mut TcpStream, silence: Duration) -> usize {
    connection.set_read_timeout(Some(silence)).unwrap();
    let mut bytes = Vec::new();
    if let Err(e) = connection.take(50_000_000).read_to_end(&mut bytes) {
        assert_eq!(e.kind(), ErrorKind::WouldBlock);
    }
    bytes.len()
}

#[test]
fn a_muted_container_keeps_its_backlog_and_its_connection_and_goes_on_when_it_is_pushed() {
    #[allow(deprecated)] // a thread of our own, which shares no network with what it does
    rustix::thread::unshare(UnshareFlags::NEWNET).unwrap();
    let listener = TcpListener::bind("0.0.0.0:9000").unwrap();

    let own_network = format!("/proc/{}/ns/net", rustix::thread::gettid().as_raw_nonzero());
    let sender =
        Command::new("unshare").args(["--net", "bash", "-ec", SENDER, "sender", &own_network]).spawn();
    let container = Container(sender.unwrap());
    let pid = Pid::from_child(&container.0);

    socket2::SockRef::from(&listener).set_read_timeout(Some(PAUSE)).unwrap();
    let (mut connection, _) = listener.accept().unwrap();
    connection.peek(&mut [0]).unwrap();

    let namespaces = [NetworkNamespace::of_process(pid).unwrap().unwrap()];
    NetworkNamespace::set_muted(&namespaces, true).unwrap();
    connection.write_all(b"question").unwrap();
    std::thread::sleep(Duration::from_millis(500));
    let arrived = usize::try_from(rustix::io::ioctl_fionread(&connection).unwrap()).unwrap();
    assert_eq!(drain(&mut connection, PAUSE), arrived);

    NetworkNamespace::set_muted(&namespaces, false).unwrap();
    push_backlogs(pid).unwrap();
    assert!(drain(&mut connection, PAUSE / 3) > 0, "it waits for its timer");
}
