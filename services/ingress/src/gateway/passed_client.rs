//! A client that the gateway has passed on. It is parked and served like one of this radiator's own ports.

use crate::connection::{Connected, ParkEnd, WaitingClient, park, reset};
use crate::connection_limits::{ClientLimits, ClientOrigin};
use crate::copy::{SessionEnd, copy_both_ways};
use crate::open_clients::{ClientStage, ConnectionEnds, OpenClient};
use crate::outsiders::{is_outsider, is_outsider_at_dns};
use crate::rare_event::rare_event;
use crate::shared::Shared;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_gateway::{Arrival, GatewayAccess, HomeLine};
use thermidor_model::gateway::is_public;
use tokio::sync::watch;

/// How often the gateway is notified that the service is reached and has not spoken yet. After twice this time it
/// asks another radiator too.
const REACHED_INTERVAL: Duration = Duration::from_millis(400);

/// Stands for a gateway that this home reaches at an address of its own network. It is reserved for documentation.
const SOMEWHERE_OUTSIDE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

/// Returns the addresses that the service sees. Addresses that it would trust are replaced by the gateway's own.
fn ends_of(arrival: Arrival, gateway: IpAddr, published: u16, needs_ipv4: bool) -> ConnectionEnds {
    let is_outside = |ip: &IpAddr| is_public(*ip) && is_outsider(*ip) && (ip.is_ipv4() || !needs_ipv4);
    let gateway = Some(gateway).filter(is_outside).unwrap_or(SOMEWHERE_OUTSIDE);
    let ip = arrival.client.map(|client| client.ip().to_canonical()).filter(is_outside).unwrap_or(gateway);
    let client = SocketAddr::new(ip, arrival.client.map_or(0, |client| client.port()));
    ConnectionEnds { client, server: SocketAddr::new(gateway, published) }
}

/// Serves a client that has arrived on `line` in a task of its own, unless its port or the limits refuse it.
pub(super) fn spawn(
    shared: &Arc<Shared>,
    limits: &ClientLimits,
    access: &GatewayAccess,
    line: HomeLine,
    arrival: Arrival,
) {
    let Some(&published) = access.ports.get(&arrival.port) else {
        return tracing::debug!(
            port = arrival.port,
            "closed a connection from the gateway: its port is not accepted"
        );
    };

    let ends = ends_of(arrival, line.peer, published, access.ipv4_ports.contains(&arrival.port));
    let is_welcome =
        limits.has_room(published) && !is_outsider_at_dns(&shared.routes(), published, ends.client.ip());
    let origin = ClientOrigin::new(published, ends.client.ip());
    let admitted = if is_welcome { limits.admit(origin) } else { None };
    let Some(permit) = admitted else {
        return tracing::debug!(from = %ends.client, published, "closed a connection from the gateway");
    };

    let entry = shared.clients.enter(ends);
    let shared = shared.clone();
    let name = access.name.clone();
    tokio::spawn(async move {
        let mut gateway = shared.gateway.clone();
        let withdrawn = gateway.wait_for(|used| {
            let access = used.as_ref().map(|used| &used.dialer.access);
            access.is_none_or(|now| now.name != name || !now.ports.contains_key(&arrival.port))
        });
        tokio::select! {
            biased;
            () = rare_event(shared.ending.cancelled()) => {}
            () = rare_event(async { drop(withdrawn.await) }) => {}
            served = serve(&shared, line, ends, &entry) => served.unwrap_or_else(|e| {
                tracing::debug!(from = %ends.client, error = %e, "the gateway has withdrawn a client");
            }),
        }
        drop(permit);
    });
}

/// A parked client that is still at the gateway, which only reports whether the client has spoken.
#[derive(Default)]
struct AtGateway(watch::Sender<bool>);

impl WaitingClient for AtGateway {
    async fn until_spoken(&self) {
        // It can't fail while `self` is the sender.
        drop(self.0.subscribe().wait_for(|has_spoken| *has_spoken).await);
    }
}

/// If the line is closed before the client is taken, the gateway offers that client again. So it goes on waiting
/// through a restart of the ingress, or the end of this radiator.
async fn serve(
    shared: &Shared,
    mut line: HomeLine,
    ends: ConnectionEnds,
    entry: &OpenClient,
) -> io::Result<()> {
    let client = AtGateway::default();
    let mut parking = Box::pin(park(shared, &client, ends.client, ends.server, entry));
    let parked = loop {
        tokio::select! {
            biased;
            end = &mut parking => break end,
            begun = line.wait_for_frame() => {
                begun?;
                line.receive_go().await?;
                client.0.send_replace(true);
            }
            () = tokio::time::sleep(REACHED_INTERVAL) => if client.0.receiver_count() > 0 {
                line.report_reached().await?;
            },
        }
    };
    let ParkEnd::Connected(Connected { mut upstream, greeting, session }) = parked else { return Ok(()) };

    entry.set_stage(ClientStage::Served(Instant::now()));
    let mut stream = line.take_client(&greeting).await?;
    upstream.drop_unsent_on_close(true);
    match copy_both_ways(&mut stream, &mut *upstream, &session, shared).await {
        SessionEnd::Cut => reset(stream.get_ref().0),
        SessionEnd::Closed => upstream.drop_unsent_on_close(false),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_can_not_make_a_client_look_local() {
        let seen = |claimed: &str, gateway: &str| {
            let arrival = Arrival { port: 443, client: claimed.parse().ok() };
            ends_of(arrival, gateway.parse().unwrap(), 443, claimed.ends_with(":4")).client.ip().to_string()
        };
        assert_eq!(seen("203.0.113.9:1", "198.51.100.1"), "203.0.113.9");
        for claimed in
            ["192.168.1.9:1", "127.0.0.1:1", "[::ffff:10.0.0.1]:1", "[fd00::1]:1", "0.0.0.0:1", "none"]
        {
            assert_eq!(seen(claimed, "198.51.100.1"), "198.51.100.1", "{claimed}");
        }

        assert_eq!(seen("[2001:db8::1]:1", "198.51.100.1"), "2001:db8::1");
        assert_eq!(seen("[2001:db8::1]:4", "2001:db8::2"), "192.0.2.1", "at an app");
        assert_eq!(seen("10.0.0.1:1", "100.64.0.7"), "192.0.2.1", "a gateway in a VPN");
    }
}
