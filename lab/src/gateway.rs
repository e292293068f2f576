//! Makes the client's machine the router and the name server of a lab. It has no way out, so a test puts there whatever
//! the radiators are to find in the internet.

use std::net::Ipv4Addr;

/// The name server of all machines (RFC 5737).
const NAME_SERVER: &str = "203.0.113.53";

/// Returns a script that sets the name server. The machine needs its own `/run`, where `/etc/resolv.conf` may point.
fn name_server_script() -> String {
    format!(
        "echo 'nameserver {NAME_SERVER}' >/run/lab-resolv.conf\n\
         file=$(readlink -m /etc/resolv.conf)\n\
         [ -e \"$file\" ] || install -D /dev/null \"$file\"\n\
         mount --bind /run/lab-resolv.conf \"$file\""
    )
}

pub(crate) fn client_script() -> String {
    format!("mount -t tmpfs -o mode=755 tmpfs /run\n{}", name_server_script())
}

pub(crate) fn radiator_script(router: Ipv4Addr) -> String {
    format!("{}\nip route add default via {router}", name_server_script())
}
