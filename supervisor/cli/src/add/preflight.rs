//! What would be in a new service's way, shown before it is declared.

use crate::checks;
use crate::checks::{clock, firewall, print_obstacle, print_step};
use thermidor_api::ports::NeededPorts;
use thermidor_api::status::HomeStatus;
use thermidor_host::paths::Paths;
use thermidor_model::spec::ServiceSpec;

/// The radiators' daemons look at engines and disks, because the service may run on any of them.
pub fn print(paths: &Paths, home: &HomeStatus, service: Option<&ServiceSpec>) {
    let troubles =
        home.radiators.iter().flat_map(|r| r.troubles.iter().map(|words| format!("{}: {words}", r.name)));
    let troubles: Vec<String> = troubles.collect();
    troubles.iter().for_each(|words| print_obstacle(words));
    if troubles.is_empty() {
        print_step("no radiator reports a problem with its container engine or its disk");
    }
    let needed = NeededPorts::of_services(service);
    if let Some((report, own)) = checks::ask_peers(paths, &needed.to_try()).zip(firewall::own_address(paths))
    {
        clock::check(&report.peers).print();
        firewall::check(&needed, own, &report.peers).iter().for_each(checks::Finding::print);
    }
}
