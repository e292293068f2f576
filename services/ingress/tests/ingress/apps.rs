//! Containers on real bridges, behind the real rules: whom they see, and who reaches them.

use crate::floating::{enter_new_network_namespace, ip};
use crate::udp::{query, respond_to_all};
use crate::{Home, TIMEOUT, assert_reads, echo, read_remaining, until};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::mpsc;
use thermidor_host::container_netns::ContainerNetns;
use thermidor_ingress::{PartRoute, PortRoute};
use thermidor_network::{AppRules, Firewall, FirewallRules, dns_addresses, give_ipv6, remove_rules};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream, UdpSocket};

const BRIDGE: &str = "br-thm1";
const GATEWAY: &str = "172.16.240.1";
const PART: Ipv4Addr = Ipv4Addr::new(172, 16, 240, 2);
const INNER_PORT: u16 = 61_000;

fn at(address: &str) -> SocketAddr {
    address.parse().unwrap()
}

/// A container or a neighbour: a thread in a network namespace of its own.
struct Machine {
    thread: u32,
    namespace: ContainerNetns,
    _lives: mpsc::Sender<()>,
}

impl Machine {
    /// Creates a machine whose interface `own0` is wired to the interface `outside` of this namespace.
    async fn plug(outside: &str, commands: &[&str]) -> Self {
        let (thread_sender, thread) = mpsc::channel();
        let (lives, ends) = mpsc::channel::<()>();
        std::thread::spawn(move || {
            enter_new_network_namespace();
            thread_sender.send(rustix::thread::gettid().as_raw_nonzero().get().unsigned_abs()).unwrap();
            ends.recv().unwrap_err();
        });
        let thread: u32 = thread.recv().unwrap();

        ip(&format!("link add {outside} type veth peer name own0 netns {thread}"));
        ip(&format!("link set {outside} up"));
        let machine = Self { thread, namespace: ContainerNetns::of(thread).unwrap(), _lives: lives };

        let commands: Vec<String> = commands.iter().map(ToString::to_string).collect();
        let configure = move || {
            ip("link set own0 up");
            commands.iter().for_each(|command| ip(command));
            Ok(())
        };
        machine.namespace.run(configure).await.unwrap();
        machine
    }

    /// Creates a container without IPv6, as Docker leaves it.
    async fn container(bridge: &str, address: &str, gateway: &str) -> Self {
        let outside = format!("veth{}", address.rsplit('.').next().unwrap());
        let add = format!("addr add {address}/29 dev own0");
        let route = format!("route add default via {gateway}");
        let machine = Self::plug(&outside, &[&add, &route]).await;
        ip(&format!("link set {outside} master {bridge}"));

        machine
            .namespace
            .run(|| std::fs::write("/proc/sys/net/ipv6/conf/all/disable_ipv6", "1"))
            .await
            .unwrap();
        machine
    }

    async fn connect(&self, to: SocketAddr) -> std::io::Result<TcpStream> {
        let stream = self.namespace.run(move || std::net::TcpStream::connect_timeout(&to, TIMEOUT)).await?;
        stream.set_nonblocking(true)?;
        TcpStream::from_std(stream)
    }

    async fn udp(&self, address: SocketAddr) -> UdpSocket {
        let socket = self.namespace.run(move || std::net::UdpSocket::bind(address)).await.unwrap();
        socket.set_nonblocking(true).unwrap();
        UdpSocket::from_std(socket).unwrap()
    }

    /// Responds to clients over TCP and UDP with the address from which they seem to come.
    async fn serve(&self, address: SocketAddr) {
        respond_to_all(self.udp(address).await, "part");
        let listener = self.namespace.run(move || std::net::TcpListener::bind(address)).await.unwrap();
        listener.set_nonblocking(true).unwrap();
        let listener = TcpListener::from_std(listener).unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, from)) = listener.accept().await {
                let _it_may_have_been_given_up =
                    stream.write_all(from.ip().to_canonical().to_string().as_bytes()).await;
            }
        });
    }

    /// Returns the address under which a part sees this machine over TCP.
    async fn seen_over_tcp(&self, server: SocketAddr) -> String {
        String::from_utf8(read_remaining(&mut self.connect(server).await.unwrap()).await.0).unwrap()
    }

    /// Returns the address under which a part sees this machine over UDP, and whether it sees the client's port.
    async fn seen_over_udp(&self, server: SocketAddr) -> (String, bool) {
        let client = self.udp(at(if server.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" })).await;
        let (_, seen) = query(&client, server, "who").await;
        (seen.ip().to_string(), seen.port() == client.local_addr().unwrap().port())
    }
}

/// Runs a test on a radiator with the rules in force. It gets a part, and a neighbour in the LAN.
fn on_a_radiator(test: impl AsyncFnOnce(Machine, Machine) + Send) {
    assert!(rustix::process::geteuid().is_root(), "making a network namespace takes root");
    let body = move || {
        enter_new_network_namespace();
        for (setting, value) in
            [("ip_forward", "1"), ("conf/all/rp_filter", "1"), ("conf/all/src_valid_mark", "1")]
        {
            std::fs::write(format!("/proc/sys/net/ipv4/{setting}"), value).unwrap();
        }

        for (bridge, gateway) in [(BRIDGE, GATEWAY), ("br-thm2", "172.16.240.9")] {
            ip(&format!("link add {bridge} up type bridge"));
            ip(&format!("addr add {gateway}/29 dev {bridge}"));
        }

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let part = Machine::container(BRIDGE, &PART.to_string(), GATEWAY).await;
            let own = [
                "addr add 10.99.0.9/24 dev own0",
                "addr add 2001:db8::9/64 dev own0 nodad",
                "route add default via 10.99.0.2",
            ];
            let neighbour = Machine::plug("lan0", &own).await;
            for number in [2, 3] {
                ip(&format!("addr add 10.99.0.{number}/24 dev lan0"));
                ip(&format!("addr add 2001:db8::{number}/64 dev lan0 nodad"));
            }

            let apps = AppRules {
                bridges: [BRIDGE, "br-thm2"].map(str::to_owned).into(),
                published_udp: [80].into(),
                inner: [(BRIDGE.to_owned(), INNER_PORT)].into(),
            };
            let rules =
                FirewallRules { published: [80].into(), apps: Some(apps), ..FirewallRules::default() };

            let run_dir = tempfile::tempdir().unwrap();
            let mut firewall = Firewall::new(run_dir.path());
            firewall.update(&rules).await;
            // The second time all routing rules are there already.
            firewall.verify(&rules).await;
            assert_eq!(firewall.failure(), None);

            test(part, neighbour).await;
        });
    };
    std::thread::scope(|scope| scope.spawn(body).join().unwrap());
}

/// Returns a home whose app runs on member 1 and publishes these ports over TCP and UDP. The members listen at the
/// addresses in `listen`.
async fn home_of(part: &Machine, ports: &[u16], listen: [&[&str]; 3]) -> Home {
    let mut home = Home::new(at("127.0.0.1:9"), false);
    let tcp = ports.iter().copied().collect();
    let backend_v6 = give_ipv6(part.thread, PART, &tcp).await.unwrap();

    let route = &mut home.table.services[0];
    route.ports = ports
        .iter()
        .map(|&port| PortRoute { published: port, target: port, proxy_protocol: false })
        .collect();
    let udp = ports.iter().map(|&port| (port, port)).collect();
    route.parts =
        vec![PartRoute { backend: Some(PART.into()), backend_v6, tcp, udp, ..PartRoute::default() }];
    home.publish_routes();

    for (radiator, ips) in home.radiators.iter_mut().zip(listen) {
        radiator.task.take().unwrap().abort();
        radiator.begin_on(ips.iter().map(|ip| ip.parse().unwrap()).collect());
    }

    for (radiator, ips) in home.radiators.iter().zip(listen) {
        let count = ips.len() * ports.len();
        until("the ports", || {
            let status = radiator.status();
            status.listening_udp.len() + status.failed_udp.len() == count && !status.listening.is_empty()
        })
        .await;
    }
    home
}

#[test]
fn an_app_sees_its_clients_and_serves_them_also_without_the_rules() {
    on_a_radiator(async |part, neighbour| {
        part.serve(at("[::]:80")).await;
        part.serve(at("0.0.0.0:81")).await;
        let home =
            home_of(&part, &[80, 81], [&["10.99.0.2", "2001:db8::2"], &["10.99.0.3", "2001:db8::3"], &[]])
                .await;

        // Member 2 has the addresses that end with 3, and passes its clients on.
        for number in [2, 3] {
            for (server, client) in [
                (format!("10.99.0.{number}:80"), "10.99.0.9"),
                (format!("[2001:db8::{number}]:80"), "2001:db8::9"),
            ] {
                assert_eq!(neighbour.seen_over_tcp(at(&server)).await, client);
                assert_eq!(neighbour.seen_over_udp(at(&server)).await, (client.to_owned(), true));
            }
        }

        let ipv4_only = at("[2001:db8::2]:81");
        assert_eq!(neighbour.seen_over_tcp(ipv4_only).await, GATEWAY);
        assert_eq!(neighbour.seen_over_udp(ipv4_only).await.0, GATEWAY);
        let error = part.connect(at("[2001:db8::9]:443")).await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::NetworkUnreachable, "it has no IPv6 of its own");

        let server = at("10.99.0.2:80");
        assert_eq!(part.seen_over_tcp(server).await, GATEWAY, "a container as the client");
        assert_eq!(part.seen_over_udp(server).await.0, GATEWAY);
        assert_eq!(
            read_remaining(&mut TcpStream::connect(server).await.unwrap()).await.0,
            GATEWAY.as_bytes()
        );

        let one_port = neighbour.udp(at("0.0.0.0:0")).await;
        for server in [server, at("10.99.0.3:80")] {
            assert_eq!(query(&one_port, server, "who").await.1.ip().to_string(), "10.99.0.9");
        }
        assert!(home.radiators[0].status().clients_unseen.is_empty());

        remove_rules(home.radiators[0].dir.path()).await.unwrap();
        assert_eq!(neighbour.seen_over_tcp(server).await, GATEWAY);
        assert_eq!(query(&one_port, server, "still").await.1.ip().to_string(), GATEWAY, "a flow from before");
        until("it being said", || !home.radiators[0].status().clients_unseen.is_empty()).await;
    });
}

#[test]
fn port_53_is_opened_beside_the_radiators_own_name_servers_and_for_the_lan_only() {
    on_a_radiator(async |part, neighbour| {
        let _resolved = (
            TcpListener::bind("127.0.0.53:53").await.unwrap(),
            UdpSocket::bind("127.0.0.53:53").await.unwrap(),
        );
        part.serve(at("0.0.0.0:53")).await;
        part.serve(at("0.0.0.0:80")).await;
        let mut home = home_of(&part, &[53, 80], [&["0.0.0.0"], &[], &[]]).await;

        let own = at("10.99.0.2:53");
        let floating = at("10.99.0.50:53");
        home.table.dns_addresses = dns_addresses(own.ip()).await.unwrap();
        home.table.dns_addresses.insert(floating.ip());
        home.publish_routes();
        until("port 53", || {
            let status = home.radiators[0].status();
            status.listening.contains(&floating) && status.failed.is_empty() && status.failed_udp.is_empty()
        })
        .await;

        ip("addr add 10.99.0.50/32 dev lan0");
        for server in [own, floating] {
            assert_eq!(neighbour.seen_over_tcp(server).await, "10.99.0.9");
            assert_eq!(neighbour.seen_over_udp(server).await.0, "10.99.0.9");
        }
        let podmans = SocketAddr::new(GATEWAY.parse().unwrap(), 53);
        assert!(TcpListener::bind(podmans).await.is_ok() && UdpSocket::bind(podmans).await.is_ok());

        let outsider =
            Machine::plug("wan0", &["addr add 203.0.113.9/24 dev own0", "route add default via 203.0.113.2"])
                .await;
        ip("addr add 203.0.113.2/24 dev wan0");

        let other = at("10.99.0.2:80");
        let asks_dns = outsider.udp(at("0.0.0.0:0")).await;
        assert_eq!(outsider.seen_over_tcp(other).await, "203.0.113.9");
        asks_dns.send_to(b"who", own).await.unwrap();
        assert_eq!(outsider.seen_over_tcp(own).await, "");
        // An answer would have come before this one.
        assert_eq!(outsider.seen_over_udp(other).await.0, "203.0.113.9");
        let unanswered = asks_dns.into_std().unwrap().recv(&mut [0; 64]).unwrap_err();
        assert_eq!(unanswered.kind(), std::io::ErrorKind::WouldBlock);
    });
}

#[test]
fn a_port_answers_ipv6_from_outside_only_if_it_is_opened_or_the_prefix_becomes_the_lans() {
    on_a_radiator(async |part, neighbour| {
        part.serve(at("[::]:80")).await;
        let listen: [&[&str]; 3] = [&["10.99.0.2", "2001:db8::2"], &["10.99.0.3", "2001:db8::3"], &[]];
        let mut home = home_of(&part, &[80], listen).await;

        // The radiator has a route to the outsider's IPv6 network, but no address in it.
        let outsider = Machine::plug(
            "wan0",
            &[
                "addr add 203.0.113.9/24 dev own0",
                "route add default via 203.0.113.2",
                "addr add 2001:db8:bad::9/64 dev own0 nodad",
                "-6 route add default via fe80::2 dev own0",
            ],
        )
        .await;
        ip("addr add 203.0.113.2/24 dev wan0");
        ip("addr add fe80::2/64 dev wan0 nodad");
        ip("-6 route add 2001:db8:bad::/64 dev wan0 metric 2000");

        // Member 2 has the addresses that end with 3, and passes its clients on.
        let servers = [at("[2001:db8::2]:80"), at("[2001:db8::3]:80")];
        for (server, forwarded) in servers.into_iter().zip([at("10.99.0.2:80"), at("10.99.0.3:80")]) {
            assert_eq!(outsider.seen_over_tcp(server).await, "", "{server}");
            let asks = outsider.udp(at("[::]:0")).await;
            asks.send_to(b"who", server).await.unwrap();

            assert_eq!(outsider.seen_over_tcp(forwarded).await, "203.0.113.9");
            assert_eq!(outsider.seen_over_udp(forwarded).await.0, "203.0.113.9");
            // An answer to the outsider would have come before this one.
            assert_eq!(neighbour.seen_over_udp(server).await.0, "2001:db8::9");
            let unanswered = asks.into_std().unwrap().recv(&mut [0; 64]).unwrap_err();
            assert_eq!(unanswered.kind(), std::io::ErrorKind::WouldBlock, "{server}");
        }

        let comes_to_see = async |wanted: &str| {
            for server in servers {
                let asking = async { while outsider.seen_over_tcp(server).await != wanted {} };
                tokio::time::timeout(TIMEOUT, asking).await.expect(wanted);
            }
        };

        home.table.open_to_internet.insert(home.table.services[0].name.clone());
        home.publish_routes();
        comes_to_see("2001:db8:bad::9").await;
        for server in servers {
            assert_eq!(outsider.seen_over_udp(server).await.0, "2001:db8:bad::9");
        }

        home.table.open_to_internet.clear();
        home.publish_routes();
        comes_to_see("").await;
        ip("addr add 2001:db8:bad::2/64 dev wan0 nodad");
        comes_to_see("2001:db8:bad::9").await;
    });
}

#[test]
fn only_the_web_server_gets_through_an_inner_port() {
    on_a_radiator(async |web, neighbour| {
        let (site, _) = echo("site").await;
        let mut home = Home::new(site, false);
        let inner = [(INNER_PORT, site.port())].into();
        home.table.services[0].parts =
            vec![PartRoute { backend: Some(site.ip()), inner, ..PartRoute::default() }];
        home.publish_routes();

        // The web server runs on member 2, the site on member 1.
        home.table.web_server = Some(PART.into());
        home.table.save(home.radiators[1].dir.path()).unwrap();
        let gateway = SocketAddr::new(GATEWAY.parse().unwrap(), INNER_PORT);
        until("the inner port", || home.radiators[1].status().listening.contains(&gateway)).await;

        assert_reads(&mut web.connect(gateway).await.unwrap(), "site").await;

        assert!(neighbour.connect(SocketAddr::from(([10, 99, 0, 2], INNER_PORT))).await.is_err());
        assert_eq!(neighbour.seen_over_tcp(gateway).await, "", "it has a route to the bridge");
        let other = Machine::container("br-thm2", "172.16.240.10", "172.16.240.9").await;
        assert!(other.connect(gateway).await.is_err());
    });
}

#[test]
fn a_loopback_port_answers_on_a_radiator_and_not_on_the_lan() {
    on_a_radiator(async |_, neighbour| {
        let (site, _) = echo("site").await;
        let mut home = Home::new(site, false);
        let loopback = [(8080, site.port())].into();
        home.table.services[0].parts =
            vec![PartRoute { backend: Some(site.ip()), loopback, ..PartRoute::default() }];

        // The members share one loopback here, so the standby takes the port first.
        let local = at("127.0.0.1:8080");
        home.table.save(home.radiators[1].dir.path()).unwrap();
        until("the loopback port", || home.radiators[1].status().listening.contains(&local)).await;
        home.publish_routes();

        assert_reads(&mut TcpStream::connect(local).await.unwrap(), "site").await;
        assert!(neighbour.connect(at("10.99.0.2:8080")).await.is_err());
    });
}

#[test]
fn parts_reach_one_another_on_their_own_network_only() {
    on_a_radiator(async |part, neighbour| {
        part.serve(SocketAddr::from((Ipv6Addr::UNSPECIFIED, 80))).await;
        neighbour.serve(at("0.0.0.0:80")).await;
        let to_part = SocketAddr::new(IpAddr::V4(PART), 80);

        let sibling = Machine::container(BRIDGE, "172.16.240.3", GATEWAY).await;
        assert_eq!(sibling.seen_over_tcp(to_part).await, "172.16.240.3");
        assert_eq!(sibling.seen_over_udp(to_part).await.0, "172.16.240.3");

        let other = Machine::container("br-thm2", "172.16.240.10", "172.16.240.9").await;
        for (from, to) in [(&other, to_part), (&neighbour, to_part), (&part, at("10.99.0.9:80"))] {
            assert_eq!(
                from.connect(to).await.unwrap_err().kind(),
                std::io::ErrorKind::ConnectionRefused,
                "{to}"
            );
        }
    });
}
