//! The listening sockets pass from one ingress to the next.

use super::*;
use std::os::fd::AsFd;
use thermidor_services::ingress::{Handover, run_until_handover};

#[tokio::test]
async fn no_connection_is_refused_between_two_ingresses_and_open_sessions_may_end_first() {
    let mut home = Home::new(echo("mail").await.0, false);
    let port = home.published;
    let radiator = &mut home.radiators[0];
    radiator.ending.cancel();
    radiator.task.take().unwrap().await.unwrap();
    thermidor_host::durable_file::remove_if_there(&radiator.dir.path().join("ingress.json")).unwrap();
    let start = |handover| {
        let dir = radiator.dir.path();
        let mut options =
            IngressOptions::new(dir, &dir.join("leases"), radiator.link.clone(), radiator.tunnel);
        options.listen = vec![radiator.ip()];
        tokio::spawn(run_until_handover(options, CancellationToken::new(), handover))
    };
    let requested = CancellationToken::new();
    let first = start(Handover { inherited: vec![], requested: requested.clone() });
    let mut open = radiator.connect(port).await;
    reads(&mut open, "mail").await;

    requested.cancel();
    open.write_all(b"quit").await.unwrap();
    open.shutdown().await.unwrap();
    reads(&mut open, "quitbye").await;
    let sockets = soon("the handover", first).await.unwrap().unwrap();
    let mut inherited: Vec<std::net::TcpListener> =
        sockets.into_iter().map(|socket| socket.as_fd().try_clone_to_owned().unwrap().into()).collect();
    let mut waiting = TcpStream::connect((radiator.ip(), port)).await.unwrap();

    let unwanted = std::net::TcpListener::bind((radiator.ip(), super::port())).unwrap();
    let closed = unwanted.local_addr().unwrap();
    inherited.push(unwanted);
    let _second = start(Handover { inherited, ..Handover::default() });
    reads(&mut waiting, "mail").await;
    assert!(TcpStream::connect(closed).await.is_err(), "the table does not name this port");
}
