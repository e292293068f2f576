//! A lease that has run out, and may still return.

use super::*;
use thermidor_host::clock::boottime_ns;
use thermidor_network::{Firewall, FirewallRules};

/// Opens sessions at the active radiator and through a tunnel, and then pauses their lease.
async fn paused_sessions() -> (Home, Vec<(TcpStream, TcpStream)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let home = Home::new(listener.local_addr().unwrap(), false);

    let mut sessions = Vec::new();
    for node in [1, 2] {
        let mut client = home.connect(node).await;
        let (mut service, _) = with_timeout("the client", listener.accept()).await.unwrap();
        service.write_all(b"hello").await.unwrap();
        assert_reads(&mut client, "hello").await;
        sessions.push((client, service));
    }

    home.radiators[0].lease(4, boottime_ns());
    for (client, service) in &mut sessions {
        client.write_all(b"question").await.unwrap();
        service.write_all(b"answer").await.unwrap();
        service.shutdown().await.unwrap();
        tokio::join!(assert_silent(client), assert_silent(service));
    }
    (home, sessions)
}

#[tokio::test]
async fn sessions_pass_nothing_during_a_pause_and_go_on_after_it() {
    let (home, sessions) = paused_sessions().await;
    home.radiators[0].lease(4, u64::MAX);
    for (mut client, mut service) in sessions {
        assert_reads(&mut service, "question").await;
        assert_eq!(read_remaining(&mut client).await, (b"answer".to_vec(), true));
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
            assert_eq!(read_remaining(&mut client).await.0, b"");
            assert_eq!(read_remaining(&mut service).await.0, b"");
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
        assert_reads(client, "hello").await;
    }
}

#[tokio::test]
async fn a_flow_drops_its_datagrams_during_a_pause_and_is_the_same_afterwards() {
    let published = port();
    let home = udp::home_with(udp::part("app", [published]).await);
    let client = udp::client().await;
    for radiator in &home.radiators[..2] {
        let server = SocketAddr::new(radiator.ip(), published);
        let before = udp::query(&client, server, "before").await;

        home.radiators[0].lease(4, boottime_ns());
        assert_eq!(udp::query_once(&client, server, "meanwhile").await, None);
        home.radiators[0].lease(4, u64::MAX);
        assert_eq!(udp::query(&client, server, "after").await, before);
    }
}

/// Counts the bytes that arrive until there is a second of silence.
async fn drain(client: &mut TcpStream) -> usize {
    let mut count = 0;
    let mut buffer = vec![0; 1 << 16];
    while let Ok(read) = tokio::time::timeout(Duration::from_secs(1), client.read(&mut buffer)).await {
        let length = read.unwrap();
        assert!(length > 0, "the session has ended");
        count += length;
    }
    count
}

#[tokio::test]
async fn the_backlog_of_a_slow_client_stays_in_the_kernel_during_a_pause() {
    floating::enter_new_network_namespace();
    let run_dir = tempfile::tempdir().unwrap();
    let mut firewall = Firewall::new(run_dir.path());
    firewall.update(&FirewallRules::default()).await;
    assert_eq!(firewall.failure(), None);

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let home = Home::new(listener.local_addr().unwrap(), false);

    for is_lost in [false, true] {
        let mut client = home.connect(1).await;
        let (mut service, _) = with_timeout("the client", listener.accept()).await.unwrap();
        let mut sent = 0;
        while let Ok(written) = tokio::time::timeout(Duration::from_secs(1), service.write(&[7; 4096])).await
        {
            sent += written.unwrap();
        }

        home.radiators[0].lease(4, boottime_ns());
        tokio::time::sleep(Duration::from_millis(500)).await;
        let arrived = client.peek(&mut vec![0; sent]).await.unwrap();
        assert!(arrived < sent);
        assert_eq!(drain(&mut client).await, arrived);

        if is_lost {
            home.radiators[0].lease(4, 0);
            assert_eq!(read_remaining(&mut client).await, (vec![], false));
        } else {
            home.radiators[0].lease(4, u64::MAX);
            with_timeout("the backlog", client.read_exact(&mut vec![0; sent - arrived])).await.unwrap();
        }
    }
}
