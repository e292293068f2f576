//! The three ingresses of a closed home, and a real vault process as its gateway.

use super::*;
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::vault::HomeKey;
use thermidor_backup::vault_process::{self, FriendConfig, ProcessPaths, VaultConfig};
use thermidor_gateway::{Dialer, GatewayAccess};
use thermidor_model::gateway::Passage;
use thermidor_transport::{OwnCertificate, Pin, TransportKeyPair, dial_pairing, dial_vault};

const CLIENT: [u8; 4] = [203, 0, 113, 9];

fn new_key() -> TransportKeyPair {
    Kit::generate().unwrap().transport().unwrap()
}

/// A vault that lends space to one friend.
struct Vault {
    dir: TempDir,
    key: TransportKeyPair,
    config: VaultConfig,
    at: SocketAddr,
    passed: SocketAddr,
    _ending: tokio_util::sync::DropGuard,
}

impl Vault {
    async fn start(
        name: &str,
        key: TransportKeyPair,
        friend: (&str, &TransportKeyPair),
        passage: Option<Passage>,
    ) -> Self {
        let agreed = FriendConfig {
            transport: friend.1.public(),
            key: HomeKey([0; 32]),
            generation: 1,
            quota: 1 << 20,
            keep_s: 1,
            up: None,
            up_by_hours: Vec::new(),
            down: None,
            windows: Vec::new(),
            calls_us: None,
        };
        let mut config =
            VaultConfig::new(name.parse().unwrap(), 1, &key, [(friend.0.parse().unwrap(), agreed)].into());
        config.passes.extend(passage.map(|passage| (friend.0.parse().unwrap(), passage)));

        let dir = tempfile::tempdir().unwrap();
        let ending = CancellationToken::new();
        let at = SocketAddr::from(([127, 0, 0, 1], port()));
        let passed = SocketAddr::from(([127, 0, 0, 1], port()));
        let folder = dir.path().to_owned();
        config.write(&folder).unwrap();

        let paths = ProcessPaths {
            config: folder.clone(),
            data: folder.join("data"),
            run: folder,
            listen: at,
            passed: Some(passed),
        };

        tokio::spawn(vault_process::run(paths, ending.clone().cancelled_owned()));
        until("the vault to listen", || std::net::TcpStream::connect(passed).is_ok()).await;
        Self { dir, key, config, at, passed, _ending: ending.drop_guard() }
    }

    /// Connects as the gateway's own ingress does.
    async fn client(&self, from: [u8; 4], port: u16) -> TcpStream {
        let mut stream = TcpStream::connect(self.passed).await.unwrap();
        let head = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c";
        stream
            .write_all(&[&head[..], &from, &[198, 51, 100, 1, 0x9c, 0x40], &port.to_be_bytes()].concat())
            .await
            .unwrap();
        stream
    }
}

/// Maison accepts the gateway's port 25 for its service. The gateway also passes port 22 on.
struct ClosedHome {
    home: Home,
    porte: Vault,
    access: GatewayAccess,
}

impl ClosedHome {
    async fn new(home: Home) -> Self {
        let own_key = new_key();
        let passage = Passage { ports: [22, 25].into(), sends_a_day: 5 };
        let porte = Vault::start("porte", new_key(), ("maison", &own_key), Some(passage)).await;
        let access = GatewayAccess {
            name: "porte".parse().unwrap(),
            addresses: vec![porte.at.to_string()],
            key: porte.key.public(),
            generation: 1,
            own_key,
            next_key: None,
            ipv4_ports: Default::default(),
            ports: [(25, home.published)].into(),
            senders: Default::default(),
        };
        Self { home, porte, access }
    }

    /// Lets a radiator dial the gateway, and returns what it then reports.
    async fn dial(&self, node: usize, access: &GatewayAccess) -> Result<Passage, String> {
        let radiator = &self.home.radiators[node - 1];
        GatewayAccess::save(Some(access), &radiator.dir.path().join("gateway.json")).unwrap();
        let outcome = || radiator.status().gateway.and_then(|it| it.offer.map(Ok).or(it.failure.map(Err)));
        until("an answer of the gateway", || outcome().is_some()).await;
        outcome().unwrap()
    }

    async fn dialled(home: Home) -> Self {
        let closed = Self::new(home).await;
        for node in 1..=3 {
            closed.dial(node, &closed.access).await.unwrap();
        }
        closed
    }
}

#[tokio::test]
async fn a_service_sees_the_address_of_a_passed_client_unless_that_is_a_private_one() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closed = ClosedHome::dialled(Home::new(listener.local_addr().unwrap(), true)).await;
    for (claimed, seen) in [(CLIENT, CLIENT), ([192, 168, 1, 9], [192, 0, 2, 1])] {
        // The client speaks first, as a browser does.
        let mut client = closed.porte.client(claimed, 25).await;
        client.write_all(b"hello").await.unwrap();
        let (mut service, _) = with_timeout("the container's connection", listener.accept()).await.unwrap();

        let mut header = [0; 28];
        with_timeout("the header", service.read_exact(&mut header)).await.unwrap();
        assert_eq!(header[16..20], seen);
        assert_reads(&mut service, "hello").await;
    }
}

#[tokio::test]
async fn more_clients_than_lines_get_all_their_bytes_also_after_closing_their_own_half() {
    let closed = ClosedHome::dialled(Home::new(echo("hello").await.0, false)).await;
    let sent: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(1000);

    let one = async |_| {
        let mut client = closed.porte.client(CLIENT, 25).await;
        assert_reads(&mut client, "hello").await;
        let (mut from, mut to) = client.split();
        let mut received = Vec::new();
        let sending = async { to.write_all(&sent).await.and(to.shutdown().await) };
        tokio::try_join!(sending, from.read_to_end(&mut received)).unwrap();
        assert!(received == [&sent[..], b"bye"].concat(), "{} bytes", received.len());
    };

    with_timeout("all clients", futures::future::join_all((0..30).map(one))).await;
}

/// Starts a relay to the gateway that falls silent when its token is cancelled, as a radiator without power does.
async fn cable(to: SocketAddr) -> (SocketAddr, CancellationToken) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cut = CancellationToken::new();
    let ends = (listener.local_addr().unwrap(), cut.clone());
    tokio::spawn(async move {
        while let Some(Ok((mut near, _))) = cut.run_until_cancelled(listener.accept()).await {
            let cut = cut.clone();
            tokio::spawn(async move {
                let mut far = TcpStream::connect(to).await.unwrap();
                if cut.run_until_cancelled(tokio::io::copy_bidirectional(&mut near, &mut far)).await.is_none()
                {
                    std::future::pending::<()>().await;
                }
            });
        }
    });
    ends
}

#[tokio::test]
async fn clients_wait_through_the_silent_end_of_the_active_radiator() {
    let mut closed = ClosedHome::new(Home::new(echo("old").await.0, false)).await;
    let (through, cut) = cable(closed.porte.at).await;
    closed
        .dial(1, &GatewayAccess { addresses: vec![through.to_string()], ..closed.access.clone() })
        .await
        .unwrap();
    closed.dial(2, &closed.access).await.unwrap();

    assert_reads(&mut closed.porte.client(CLIENT, 25).await, "old").await;
    cut.cancel();
    closed.home.radiators[0].ending.cancel();
    let mut clients = futures::future::join_all((0..10).map(|_| closed.porte.client(CLIENT, 25))).await;
    // This is longer than a radiator has a client to itself.
    tokio::time::sleep(Duration::from_millis(1500)).await;

    let backend = echo("new").await.0;
    let mail = &mut closed.home.table.services[0];
    mail.epoch = 5;
    mail.active = Some(2);
    mail.ports[0].target = backend.port();
    closed.home.radiators[1].lease(5, u64::MAX);
    closed.home.publish_routes();

    for client in &mut clients {
        assert_reads(client, "new").await;
    }
}

#[tokio::test]
async fn a_port_that_the_home_does_not_accept_leads_nowhere() {
    let (backend, connections) = echo("hello").await;
    let mut home = Home::new(backend, false);
    home.table.services[0].ports.push(PortRoute {
        published: 22,
        target: backend.port(),
        proxy_protocol: false,
    });
    home.publish_routes();

    let closed = ClosedHome::dialled(home).await;
    let mut client = closed.porte.client(CLIENT, 22).await;
    assert!(tokio::time::timeout(Duration::from_secs(2), client.read_u8()).await.is_err());
    assert_eq!(connections.load(Ordering::SeqCst), 0);
    assert_reads(&mut closed.porte.client(CLIENT, 25).await, "hello").await;
}

#[tokio::test]
async fn a_session_ends_when_either_home_withdraws() {
    let mut closed = ClosedHome::dialled(Home::new(echo("hello").await.0, false)).await;
    let mut client = closed.porte.client(CLIENT, 25).await;
    assert_reads(&mut client, "hello").await;

    for radiator in &closed.home.radiators {
        GatewayAccess::save(None, &radiator.dir.path().join("gateway.json")).unwrap();
        until("the end of its lines", || radiator.status().gateway.is_none()).await;
    }
    assert_eq!(read_remaining(&mut client).await.0, b"");

    closed.dial(1, &closed.access).await.unwrap();
    let mut client = closed.porte.client(CLIENT, 25).await;
    assert_reads(&mut client, "hello").await;

    closed.porte.config.passes.clear();
    closed.porte.config.write(closed.porte.dir.path()).unwrap();
    assert_eq!(read_remaining(&mut client).await.0, b"");
    let failure = || closed.home.radiators[0].status().gateway.and_then(|it| it.failure).unwrap_or_default();
    until("the reason", || failure().contains("maison is not under passes")).await;
}

#[tokio::test]
async fn only_the_confirmed_generation_of_the_home_gets_lines() {
    let closed = ClosedHome::new(Home::new(echo("hello").await.0, false)).await;
    for (node, generation) in [(1, 0), (2, 2)] {
        let refusal =
            closed.dial(node, &GatewayAccess { generation, ..closed.access.clone() }).await.unwrap_err();
        assert_eq!(refusal, "refuses this home: its recovery is not confirmed here yet");
    }

    let stranger = GatewayAccess { own_key: new_key(), ..closed.access.clone() };
    assert!(closed.dial(3, &stranger).await.unwrap_err().contains("does not know this home"));
}

#[tokio::test]
async fn the_vaults_port_is_shared_by_the_name_or_the_key_that_a_caller_asks_for() {
    let mut closed = ClosedHome::new(Home::new("127.0.0.1:1".parse().unwrap(), false)).await;
    let alpes = new_key();
    let vault = Vault::start("maison", closed.access.own_key.clone(), ("alpes", &alpes), None).await;
    closed.home.table.services[0].ports[0].target = vault.at.port();
    closed.home.publish_routes();
    closed.access.ports = [(7746, closed.home.published)].into();
    closed.dial(2, &closed.access).await.unwrap();

    let alpes = OwnCertificate::new(&alpes, 1).unwrap();
    let gateway = closed.porte.at.to_string();
    let named = format!("{gateway}/maison");
    let pinned = Pin::Key(vault.key.public());
    // A backup, a recovery, and a backup to an address without a name.
    for (address, pin) in [(&named, pinned), (&named, Pin::Anybody), (&gateway, pinned)] {
        let met = dial_vault(std::slice::from_ref(address), &alpes, pin, TIMEOUT).await.unwrap();
        assert_eq!((met.welcome.vault.as_str(), met.key), ("maison", vault.key.public()));
    }

    let mistyped = dial_pairing(&[format!("{gateway}/masion")], TIMEOUT).await.unwrap_err().to_string();
    assert!(mistyped.contains("passes nothing on to a home of that name"), "{mistyped}");
}

#[tokio::test]
async fn the_gateway_sends_only_to_public_addresses_and_only_if_it_has_agreed() {
    let mut closed = ClosedHome::new(Home::new(echo("hello").await.0, false)).await;
    let dialer = Dialer::new(closed.access.clone()).unwrap();
    let refusal = async |to: &str| dialer.connect_mail(to.parse().unwrap()).await.unwrap_err().to_string();
    for own in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
        assert!(refusal(own).await.ends_with("is not a public address"), "{own}");
    }

    closed.porte.config.passes.values_mut().for_each(|passage| passage.sends_a_day = 0);
    closed.porte.config.write(closed.porte.dir.path()).unwrap();
    with_timeout("the new terms", async {
        while !refusal("127.0.0.1").await.contains("has not agreed to send") {}
    })
    .await;
}

#[tokio::test]
async fn passed_bytes_count_towards_the_friends_limit() {
    let mut closed = ClosedHome::new(Home::new(echo("hello").await.0, false)).await;
    closed.porte.config.friends.values_mut().for_each(|friend| friend.up = Some(1024));
    closed.porte.config.passes.values_mut().for_each(|passage| passage.sends_a_day = 0);
    closed.porte.config.write(closed.porte.dir.path()).unwrap();

    closed.dial(1, &closed.access).await.unwrap();
    let offer = || closed.home.radiators[0].status().gateway.and_then(|it| it.offer);
    until("the new terms", || offer().is_some_and(|offer| offer.sends_a_day == 0)).await;

    let mut client = closed.porte.client(CLIENT, 25).await;
    assert_reads(&mut client, "hello").await;
    client.write_all(&[0; 100_000]).await.unwrap();
    let mut echoed = vec![0; 100_000];
    assert!(tokio::time::timeout(Duration::from_secs(1), client.read_exact(&mut echoed)).await.is_err());
}

#[tokio::test]
async fn the_key_of_a_new_kit_is_used_as_soon_as_the_gateway_has_confirmed_it() {
    let closed = ClosedHome::new(Home::new(echo("hello").await.0, false)).await;
    let next_key = Some(closed.access.own_key.clone());
    closed.dial(1, &GatewayAccess { own_key: new_key(), next_key, ..closed.access.clone() }).await.unwrap();
    assert_reads(&mut closed.porte.client(CLIENT, 25).await, "hello").await;
}

#[tokio::test]
async fn one_source_can_not_take_all_places_of_a_home() {
    let closed = ClosedHome::dialled(Home::new(echo("hello").await.0, false)).await;
    let mut open = Vec::new();
    for _ in 0..128 {
        let mut client = closed.porte.client(CLIENT, 25).await;
        assert_reads(&mut client, "hello").await;
        open.push(client);
    }

    assert_eq!(read_remaining(&mut closed.porte.client(CLIENT, 25).await).await.0, b"");
    assert_reads(&mut closed.porte.client([203, 0, 113, 10], 25).await, "hello").await;
}

#[tokio::test]
async fn a_passed_client_gets_its_reply_only_after_a_round() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut home = Home::new(listener.local_addr().unwrap(), false);
    let mut rounds = held_replies::Rounds::hold(&mut home, &[("box", true)]).await;
    let closed = ClosedHome::new(home).await;
    closed.dial(1, &closed.access).await.unwrap();

    let mut client = closed.porte.client(CLIENT, 25).await;
    client.write_all(held_replies::PUT.as_bytes()).await.unwrap();
    let (mut app, _) = with_timeout("the client", listener.accept()).await.unwrap();
    assert_reads(&mut app, held_replies::PUT).await;
    app.write_all(b"stored").await.unwrap();

    let round = rounds.next().await;
    assert_silent(&mut client).await;
    round.succeed();
    assert_reads(&mut client, "stored").await;
}
