//! `router:`, who keeps the router's port forwards.

use super::diagnostics::Findings;
use super::fields::{report_invalid_choice, text};
use super::yaml_tree::Node;
use thermidor_model::spec::AddressSpec;

/// Reads `router:`, and returns whether the home keeps the port forwards.
pub(super) fn read(node: &Node, address: Option<AddressSpec>, findings: &mut Findings) -> bool {
    match text(node, "router", findings) {
        Some("forward") if address.is_some_and(|address| address.ip.is_ipv4()) => return true,
        Some("forward") => {
            findings
                .error(node.place, "`router: forward` needs a floating IPv4 address to forward to")
                .help("write a free one of the radiators' network, as in `address: 192.168.1.50/24`");
        }
        Some("manual") | None => {}
        Some(other) => report_invalid_choice(node, "router", other, &["forward", "manual"], findings),
    }
    false
}

#[cfg(test)]
mod tests {
    use thermidor_model::spec::HomeSpec;

    fn read(keys: &str) -> Result<HomeSpec, String> {
        let text = format!("home: maison\nradiators: {{ salon: {{ heats: room, power: 35 }} }}\n{keys}\n");
        let parsed = crate::parse(&text, "home.yaml", &Default::default(), &crate::no_files);
        parsed.map(|(home, _)| home).map_err(|errors| errors.problems[0].message.clone())
    }

    #[test]
    fn forwards_are_off_by_default_and_need_an_ipv4_address() {
        assert!(["", "router: manual"].iter().all(|keys| !read(keys).unwrap().router_forwards));
        let home = read("address: 10.0.0.50/24\nrouter: forward").unwrap();
        assert!(home.router_forwards);

        for keys in ["router: forward", "address: fd00::50/64\nrouter: forward"] {
            assert!(read(keys).unwrap_err().contains("needs a floating IPv4 address"), "{keys}");
        }
        assert_eq!(read("router: upnp").unwrap_err(), "`router` must be forward or manual, not `upnp`");
    }
}
