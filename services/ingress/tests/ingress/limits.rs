//! Too many connections: who waits, who is closed, and who is still served.

use super::*;
use tokio::net::TcpSocket;

/// Returns a home whose first ingress takes so many clients, and a second port of its service.
async fn limited_home(connections_max: usize) -> (Home, u16) {
    let (backend, _) = echo("hello").await;
    let mut home = Home::new(backend, false);
    let second = port();
    let route = PortRoute { published: second, target: backend.port(), proxy_protocol: false };
    home.table.services[0].ports.push(route);
    home.publish_routes();

    let radiator = &mut home.radiators[0];
    // The ingress that the home has spawned has not run yet.
    radiator.task.take().unwrap().abort();
    let dir = radiator.dir.path();
    let mut options = IngressOptions::new(dir, &dir.join("leases"), radiator.link.clone(), radiator.tunnel);
    options.listen = vec![radiator.ip()];
    options.connections_max = connections_max;
    radiator.task = Some(tokio::spawn(run(options, radiator.ending.clone())));
    (home, second)
}

/// Connects to the first radiator from a loopback address of the client's own.
async fn connect_from(home: &Home, client: u8, port: u16) -> TcpStream {
    let radiator = &home.radiators[0];
    radiator.listens(port).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::new(127, 0, 8, client), 0).into()).unwrap();
    with_timeout("a connection", socket.connect((radiator.ip(), port).into())).await.unwrap()
}

#[tokio::test]
async fn connections_beyond_the_limit_have_to_wait() {
    let (home, _) = limited_home(1).await;
    let mut first = home.connect(1).await;
    assert_reads(&mut first, "hello").await;

    let mut second = home.connect(1).await;
    assert!(tokio::time::timeout(Duration::from_millis(200), second.read_u8()).await.is_err());

    drop(first);
    assert_reads(&mut second, "hello").await;
}

#[tokio::test]
async fn the_clients_of_one_port_leave_room_at_another() {
    let (home, other_port) = limited_home(8).await;
    let mut crowd = Vec::new();
    for client in 1..=8 {
        crowd.push(connect_from(&home, client, home.published).await);
    }

    for served in &mut crowd[..4] {
        assert_reads(served, "hello").await;
    }
    assert!(tokio::time::timeout(Duration::from_millis(200), crowd[4].read_u8()).await.is_err());
    assert_reads(&mut connect_from(&home, 9, other_port).await, "hello").await;
}

#[tokio::test]
async fn one_client_leaves_room_for_another() {
    let (home, _) = limited_home(8).await;
    let mut held = Vec::new();
    for _ in 0..8 {
        held.push(connect_from(&home, 1, home.published).await);
    }

    assert_reads(&mut connect_from(&home, 2, home.published).await, "hello").await;
    assert_reads(&mut held[1], "hello").await;
    assert!(read_remaining(&mut held[2]).await.0.is_empty(), "it is beyond the client's share");
}

#[tokio::test]
async fn silent_connections_to_the_tunnel_port_make_room_for_a_member() {
    let home = Home::new(echo("hello").await.0, false);
    let radiator = &home.radiators[0];
    radiator.listens(home.published).await;

    let mut silent = Vec::new();
    for _ in 0..260 {
        silent.push(TcpStream::connect(radiator.tunnel).await.unwrap());
    }

    // The first connection is closed before the timeout for opening a tunnel.
    assert!(tokio::time::timeout(Duration::from_secs(1), silent[0].read_u8()).await.unwrap().is_err());
    assert_reads(&mut home.connect(2).await, "hello").await;
}
