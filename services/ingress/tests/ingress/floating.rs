//! A floating address that leaves a radiator, as a client on another machine sees it.

use crate::{
    Home, TIMEOUT, assert_reads, assert_silent, echo, greet_all, port, read_remaining, until, with_timeout,
};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;
use thermidor_fence::lease_page::{ADDRESS, PageLease};
use thermidor_host::clock::boottime_ns;
use thermidor_ingress::{DrainStatus, LeavingAddress, PortRoute, Route, Routes};
use thermidor_network::floating_address::{AddressController, AddressStatus, Floating};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub fn ip(args: &str) {
    let done = Command::new("ip").args(args.split(' ')).output().unwrap();
    assert!(done.status.success(), "ip {args}: {}", String::from_utf8_lossy(&done.stderr));
}

fn nft(rules: &str) {
    assert!(Command::new("nft").arg(rules).status().unwrap().success());
}

/// Another machine, which connects to given addresses.
struct Neighbour {
    to: mpsc::Sender<SocketAddr>,
    connected: mpsc::Receiver<Option<std::net::TcpStream>>,
}

impl Neighbour {
    fn connect(&self, to: SocketAddr) -> TcpStream {
        self.to.send(to).unwrap();
        let stream = self.connected.recv().unwrap().unwrap();
        stream.set_nonblocking(true).unwrap();
        TcpStream::from_std(stream).unwrap()
    }
}

/// Moves the calling thread into a new network namespace, which ends with it.
pub fn enter_new_network_namespace() {
    #[allow(deprecated)] // a thread of our own, which shares no network with what it does
    rustix::thread::unshare(rustix::thread::UnshareFlags::NEWNET).unwrap();
    ip("link set lo up");
}

/// Runs a test on a machine with one neighbour.
fn on_a_lan(test: impl AsyncFnOnce(Neighbour) + Send) {
    assert!(rustix::process::geteuid().is_root(), "making a network namespace takes root");

    let (to, receiver) = mpsc::channel::<SocketAddr>();
    let (connects, connected) = mpsc::channel();
    let (thread_sender, thread) = mpsc::channel();
    let (plug, plugged) = mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            enter_new_network_namespace();
            thread_sender.send(rustix::thread::gettid().as_raw_nonzero()).unwrap();
            plugged.recv().unwrap();
            ip("addr add 10.99.0.9/24 dev ing1");
            ip("addr add 2001:db8::9/64 dev ing1 nodad");
            ip("link set ing1 up");
            // As a router does for clients in the internet.
            nft("table inet router { chain in { type filter hook input priority 0; ct state invalid drop; }; }");
            connects.send(None).unwrap();
            for to in receiver {
                connects.send(Some(std::net::TcpStream::connect_timeout(&to, TIMEOUT).unwrap())).unwrap();
            }
        });
        let body = scope.spawn(move || {
            enter_new_network_namespace();
            ip("link add ing0 type veth peer name ing1");
            ip(&format!("link set ing1 netns {}", thread.recv().unwrap()));
            ip("addr add 10.99.0.2/24 dev ing0");
            ip("addr add 2001:db8::2/64 dev ing0 nodad");
            ip("link set ing0 up");
            plug.send(()).unwrap();
            assert!(connected.recv().unwrap().is_none(), "plugged in");
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(test(Neighbour { to, connected }));
        });
        body.join().unwrap();
    });
}

#[test]
fn connections_end_when_the_floating_address_moves_away() {
    on_a_lan(async |neighbour| {
        let (backend, _) = echo("hello").await;
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut home = Home::new(backend, false);

        // Mail runs here. Of the other services one is behind a tunnel, one sends no greeting, and one runs nowhere.
        let mail = home.table.services[0].clone();
        for (name, active, target) in [
            ("through", Some(2), backend.port()),
            ("silent", Some(1), silent.local_addr().unwrap().port()),
            ("parked", None, backend.port()),
        ] {
            let ports = vec![PortRoute { published: port(), target, proxy_protocol: name == "silent" }];
            home.table.services.push(Route { name: name.parse().unwrap(), active, ports, ..mail.clone() });
            for radiator in &home.radiators {
                radiator.page.set(name, PageLease { epoch: 4, until_ns: u64::MAX }).unwrap();
            }
        }
        home.publish_routes();

        let everywhere: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        for radiator in &mut home.radiators {
            radiator.task.take().unwrap().abort();
            radiator.begin_on(if radiator.node == 1 { everywhere.to_vec() } else { vec![] });
        }

        let ports: Vec<u16> = home.table.services.iter().map(|route| route.ports[0].published).collect();
        let open = |at: IpAddr| ports.iter().map(move |port| SocketAddr::new(at, *port));
        until("listening", || {
            let listening = home.radiators[0].status().listening;
            everywhere.into_iter().flat_map(open).all(|at| listening.contains(&at))
        })
        .await;

        for (address, prefix) in [("10.99.0.50", 24), ("2001:db8::50", 64)] {
            for guard_dies in [false, true] {
                let floating = Floating { ip: address.parse().unwrap(), prefix, interface: None };
                let mut controller = AddressController::start(Some(floating.clone()), Some(1)).unwrap();
                with_timeout("the address", async {
                    while controller.changed().await != Some(AddressStatus::There) {}
                })
                .await;

                let mut clients: Vec<TcpStream> = open(floating.ip).map(|to| neighbour.connect(to)).collect();
                assert_reads(&mut clients[0], "hello").await;
                assert_reads(&mut clients[1], "hello").await;
                let early = tokio::time::timeout(Duration::from_millis(300), clients[3].read_u8()).await;
                assert!(early.is_err(), "nothing ends while the address is here: {early:?}");

                if guard_dies {
                    drop(controller);
                } else {
                    controller.set_epoch(None);
                }

                for client in &mut clients {
                    let (received, clean) = read_remaining(client).await;
                    assert!(received.is_empty() && !clean, "not reset: {received:?}");
                }
            }
        }
    });
}

/// Lets member 1 listen on all addresses.
async fn listen_everywhere(home: &mut Home) {
    let everywhere: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    let radiator = &mut home.radiators[0];
    let port = home.published;
    radiator.task.take().unwrap().abort();
    radiator.begin_on(everywhere.to_vec());

    for radiator in &mut home.radiators[1..] {
        radiator.task.take().unwrap().abort();
    }
    let listens = |ip: &IpAddr| home.radiators[0].status().listening.contains(&SocketAddr::new(*ip, port));
    until("listening", || everywhere.iter().all(listens)).await;
}

async fn wait_for_status(controller: &mut AddressController, wanted: AddressStatus) {
    with_timeout("the address", async { while controller.changed().await.as_ref() != Some(&wanted) {} })
        .await;
}

#[test]
fn a_waiting_client_outlasts_a_short_absence_of_the_address() {
    on_a_lan(async |neighbour| {
        let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut home = Home::new(service.local_addr().unwrap(), false);
        listen_everywhere(&mut home).await;

        let floating = Floating { ip: "10.99.0.50".parse().unwrap(), prefix: 24, interface: None };
        let mut controller = AddressController::start(Some(floating.clone()), Some(1)).unwrap();
        wait_for_status(&mut controller, AddressStatus::There).await;

        let mut client = neighbour.connect(SocketAddr::new(floating.ip, home.published));
        let (mut slow_to_greet, _) = with_timeout("the attempt", service.accept()).await.unwrap();
        // Meanwhile the ingress learns of each change.
        let delay = Duration::from_millis(300);
        tokio::time::sleep(delay).await;

        controller.set_epoch(None);
        wait_for_status(&mut controller, AddressStatus::Gone).await;
        tokio::time::sleep(delay).await;
        controller.set_epoch(Some(2));
        wait_for_status(&mut controller, AddressStatus::There).await;

        slow_to_greet.write_all(b"hello").await.unwrap();
        assert_reads(&mut client, "hello").await;
    });
}

/// The floating address of member 1, as its guard holds it in epoch 7.
struct LeasedAddress {
    ip: IpAddr,
    controller: AddressController,
}

impl LeasedAddress {
    async fn begin(home: &mut Home) -> Self {
        let floating = Floating { ip: "10.99.0.50".parse().unwrap(), prefix: 24, interface: None };
        home.table.floating_address = Some(floating.ip);
        home.publish_routes();
        listen_everywhere(home).await;
        let mut address =
            Self { ip: floating.ip, controller: AddressController::start(Some(floating), None).unwrap() };
        address.hold(home).await;
        address
    }

    async fn hold(&mut self, home: &Home) {
        home.radiators[0].page.set(ADDRESS, PageLease { epoch: 7, until_ns: u64::MAX }).unwrap();
        self.controller.set_epoch(Some(7));
        wait_for_status(&mut self.controller, AddressStatus::There).await;
    }

    async fn pause(&mut self, home: &Home) {
        home.radiators[0].page.set(ADDRESS, PageLease { epoch: 7, until_ns: boottime_ns() }).unwrap();
        self.controller.set_epoch(None);
        wait_for_status(&mut self.controller, AddressStatus::Gone).await;
    }
}

#[test]
fn clients_outlast_a_pause_of_the_address_and_are_reset_when_it_is_lost() {
    on_a_lan(async |neighbour| {
        let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut home = Home::new(service.local_addr().unwrap(), false);
        let mut address = LeasedAddress::begin(&mut home).await;

        let at = SocketAddr::new(address.ip, home.published);
        let mut served = neighbour.connect(at);
        let (mut session, _) = with_timeout("the attempt", service.accept()).await.unwrap();
        session.write_all(b"hello").await.unwrap();
        assert_reads(&mut served, "hello").await;

        let mut waiting = neighbour.connect(at);
        let (mut slow_to_greet, _) = with_timeout("the attempt", service.accept()).await.unwrap();

        address.pause(&home).await;
        session.write_all(b"news").await.unwrap();
        // Longer than a waiting client outlasts an address without a lease.
        tokio::time::sleep(Duration::from_secs(3)).await;
        tokio::join!(assert_silent(&mut served), assert_silent(&mut waiting));

        address.hold(&home).await;
        assert_reads(&mut served, "news").await;
        slow_to_greet.write_all(b"hello").await.unwrap();
        assert_reads(&mut waiting, "hello").await;
        served.write_all(b"thanks").await.unwrap();
        assert_reads(&mut session, "thanks").await;

        address.pause(&home).await;
        home.radiators[0].page.set(ADDRESS, PageLease { epoch: 7, until_ns: 0 }).unwrap();
        assert_eq!(read_remaining(&mut served).await, (vec![], false));
    });
}

/// The paused radiator does not know of its loss, so its kernel sends the command again when the network returns.
#[test]
fn a_command_from_a_paused_address_is_refused_once_another_radiator_has_that_address() {
    on_a_lan(async |neighbour| {
        let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut home = Home::new(service.local_addr().unwrap(), false);
        home.table.services[0].active = Some(2);
        home.radiators[1].lease(home.table.services[0].epoch, u64::MAX);
        let mut address = LeasedAddress::begin(&mut home).await;

        // All members share this network, so only the holder may be told the address.
        let mut table = Routes { floating_address: None, ..home.table.clone() };
        table.save(home.radiators[1].dir.path()).unwrap();
        home.radiators[1].begin_on(vec![]);

        let mut client = neighbour.connect(SocketAddr::new(address.ip, home.published));
        let (mut session, _) = with_timeout("the attempt", service.accept()).await.unwrap();
        session.write_all(b"hello").await.unwrap();
        assert_reads(&mut client, "hello").await;

        let tunnel = home.radiators[1].tunnel.port();
        nft(&format!(
            "table inet cut {{ chain in {{ type filter hook input priority 0; tcp dport {tunnel} drop; tcp sport {tunnel} drop; }}; }}"
        ));
        client.write_all(b"MOVE").await.unwrap();
        assert_silent(&mut session).await;
        address.pause(&home).await;

        table.oldest_address_epoch = 8;
        table.save(home.radiators[1].dir.path()).unwrap();
        assert_silent(&mut client).await;

        nft("delete table inet cut");
        assert_eq!(read_remaining(&mut session).await.0, b"");
    });
}

/// Otherwise an old command could undo what its client has done since.
#[test]
fn what_a_cut_off_client_has_sent_does_not_arrive_when_the_network_returns() {
    on_a_lan(async |neighbour| {
        let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut home = Home::new(service.local_addr().unwrap(), false);
        home.table.services[0].active = Some(2);
        home.radiators[1].lease(home.table.services[0].epoch, u64::MAX);
        home.publish_routes();
        listen_everywhere(&mut home).await;
        home.radiators[1].begin_on(vec![]);

        let floating = Floating { ip: "10.99.0.50".parse().unwrap(), prefix: 24, interface: None };
        let mut controller = AddressController::start(Some(floating.clone()), Some(1)).unwrap();
        wait_for_status(&mut controller, AddressStatus::There).await;

        let mut client = neighbour.connect(SocketAddr::new(floating.ip, home.published));
        let (mut session, _) = with_timeout("the attempt", service.accept()).await.unwrap();
        session.write_all(b"hello").await.unwrap();
        assert_reads(&mut client, "hello").await;

        // The radiators reach each other on the loopback of this test's own network.
        nft("table inet cut { chain in { type filter hook input priority 0; iifname \"lo\" drop; }; }");
        client.write_all(b"MOVE").await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
        controller.set_epoch(None);
        assert_eq!(read_remaining(&mut client).await, (vec![], false), "the client is reset");

        nft("delete table inet cut");
        let late = tokio::time::timeout(Duration::from_secs(3), session.read_u8()).await;
        assert!(!matches!(late, Ok(Ok(_))), "the command arrived: {late:?}");
    });
}

#[test]
fn an_address_that_is_leaving_serves_its_waiting_clients_and_holds_new_ones_back() {
    on_a_lan(async |neighbour| {
        for (address, prefix, own) in [("10.99.0.50", 24, "10.99.0.2"), ("2001:db8::50", 64, "2001:db8::2")] {
            let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut home = Home::new(service.local_addr().unwrap(), false);
            listen_everywhere(&mut home).await;

            let floating = Floating { ip: address.parse().unwrap(), prefix, interface: None };
            let mut controller = AddressController::start(Some(floating.clone()), Some(1)).unwrap();
            wait_for_status(&mut controller, AddressStatus::There).await;

            let at = SocketAddr::new(floating.ip, home.published);
            let mut waiting = neighbour.connect(at);
            let (mut slow_to_greet, _) = with_timeout("the attempt", service.accept()).await.unwrap();

            let leaving = LeavingAddress { ip: floating.ip, epoch: 1 };
            let drain = |is_done| Some(DrainStatus { address: leaving, is_done });
            home.table.leaving_address = Some(leaving);
            home.publish_routes();
            until("the drain", || home.radiators[0].status().drain.is_some()).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(home.radiators[0].status().drain, drain(false), "a client waits");

            slow_to_greet.write_all(b"hello").await.unwrap();
            assert_reads(&mut waiting, "hello").await;
            greet_all(service, "hello");
            until("the end of the drain", || home.radiators[0].status().drain == drain(true)).await;

            let mut late = std::pin::pin!(TcpStream::connect(at));
            let response = tokio::time::timeout(Duration::from_millis(300), &mut late).await;
            assert!(response.is_err(), "neither accepted nor refused: {response:?}");
            assert_reads(&mut neighbour.connect(SocketAddr::new(own.parse().unwrap(), at.port())), "hello")
                .await;

            // This radiator stands in for the next holder.
            home.table.leaving_address = None;
            home.publish_routes();
            assert_reads(&mut with_timeout("the repeated SYN", late).await.unwrap(), "hello").await;
        }
    });
}

/// Member 1 holds the address and loses its power. Member 2 follows it, or it returns itself and knows nothing.
#[test]
fn the_next_holder_resets_the_silent_clients_of_one_that_has_lost_its_power() {
    const CLIENTS: usize = 8;
    on_a_lan(async |neighbour| {
        for (address, prefix, heir) in [("10.99.0.50", 24, 1), ("2001:db8::50", 64, 1), ("10.99.0.51", 24, 0)]
        {
            let (backend, _) = echo("hello").await;
            let mut home = Home::new(backend, false);
            listen_everywhere(&mut home).await;
            home.radiators[1].begin_on(vec![]);

            // All members share this network, so only the holder may be told the address.
            let floating = Floating { ip: address.parse().unwrap(), prefix, interface: None };
            let table = Routes { floating_address: Some(floating.ip), ..home.table.clone() };
            table.save(home.radiators[0].dir.path()).unwrap();
            let mut controller = AddressController::start(Some(floating.clone()), Some(1)).unwrap();
            wait_for_status(&mut controller, AddressStatus::There).await;

            let at = SocketAddr::new(floating.ip, home.published);
            let mut clients = Vec::from([(); CLIENTS + 1].map(|()| neighbour.connect(at)));
            for client in &mut clients {
                assert_reads(client, "hello").await;
            }

            until("the list", || home.radiators[1].status().clients_elsewhere == CLIENTS + 1).await;
            clients.pop();
            until("the shorter list", || home.radiators[1].status().clients_elsewhere == CLIENTS).await;

            // Member 1 disappears without a packet to its clients.
            nft(
                "table inet cut { chain out { type filter hook output priority 0; oifname \"ing0\" drop; }; }",
            );
            controller.set_epoch(None);
            wait_for_status(&mut controller, AddressStatus::Gone).await;
            let sockets =
                || Command::new("ss").args(["-Htn", "src", &at.to_string()]).output().unwrap().stdout;
            until("the kernel to forget them", || !String::from_utf8(sockets()).unwrap().contains("ESTAB"))
                .await;

            let lost = home.radiators[0].task.take().unwrap();
            lost.abort();
            assert!(lost.await.unwrap_err().is_cancelled());
            nft("delete table inet cut");

            let early = tokio::time::timeout(Duration::from_millis(300), clients[0].read_u8()).await;
            assert!(early.is_err(), "the client has noticed nothing: {early:?}");

            table.save(home.radiators[heir].dir.path()).unwrap();
            if heir == 0 {
                home.radiators[0].begin_on(vec![Ipv4Addr::UNSPECIFIED.into()]);
            }

            controller.set_epoch(Some(2));
            for client in &mut clients {
                assert_eq!(read_remaining(client).await, (vec![], false), "at {address}");
            }
            controller.set_epoch(None);
            wait_for_status(&mut controller, AddressStatus::Gone).await;
        }
    });
}
