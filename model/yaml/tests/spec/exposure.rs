//! What `apply` says of parts that become root or can reach the LAN.

use super::apps::{read, service};
use thermidor_model::spec::HomeSpec;

fn home(entry: &str, compose: &str) -> HomeSpec {
    let read =
        read(&format!("apps: {{ wiki: {{ compose: ./wiki, {entry} }} }}"), &[("wiki/compose.yaml", compose)]);
    read.unwrap_or_else(|errors| panic!("{}", errors.render(false))).0
}

fn closed(keys: &str) -> HomeSpec {
    home("lan: false, docker_socket: root-on-every-radiator", &service(keys))
}

#[test]
fn every_way_to_root_is_named() {
    let ways = [
        ("privileged: true", "`privileged: true`"),
        ("post_start: [{ command: id, privileged: true }]", "`privileged: true`"),
        ("pid: host", "`pid: host`"),
        ("cap_add: [NET_ADMIN, cap_sys_admin]", "`cap_add: cap_sys_admin`"),
        ("devices: [/dev/ttyUSB0, /dev/sda]", "the device /dev/sda"),
        ("device_cgroup_rules: ['b 8:* rwm']", "`device_cgroup_rules`"),
        ("volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']", "the engine's socket"),
        ("volumes: ['/:/host:ro']", "the mount of /"),
        ("volumes: ['/var/run/dbus:/run/dbus:ro']", "the mount of /var/run/dbus"),
        ("volumes: ['/etc/systemd:/units']", "the mount of /etc/systemd"),
    ];

    for (keys, reason) in ways {
        let warning = format!(
            "wiki: the part a can become root on every radiator that runs it, and read the home's keys there, because \
             of {reason}"
        );
        assert_eq!(closed(keys).exposure_warnings(None), [warning.as_str()], "{keys}");
        assert_eq!(closed(keys).exposure_warnings(Some(&closed("init: true"))), [warning], "{keys}");
        assert!(closed(keys).exposure_warnings(Some(&closed(keys))).is_empty(), "{keys} is not new");
    }

    let usual = "cap_add: [NET_ADMIN], devices: [/dev/dri], volumes: ['/etc/localtime:/etc/localtime', '/etc/passwd:/p:ro']";
    assert_eq!(closed(usual).exposure_warnings(None), [""; 0]);
}

#[test]
fn the_parts_that_can_reach_the_lan_are_named() {
    let compose = "services:
  web: { image: x, networks: [default, back] }
  cron: { image: x, network_mode: 'service:web' }
  db: { image: x, networks: [back] }
  finder: { image: x, network_mode: host }
  offline: { image: x, network_mode: none }
networks: { back: { internal: true } }
";
    let allowed = "wiki: the parts cron, web can reach the LAN and the radiators; `lan: false` in the app's entry in \
                   home.yaml closes that";
    let host = "wiki: the part finder can reach the LAN and the radiators; `lan: false` does not apply to \
                `network_mode: host`";

    let open = home("", compose);
    let closed = home("lan: false", compose);
    assert_eq!(open.exposure_warnings(None), [allowed, host]);
    assert_eq!(closed.exposure_warnings(None), [host]);
    assert_eq!(open.exposure_warnings(Some(&closed)), [allowed]);
    assert_eq!(open.exposure_warnings(Some(&open)), [""; 0]);
}
