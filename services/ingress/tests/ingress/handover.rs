//! The listening sockets and the waiting clients pass from one ingress to the next.

use super::*;
use std::os::fd::{AsFd, OwnedFd};
use thermidor_ingress::{Handover, run_until_handover};

/// An ingress that returns its sockets after a handover.
struct Ingress {
    requested: CancellationToken,
    idle: Arc<std::sync::atomic::AtomicBool>,
    task: tokio::task::JoinHandle<Vec<OwnedFd>>,
}

impl Ingress {
    fn start(radiator: &Radiator, inherited: Vec<OwnedFd>) -> Self {
        let dir = radiator.dir.path();
        let mut options =
            IngressOptions::new(dir, &dir.join("leases"), radiator.link.clone(), radiator.tunnel);
        options.listen = vec![radiator.ip()];
        let (requested, idle) = (CancellationToken::new(), options.idle.clone());
        let handover = Handover { inherited, requested: requested.clone() };
        let task = tokio::spawn(async move {
            let sockets = run_until_handover(options, CancellationToken::new(), handover).await.unwrap();
            sockets.iter().map(|socket| socket.as_fd().try_clone_to_owned().unwrap()).collect::<Vec<_>>()
        });
        Self { requested, idle, task }
    }

    /// In place of the one that the radiator has.
    async fn first(radiator: &mut Radiator) -> Self {
        radiator.ending.cancel();
        radiator.task.take().unwrap().await.unwrap();
        thermidor_host::durable_file::remove_if_there(&radiator.dir.path().join("ingress.json")).unwrap();
        Self::start(radiator, vec![])
    }

    async fn hand_over(self) -> Vec<OwnedFd> {
        self.requested.cancel();
        soon("the handover", self.task).await.unwrap()
    }
}

#[tokio::test]
async fn no_connection_is_refused_between_two_ingresses_and_open_sessions_may_end_first() {
    let mut home = Home::new(echo("mail").await.0, false);
    let first = Ingress::first(&mut home.radiators[0]).await;
    let radiator = &home.radiators[0];
    let mut open = home.connect(1).await;
    reads(&mut open, "mail").await;

    first.requested.cancel();
    open.write_all(b"quit").await.unwrap();
    open.shutdown().await.unwrap();
    reads(&mut open, "quitbye").await;
    let mut inherited = first.hand_over().await;
    let mut waiting = TcpStream::connect((radiator.ip(), home.published)).await.unwrap();

    let unwanted = std::net::TcpListener::bind((radiator.ip(), port())).unwrap();
    let closed = unwanted.local_addr().unwrap();
    inherited.push(unwanted.into());
    let _second = Ingress::start(radiator, inherited);
    reads(&mut waiting, "mail").await;
    assert!(TcpStream::connect(closed).await.is_err(), "the table does not name this port");
}

#[tokio::test]
async fn a_client_without_a_greeting_passes_to_the_next_ingress() {
    // Member 1 runs the service. The client is at its ingress, or behind a tunnel; either ingress changes.
    for (client_at, changing) in [(1, 1), (2, 2), (2, 1)] {
        let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut home = Home::new(service.local_addr().unwrap(), false);
        let first = Ingress::first(&mut home.radiators[changing - 1]).await;
        home.radiators[changing - 1].listens(home.published).await;
        let mut client = home.connect(client_at).await;
        let _slow_to_greet = soon("the first attempt", service.accept()).await.unwrap();

        let inherited = first.hand_over().await;
        let _second = Ingress::start(&home.radiators[changing - 1], inherited);
        greet_all(service, "late");
        reads(&mut client, "late").await;
    }
}

#[tokio::test]
async fn no_datagram_is_lost_between_two_ingresses_and_a_link_does_not_keep_one_busy() {
    let (mut home, published) = (Home::new(echo("mail").await.0, false), port());
    home.table.services[0].parts = vec![udp::part("app", [published]).await];
    home.publish_routes();
    let first = Ingress::first(&mut home.radiators[0]).await;
    let [here, through] = [0, 1].map(|place| SocketAddr::new(home.radiators[place].ip(), published));
    let client = udp::client().await;
    udp::ask(&client, through, "before").await;
    until("an idle ingress", || first.idle.load(Ordering::Relaxed)).await;

    let inherited = first.hand_over().await;
    client.send_to(b"between", here).await.unwrap();
    let _second = Ingress::start(&home.radiators[0], inherited);
    soon("the answer", udp::answer_to(&client, here, "between")).await;
    udp::ask(&client, through, "after").await;
}
