//! The floating address, in a network namespace of the test's own thread, which ends with it.

use rustix::thread::UnshareFlags;
use std::process::Command;
use std::time::{Duration, Instant};
use thermidor_network::floating_address::{
    AddressController, AddressError, AddressStatus, Floating, Netlink,
};

const TIMEOUT: Duration = Duration::from_secs(20);

fn ip(args: &str) -> String {
    let done = Command::new("ip").args(args.split(' ')).output().unwrap();
    assert!(done.status.success(), "ip {args}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

/// Runs a test in a new namespace with the LAN 10.99.0.0/24 on `ing0`, whose other end is `ing1`.
fn in_a_namespace(test: impl AsyncFnOnce() + Send) {
    assert!(rustix::process::geteuid().is_root(), "making a network namespace takes root");
    std::thread::scope(|scope| {
        let body = scope.spawn(|| {
            #[allow(deprecated)] // a thread of our own, which shares no network with what it does
            rustix::thread::unshare(UnshareFlags::NEWNET).unwrap();
            ip("link add ing0 type veth peer name ing1");
            ip("addr add 10.99.0.2/24 dev ing0");
            ip("addr add 2001:db8::2/64 dev ing0 nodad");
            ip("link set ing0 up");
            ip("link set ing1 up");
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(test());
        });
        body.join().unwrap();
    });
}

fn floating(ip: &str, prefix: u8) -> Option<Floating> {
    Some(Floating { ip: ip.parse().unwrap(), prefix, interface: None })
}

async fn wait_for_status(controller: &mut AddressController, wanted: AddressStatus) {
    let seen = async {
        while let Some(status) = controller.changed().await {
            if status == wanted {
                return;
            }
        }
        panic!("the keeper ended");
    };
    tokio::time::timeout(TIMEOUT, seen).await.unwrap_or_else(|_| panic!("never {wanted:?}"));
}

async fn wait_until_gone(address: &str) {
    let begun = Instant::now();
    while ip("-br addr show dev ing0").contains(address) {
        assert!(begun.elapsed() < TIMEOUT, "{address} outlives its keeper");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[test]
fn the_address_is_assigned_and_announced_only_while_held() {
    in_a_namespace(async || {
        let mut all = socket2::Socket::new(socket2::Domain::PACKET, socket2::Type::RAW, None).unwrap();
        // ETH_P_ARP, in network order.
        let arp = socket2::Protocol::from(i32::from(0x0806u16.to_be()));
        all = socket2::Socket::new(socket2::Domain::PACKET, socket2::Type::RAW, Some(arp)).unwrap_or(all);
        all.set_read_timeout(Some(TIMEOUT)).unwrap();

        let mut controller = AddressController::start(floating("10.99.0.50", 24), None).unwrap();
        wait_for_status(&mut controller, AddressStatus::Gone).await;
        controller.set_epoch(Some(3));
        wait_for_status(&mut controller, AddressStatus::There).await;
        let shown = ip("-br addr show dev ing0");
        assert!(shown.contains("10.99.0.50/32") && shown.contains("10.99.0.2/24"), "{shown}");

        let frame = tokio::task::spawn_blocking(move || {
            let mut bytes = [0u8; 2048];
            loop {
                use std::io::Read;
                let count = (&all).read(&mut bytes).unwrap();
                if count >= 42 && bytes[28..32] == [10, 99, 0, 50] && bytes[38..42] == [10, 99, 0, 50] {
                    return bytes[..6].to_vec();
                }
            }
        });
        assert_eq!(frame.await.unwrap(), [0xff; 6], "told to everyone");

        // This is longer than the kernel's lifetime of the address, so it must have been renewed.
        tokio::time::sleep(Duration::from_millis(3500)).await;
        assert!(ip("-br addr show dev ing0").contains("10.99.0.50/32"));

        controller.set_epoch(None);
        wait_for_status(&mut controller, AddressStatus::Gone).await;
        let shown = ip("-br addr show dev ing0");
        assert!(!shown.contains("10.99.0.50") && shown.contains("10.99.0.2/24"), "{shown}");
    });
}

#[test]
fn interfaces_are_listed_again_only_when_an_address_has_changed() {
    in_a_namespace(async || {
        // Their link-local addresses might appear at any moment.
        ip("link del ing0");
        let netlink = Netlink::open().unwrap();
        let mut known = netlink.interfaces().await.unwrap();
        ip("link add ing2 type veth peer name ing3");
        assert_eq!(netlink.refresh(known.clone()).await.unwrap(), known);

        for change in ["add", "del"] {
            ip(&format!("addr {change} 10.99.0.2/24 dev ing2"));
            known = netlink.refresh(known).await.unwrap();
            assert_eq!(known, netlink.interfaces().await.unwrap());
        }
    });
}

#[test]
fn an_address_left_by_a_dead_guard_is_removed_by_the_next() {
    in_a_namespace(async || {
        let mut controller = AddressController::start(floating("10.99.0.50", 24), Some(3)).unwrap();
        wait_for_status(&mut controller, AddressStatus::There).await;
        drop(controller);
        wait_until_gone("10.99.0.50").await;

        let mut controller = AddressController::start(floating("10.99.0.50", 24), Some(4)).unwrap();
        wait_for_status(&mut controller, AddressStatus::There).await;
        drop(controller);

        let mut next = AddressController::start(floating("10.99.0.50", 24), None).unwrap();
        wait_for_status(&mut next, AddressStatus::Gone).await;
        assert!(!ip("-br addr show dev ing0").contains("10.99.0.50"));
    });
}

#[test]
fn a_new_address_replaces_the_first_and_ipv6_is_usable_at_once() {
    in_a_namespace(async || {
        let mut controller = AddressController::start(floating("10.99.0.50", 24), Some(3)).unwrap();
        wait_for_status(&mut controller, AddressStatus::There).await;

        controller.set_address(floating("2001:db8::50", 64));
        wait_until_gone("10.99.0.50").await;
        wait_for_status(&mut controller, AddressStatus::There).await;
        let shown = ip("addr show dev ing0");
        let line =
            shown.lines().find(|line| line.contains("2001:db8::50/128")).unwrap_or_else(|| panic!("{shown}"));
        assert!(!line.contains("tentative"), "{line}");

        controller.set_address(None);
        wait_until_gone("2001:db8::50").await;
    });
}

#[test]
fn invalid_addresses_are_reported_and_the_radiators_own_one_is_never_removed() {
    in_a_namespace(async || {
        // These addresses have a lifetime, like those that a router assigns.
        ip("addr add 10.99.0.3/24 dev ing0 valid_lft 3600 preferred_lft 3600");
        ip("addr add 2001:db8::3/128 dev ing0 nodad valid_lft 3600 preferred_lft 3600");

        for (address, prefix, reason) in [
            ("10.99.0.3", 24, "own address"),
            ("2001:db8::3", 64, "own address"),
            ("192.0.2.9", 24, "no interface has an address in the network"),
            ("10.99.0.2", 24, "own address"),
        ] {
            let mut controller = AddressController::start(floating(address, prefix), Some(1)).unwrap();
            let status = tokio::time::timeout(TIMEOUT, controller.changed()).await.unwrap().unwrap();
            assert!(matches!(&status, AddressStatus::Failed(text) if text.contains(reason)), "{status:?}");
        }

        for own in ["10.99.0.2", "10.99.0.3", "2001:db8::3"] {
            assert!(!Netlink::open().unwrap().remove(own.parse().unwrap()).await.unwrap());
            assert!(ip("-br addr show dev ing0").contains(&format!("{own}/")));
        }

        // If the network of a held address disappears and comes back, the address is added again.
        let mut controller = AddressController::start(floating("10.99.0.50", 24), Some(1)).unwrap();
        wait_for_status(&mut controller, AddressStatus::There).await;
        ip("link set ing0 down");
        ip("addr flush dev ing0");
        let lost = async { while !matches!(controller.changed().await, Some(AddressStatus::Failed(_))) {} };
        tokio::time::timeout(TIMEOUT, lost).await.unwrap();

        ip("addr add 10.99.0.2/24 dev ing0");
        ip("link set ing0 up");
        wait_for_status(&mut controller, AddressStatus::There).await;
        assert!(ip("-br addr show dev ing0").contains("10.99.0.50/32"));

        let none = thermidor_network::floating_address::Interface {
            index: 0,
            name: "none".into(),
            mac: None,
            addresses: vec![],
        };
        let refused = Netlink::open().unwrap().add(&none, "10.99.0.50".parse().unwrap()).await;
        assert!(matches!(refused, Err(AddressError::Kernel { .. })), "{refused:?}");
    });
}
