//! Real rules of nftables and iptables in a network namespace. The kernel decides which ports they close.

use rustix::thread::UnshareFlags;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::process::Command;
use thermidor_network::{Arrival, BRIDGES, Frontend, HostFirewall, Protocol};

const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 3);
const PORTS: [u16; 6] = [22, 25, 53, 80, 8005, 8080];

/// Connects to each port from a neighbour in the LAN, and prints those that it can't reach.
const NEIGHBOUR: &str = r#"unshare --net bash -ec '
    ip link add lan1 type veth peer name lan0 netns "$0"
    nsenter --net=/proc/"$0"/ns/net sh -ec "ip address add 10.99.0.2/24 dev lan0; ip link set lan0 up"
    ip address add 10.99.0.3/24 dev lan1; ip link set lan1 up
    for port; do timeout 4 bash -c "exec 3<>/dev/tcp/10.99.0.2/$port" 2>/dev/null || echo "$port" & done
    wait; ip link delete lan1' $$ "$@"; true"#;

fn shell(script: &str, arguments: impl IntoIterator<Item = String>) -> String {
    let done = Command::new("sh").args(["-ec", script, "sh"]).args(arguments).output().unwrap();
    assert!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

fn with_rules(script: &str, test: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        scope.spawn(|| {
            #[allow(deprecated)] // a thread of our own, which shares no network with what it does
            rustix::thread::unshare(UnshareFlags::NEWNET).unwrap();
            shell(script, []);
            test();
        });
    });
}

fn nftables(table: &str) -> String {
    format!("nft -f - <<'END'\ntable inet wall {{\n{table}\n}}\nEND")
}

fn arrival(port: u16) -> Arrival<'static> {
    Arrival { protocol: Protocol::Tcp, port, interface: Some("lan0"), from: CLIENT }
}

fn follow_advice(advice: &str) {
    shell(advice.split('`').nth(1).unwrap(), []);
}

/// Checks that the kernel and the reader both find these ports closed, and none after the advice was followed.
fn assert_closes(script: &str, expected: &[u16]) {
    with_rules(script, || {
        let _listeners = PORTS.map(|port| TcpListener::bind(("0.0.0.0", port)).unwrap());
        let by_kernel = || -> BTreeSet<u16> {
            shell(NEIGHBOUR, PORTS.map(|port| port.to_string()))
                .lines()
                .map(|it| it.parse().unwrap())
                .collect()
        };
        let by_reader = || -> BTreeSet<u16> {
            let firewall = HostFirewall::read();
            PORTS.into_iter().filter(|port| firewall.closed_by(&arrival(*port)).is_some()).collect()
        };

        let closed = BTreeSet::from_iter(expected.iter().copied());
        assert_eq!([by_kernel(), by_reader()], [closed.clone(), closed.clone()]);

        follow_advice(
            &HostFirewall::read()
                .closed_by(&arrival(expected[0]))
                .unwrap()
                .advice_for_ports(Protocol::Tcp, &closed),
        );
        assert_eq!([by_kernel(), by_reader()], [BTreeSet::new(), BTreeSet::new()]);
    });
}

#[test]
fn a_chain_that_drops_by_default_closes_what_no_rule_accepts() {
    let table = "set open { type inet_service; flags interval; elements = { 22, 8000-8010 } }
        chain input {
            type filter hook input priority filter; policy drop
            ct state vmap { established : accept, related : accept, invalid : drop }
            iif lo accept; iifname \"wg*\" accept; ip saddr 10.8.0.0/24 accept; ip6 saddr fe80::/10 accept
            ip protocol icmp limit rate 5/second accept; meta l4proto ipv6-icmp accept; ip daddr 224.0.0.0/4 accept
            tcp dport @open counter accept; udp dport 80 accept; meta l4proto { tcp, udp } th dport 53 accept
            tcp sport 53 accept; meta l4proto . th dport { tcp . 25, udp . 8080 } accept
        }";
    assert_closes(&nftables(table), &[80, 8080]);
}

#[test]
fn a_rule_that_rejects_closes_ports_as_in_firewallds_zones() {
    let table = "chain allow { tcp dport { 22, 80 } ct state { new, untracked } accept; }
        chain public { jump allow; ip saddr 10.99.0.0/24 tcp dport 25 accept; reject with icmpx admin-prohibited; }
        chain zones { iifname != \"lan0\" return; goto public; }
        chain input {
            type filter hook input priority filter + 10; policy accept
            ct state established,related accept; ct status dnat accept; jump zones
        }";
    assert_closes(&nftables(table), &[53, 8005, 8080]);
    assert_closes(
        &nftables("chain input { type filter hook input priority 0; tcp dport 25 log drop; }"),
        &[25],
    );
}

#[test]
fn rules_of_iptables_count_only_if_the_input_chain_leads_to_them() {
    let script = "iptables -P INPUT DROP; iptables -N local; iptables -N user
        iptables -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
        iptables -A INPUT -m limit --limit 3/min -j LOG --log-prefix '[ -j ACCEPT ] '
        iptables -A INPUT -j local; iptables -A INPUT ! -i lan0 -j ACCEPT; iptables -A INPUT -j user
        iptables -A local -m addrtype --dst-type LOCAL -j RETURN; iptables -A local -j DROP
        iptables -A user -p tcp -m multiport --dports 22,8000:8010 -m comment --comment 'a \"b\" -j DROP' -j ACCEPT
        iptables -A user -p udp --dport 53 -j ACCEPT; iptables -A user -s 10.99.0.9 -j ACCEPT
        iptables -A FORWARD -p tcp --dport 80 -j ACCEPT; iptables -A OUTPUT -j ACCEPT
        iptables -A user -d 255.255.255.255 -j ACCEPT; iptables -A user -p tcp --sport 53 -j ACCEPT";
    assert_closes(script, &[25, 53, 80, 8080]);
}

#[test]
fn a_port_that_is_open_for_some_machines_or_by_an_unknown_rule_is_not_called_closed() {
    let table = "set friends { type ipv4_addr; elements = { 10.99.0.9 } }
        chain input {
            type filter hook input priority filter; policy drop
            ip saddr 10.99.0.9 tcp dport 22 accept; ip saddr @friends tcp dport 25 accept
            meta hour \"09:00\"-\"17:00\" tcp dport 80 accept
            iifname tailscale0 tcp dport 53 accept; iifname docker0 tcp dport 8080 accept
        }";
    with_rules(&nftables(table), || {
        let firewall = HostFirewall::read();
        let is_closed = [22, 25, 53, 80, 8080].map(|port| firewall.closed_by(&arrival(port)).is_some());
        assert_eq!(is_closed, [false, false, false, false, true]);
    });
}

#[test]
fn the_advice_for_containers_and_for_many_udp_ports_works() {
    let ports: BTreeSet<u16> = (1..=20).flat_map(|number| [number * 100, number * 100 + 1]).collect();
    let of_container = Arrival { interface: Some(BRIDGES), ..arrival(61000) };
    let by_udp = |port: &u16| Arrival { protocol: Protocol::Udp, ..arrival(*port) };
    let drops = nftables("chain input { type filter hook input priority 0; policy drop; }");

    for script in ["iptables -P INPUT DROP", &drops] {
        with_rules(script, || {
            let frontend: Frontend = HostFirewall::read().closed_by(&of_container).unwrap().clone();
            follow_advice(&frontend.advice_for_containers().unwrap());
            follow_advice(&frontend.advice_for_ports(Protocol::Udp, &ports));

            let firewall = HostFirewall::read();
            assert_eq!(firewall.closed_by(&of_container), None);
            assert!(ports.iter().all(|port| firewall.closed_by(&by_udp(port)).is_none()));
            assert_eq!(firewall.closed_by(&arrival(100)), Some(&frontend));
        });
    }
}

#[test]
fn an_output_chain_that_drops_keeps_this_machine_from_its_containers() {
    let container = Ipv4Addr::new(172, 16, 240, 2);
    let by_hand = nftables(
        "chain out { type filter hook output priority 0; policy drop; oifname { lo, lan0 } accept
         ip daddr 192.168.0.0/16 accept; udp dport 53 accept; }",
    );
    let by_iptables = "iptables -P OUTPUT DROP; iptables -A OUTPUT -p udp --dport 53 -j ACCEPT";

    for script in [by_iptables, &by_hand] {
        with_rules(script, || {
            shell("ip link add br-thm1 up type bridge; ip address add 172.16.240.1/24 dev br-thm1", []);
            let is_sent =
                |port| UdpSocket::bind("0.0.0.0:0").unwrap().send_to(b"a", (container, port)).is_ok();
            let closed_by =
                |port| HostFirewall::read().way_in_closed_by(container, Protocol::Udp, port).cloned();

            assert_eq!((is_sent(53), closed_by(53), is_sent(80)), (true, None, false));
            follow_advice(&closed_by(80).unwrap().advice_for_way_in().unwrap());
            assert_eq!((is_sent(80), closed_by(80)), (true, None));
        });
    }
}

#[test]
fn the_advice_for_the_next_boot_leaves_a_file_that_loads() {
    let rules = nftables("chain input { type filter hook input priority 0; policy drop; }");
    let advice =
        Frontend::Nftables { chain: "inet wall input".into() }.advice_for_ports(Protocol::Tcp, &[80].into());
    let appended = rules.replace("\nEND", &format!("\n{}\nEND", advice.split('\'').nth(1).unwrap()));
    assert_closes(&appended, &[22, 25, 53, 8005, 8080]);
}

#[test]
fn the_masquerade_of_a_vpn_is_none_for_containers() {
    let of_vpns = "iptables -t nat -A POSTROUTING -m mark --mark 0x40000/0xff0000 -j MASQUERADE
        iptables -t nat -A POSTROUTING -s 10.8.0.0/24 -j MASQUERADE
        nft 'table ip vpn { chain out { type nat hook postrouting priority 100; iifname wg0 oifname lan0 masquerade; }; }'";
    let of_docker = "iptables -t nat -A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE";
    let by_hand = nftables("chain out { type nat hook postrouting priority 100; oifname lan0 masquerade; }");

    for script in [of_docker, &by_hand] {
        with_rules(of_vpns, || {
            let lacks_it = || HostFirewall::read().lacks_masquerade("docker0", Ipv4Addr::new(172, 17, 0, 2));
            assert!(lacks_it());
            shell(script, []);
            assert!(!lacks_it());
        });
    }
}

#[test]
fn a_table_of_iptables_that_only_nft_can_list_is_read() {
    let table = "chain INPUT { type filter hook input priority 0; policy drop; ct state established accept; tcp dport { 22, 53, 80, 8005 } accept; }";
    assert_closes(&nftables(table).replace("inet wall", "ip filter"), &[25, 8080]);
}

#[test]
fn a_forward_chain_that_drops_closes_the_way_out_unless_the_engine_has_its_rules() {
    let closed_by =
        || HostFirewall::read().way_out_closed_by("br-thm1", Ipv4Addr::new(172, 16, 240, 2)).cloned();
    let by_hand = "chain through {
        type filter hook forward priority 0; policy drop; iifname docker0 accept; oifname docker0 accept; }";

    with_rules(&nftables(by_hand), || {
        follow_advice(&closed_by().unwrap().advice_for_way_out().unwrap());
        assert_eq!(closed_by(), None);
    });

    with_rules(&nftables(&by_hand.replace("oifname docker0", "oifname br-lan")), || {
        assert_eq!(closed_by(), None)
    });

    with_rules(
        "iptables -P FORWARD DROP; for way in -i -o; do iptables -A FORWARD $way docker0 -j ACCEPT; done",
        || {
            assert_eq!(closed_by(), Some(Frontend::Iptables));
            shell("iptables -A FORWARD -i br-thm1 ! -o br-thm1 -j ACCEPT", []);
            assert_eq!(closed_by(), None);
        },
    );
}
