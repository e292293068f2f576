//! Reads the memory, processors and GPUs of a part, from its own keys and from `deploy.resources:`, which wins.

use super::values::{
    child, children, flag, ignore_keys, integer, parsed, reject_unknown_keys, size, size_or_unlimited,
    string, strings,
};
use crate::diagnostics::Findings;
use crate::fields::{Fields, items};
use crate::yaml_tree::as_text;
use thermidor_model::spec::{DeviceRequestSpec, EngineOptions};

/// The kernel's default for `cpu_period`.
const PERIOD_DEFAULT_US: f64 = 100_000.0;

/// The engine starts no container with less memory than this.
const MEMORY_MIN_BYTES: u64 = 6 << 20;

pub(super) fn read(
    service: &mut Fields<'_>,
    deploy: &mut Fields<'_>,
    options: &mut EngineOptions,
    findings: &mut Findings,
) {
    let mut resources = child(deploy, "resources", findings);
    let mut limits = child(&mut resources, "limits", findings);
    let mut reserved = child(&mut resources, "reservations", findings);

    options.memory_max_bytes =
        memory(&mut limits, "memory", findings).or(memory(service, "mem_limit", findings));
    options.memory_reserved_bytes =
        memory(&mut reserved, "memory", findings).or(memory(service, "mem_reservation", findings));
    options.memory_and_swap_bytes = size_or_unlimited(service, "memswap_limit", findings);
    options.mem_swappiness =
        integer::<i8>(service, "mem_swappiness", findings).and_then(|n| n.try_into().ok());
    options.shm_size_bytes = size(service, "shm_size", findings);
    options.oom_score_adj = integer(service, "oom_score_adj", findings);
    options.oom_kill_disable = flag(service, "oom_kill_disable", findings);

    let period_us = positive(service, "cpu_period", findings).unwrap_or(PERIOD_DEFAULT_US);
    let by_quota = positive(service, "cpu_quota", findings).map(|quota_us| quota_us / period_us);
    options.cpus_max =
        positive(&mut limits, "cpus", findings).or(positive(service, "cpus", findings)).or(by_quota);
    options.cpu_shares = integer::<u32>(service, "cpu_shares", findings).filter(|shares| *shares > 0);
    options.cpuset = string(service, "cpuset", findings);
    let pids = integer::<i64>(&mut limits, "pids", findings).or(integer(service, "pids_limit", findings));
    options.pids_limit = pids.filter(|count| *count != 0);

    options.device_requests.extend(gpus(service, findings));
    for fields in children(&mut reserved, "devices", findings) {
        options.device_requests.push(device_request(fields, findings));
    }

    ignore_keys(&mut reserved, "cpus generic_resources", "only memory and devices are reserved", findings);
    reject_unknown_keys(limits, "cpus memory pids", findings);
    reject_unknown_keys(reserved, "memory devices", findings);
    reject_unknown_keys(resources, "limits reservations", findings);
}

fn memory(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> Option<u64> {
    let place = fields.place_of(key).unwrap_or(fields.place);
    let bytes = size(fields, key, findings)?;
    if bytes < MEMORY_MIN_BYTES {
        findings
            .error(place, format!("`{}` is {bytes} bytes: it must be at least 6m", fields.path_of(key)))
            .help("a bare number is bytes; write `512m` or `2g`");
    }
    Some(bytes)
}

/// Reads a limit. Returns `None` for 0 and less, which mean that there is no limit.
fn positive(fields: &mut Fields<'_>, key: &str, findings: &mut Findings) -> Option<f64> {
    let read = |given: &str| given.parse::<f64>().ok().filter(|number| number.is_finite());
    parsed(fields, key, "a number", read, findings).filter(|number| *number > 0.0)
}

fn gpus(service: &mut Fields<'_>, findings: &mut Findings) -> Vec<DeviceRequestSpec> {
    let path = service.path_of("gpus");
    let Some(node) = service.take("gpus") else { return Vec::new() };

    let mut requests = Vec::new();
    if as_text(node) == Some("all") {
        requests.push(DeviceRequestSpec { count: Some(-1), ..Default::default() });
    } else {
        for item in items(node, &path, findings) {
            let Some(fields) = Fields::of(item, item.place, &path, findings) else { continue };
            requests.push(device_request(fields, findings));
        }
    }

    for request in requests.iter_mut().filter(|request| !request.capabilities.iter().any(|c| c == "gpu")) {
        request.capabilities.push("gpu".into());
    }
    requests
}

fn device_request(mut fields: Fields<'_>, findings: &mut Findings) -> DeviceRequestSpec {
    let read =
        |given: &str| if given.eq_ignore_ascii_case("all") { Some(-1) } else { given.parse::<i64>().ok() };
    let count = parsed(&mut fields, "count", "a number or `all`", read, findings);
    let device_ids = strings(&mut fields, "device_ids", findings);
    let request = DeviceRequestSpec {
        driver: string(&mut fields, "driver", findings),
        count: count.or(device_ids.is_empty().then_some(-1)),
        device_ids,
        capabilities: strings(&mut fields, "capabilities", findings),
    };

    ignore_keys(&mut fields, "options", "a device's options are not passed on", findings);
    reject_unknown_keys(fields, "driver count device_ids capabilities", findings);
    request
}
