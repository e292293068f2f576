//! Datagrams at every radiator: their flows, a move, and ports that another program has.

use crate::{Home, port, until, with_timeout};
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_ingress::PartRoute;
use tokio::net::UdpSocket;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Answers each datagram with `name`, its sender and its text.
pub fn respond_to_all(socket: UdpSocket, name: &'static str) {
    tokio::spawn(async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let ip = from.ip().to_canonical();
            let text = String::from_utf8_lossy(&buffer[..length]);
            let response = format!("{name} {} {text}", SocketAddr::new(ip, from.port()));
            socket.send_to(response.as_bytes(), from).await.unwrap();
        }
    });
}

/// Starts a part to which these ports lead, and returns its route.
pub async fn part(name: &'static str, published: impl IntoIterator<Item = u16>) -> PartRoute {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let at = socket.local_addr().unwrap();
    respond_to_all(socket, name);
    let udp = published.into_iter().map(|published| (published, at.port())).collect();
    PartRoute { backend: Some(at.ip()), udp, ..PartRoute::default() }
}

pub async fn client() -> UdpSocket {
    UdpSocket::bind("127.0.0.1:0").await.unwrap()
}

/// Waits for the response to `text` from `server`. Returns the name of the part, and the sender that it has seen.
pub async fn response_to(client: &UdpSocket, server: SocketAddr, text: &str) -> (String, SocketAddr) {
    let mut buffer = vec![0; 1 << 16];
    loop {
        let (length, from) = client.recv_from(&mut buffer).await.unwrap();
        let response = String::from_utf8_lossy(&buffer[..length]);
        let fields: Vec<&str> = response.split(' ').collect();
        if from == server && fields[2] == text {
            return (fields[0].to_owned(), fields[1].parse().unwrap());
        }
    }
}

pub async fn query_once(client: &UdpSocket, server: SocketAddr, text: &str) -> Option<(String, SocketAddr)> {
    client.send_to(text.as_bytes(), server).await.unwrap();
    tokio::time::timeout(RETRY_INTERVAL, response_to(client, server, text)).await.ok()
}

/// Repeats the query until it gets a response, as clients do.
pub async fn query(client: &UdpSocket, server: SocketAddr, text: &str) -> (String, SocketAddr) {
    with_timeout("an answer", async {
        loop {
            if let Some(response) = query_once(client, server, text).await {
                return response;
            }
        }
    })
    .await
}

pub fn home_with(part: PartRoute) -> Home {
    let mut home = Home::new("127.0.0.1:9".parse().unwrap(), false);
    home.table.services[0].parts = vec![part];
    home.publish_routes();
    home
}

#[tokio::test]
async fn every_radiator_answers_at_each_port_of_a_range_and_a_client_keeps_its_flow() {
    let range = 22_000..22_050;
    let home = home_with(part("app", range.clone()).await);
    let client = client().await;
    let large = "x".repeat(60_000);

    for radiator in &home.radiators {
        let at = |port| SocketAddr::new(radiator.ip(), port);
        let first = query(&client, at(range.start), "first").await;
        for port in range.clone().skip(1) {
            assert_ne!(query(&client, at(port), "another").await, first, "a flow of its own");
        }
        assert_eq!(query(&client, at(range.start), &large).await, first);
        assert!(tokio::net::TcpStream::connect(at(range.start)).await.is_err(), "it is no TCP port");
    }
}

#[tokio::test]
async fn flows_end_with_the_lease_and_begin_anew_after_a_move_also_with_an_outdated_table() {
    let published = port();
    let mut home = home_with(part("old", [published]).await);
    let servers: Vec<SocketAddr> =
        home.radiators.iter().map(|r| SocketAddr::new(r.ip(), published)).collect();
    let client = client().await;

    for server in &servers {
        assert_eq!(query(&client, *server, "before").await.0, "old");
    }

    home.radiators[0].lease(4, 0);
    for server in &servers {
        assert_eq!(query_once(&client, *server, "meanwhile").await, None);
    }

    let moved = &mut home.table.services[0];
    moved.epoch = 5;
    moved.active = Some(2);
    moved.parts = vec![part("new", [published]).await];
    home.radiators[1].lease(5, u64::MAX);
    // Member 3's daemon is dead: its table still names member 1.
    for radiator in &home.radiators[..2] {
        home.table.save(radiator.dir.path()).unwrap();
    }

    for server in &servers {
        assert_eq!(query(&client, *server, "after").await.0, "new");
    }
}

#[tokio::test]
async fn a_link_ends_when_its_member_is_refused() {
    let published = port();
    let home = home_with(part("app", [published]).await);
    let client = client().await;
    let at = |node: usize| SocketAddr::new(home.radiators[node - 1].ip(), published);
    query(&client, at(3), "a-member").await;

    let mut without = home.table.clone();
    without.members.remove(&3);
    without.save(home.radiators[0].dir.path()).unwrap();
    home.authority.refused.send_replace(vec![3]);

    with_timeout("the end of the link", async {
        while query_once(&client, at(3), "a-thief").await.is_some() {}
    })
    .await;
    query(&client, at(2), "a-member").await;
    assert_eq!(query_once(&client, at(3), "again").await, None);
}

#[tokio::test]
async fn an_occupied_udp_port_is_reported_and_opened_once_it_is_free() {
    let at = SocketAddr::from(([127, 0, 7, 1], port()));
    let squatter = std::net::UdpSocket::bind(at).unwrap();
    let home = home_with(part("app", [at.port()]).await);

    let status = || home.radiators[0].status();
    until("the collision being said", || status().failed_udp.contains_key(&at)).await;
    assert!(status().failed_udp[&at].contains(&format!("process {}", std::process::id())), "{:?}", status());

    drop(squatter);
    query(&client().await, at, "now").await;
}
