//! A lease that has run out, and may still return.

use super::*;
use thermidor_host::clock::boottime_ns;

/// Sessions at the active radiator and through a tunnel, whose lease has then been paused.
async fn paused_sessions() -> (Home, Vec<(TcpStream, TcpStream)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let home = Home::new(listener.local_addr().unwrap(), false);
    let mut sessions = Vec::new();
    for node in [1, 2] {
        let mut client = home.connect(node).await;
        let (mut service, _) = soon("the client", listener.accept()).await.unwrap();
        service.write_all(b"hello").await.unwrap();
        reads(&mut client, "hello").await;
        sessions.push((client, service));
    }

    home.radiators[0].lease(4, boottime_ns());
    for (client, service) in &mut sessions {
        client.write_all(b"question").await.unwrap();
        service.write_all(b"answer").await.unwrap();
        service.shutdown().await.unwrap();
        tokio::join!(stays_silent(client), stays_silent(service));
    }
    (home, sessions)
}

#[tokio::test]
async fn sessions_pass_nothing_during_a_pause_and_go_on_after_it() {
    let (home, sessions) = paused_sessions().await;
    home.radiators[0].lease(4, u64::MAX);
    for (mut client, mut service) in sessions {
        reads(&mut service, "question").await;
        assert_eq!(rest(&mut client).await, (b"answer".to_vec(), true));
    }
}

#[tokio::test]
async fn paused_sessions_are_cut_when_the_page_or_the_table_ends_their_epoch() {
    for is_by_page in [true, false] {
        let (mut home, sessions) = paused_sessions().await;
        if is_by_page {
            home.radiators[0].lease(4, 0);
        } else {
            home.table.services[0].epoch = 5;
            home.publish_routes();
        }
        for (mut client, mut service) in sessions {
            assert_eq!(rest(&mut client).await.0, b"");
            assert_eq!(rest(&mut service).await.0, b"");
        }
    }
}

#[tokio::test]
async fn new_clients_stay_parked_for_as_long_as_a_pause_lasts() {
    let (backend, count) = echo("hello").await;
    let mut home = Home::new(backend, false);
    home.radiators[0].lease(4, boottime_ns());
    home.table.park_max_ms = 2_000;
    home.republish();
    let mut clients = Vec::new();
    for node in [1, 1, 2, 2] {
        clients.push(home.connect(node).await);
    }

    tokio::time::sleep(Duration::from_millis(2 * home.table.park_max_ms)).await;
    assert_eq!(count.load(Ordering::SeqCst), 0);
    home.radiators[0].lease(4, u64::MAX);
    for client in &mut clients {
        reads(client, "hello").await;
    }
}

#[tokio::test]
async fn a_flow_drops_its_datagrams_during_a_pause_and_is_the_same_afterwards() {
    let published = port();
    let home = udp::home_with(udp::part("app", [published]).await);
    let client = udp::client().await;
    for radiator in &home.radiators[..2] {
        let server = SocketAddr::new(radiator.ip(), published);
        let before = udp::ask(&client, server, "before").await;

        home.radiators[0].lease(4, boottime_ns());
        assert_eq!(udp::ask_once(&client, server, "meanwhile").await, None);
        home.radiators[0].lease(4, u64::MAX);
        assert_eq!(udp::ask(&client, server, "after").await, before);
    }
}
