//! Mail's connections to other servers, which the firewall redirects to the ingress. They leave from the gateway.

use super::UsedGateway;
use crate::connection_limits::{ClientLimits, ClientOrigin};
use crate::shared::Shared;
use socket2::SockRef;
use std::io;
use std::net::{IpAddr, SocketAddr};
use thermidor_gateway::LineError;
use thermidor_model::gateway::OUTGOING_PORT;
use tokio::io::{AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpStream;

/// The containers on this radiator that may send through the gateway.
pub(crate) fn senders(shared: &Shared) -> Vec<IpAddr> {
    let used = shared.gateway.borrow().clone();
    let routes = shared.routes();
    let names = used.iter().flat_map(|used| &used.dialer.access.senders);
    names.filter_map(|name| routes.service(name)?.backend).collect()
}

/// Serves a redirected connection in a task of its own.
pub(crate) fn connect_outgoing(
    shared: &Shared,
    limits: &ClientLimits,
    mail: std::net::TcpStream,
    from: SocketAddr,
) {
    // `senders` reads the gateway too, so this borrow must have ended: a writer between the two would block both.
    let gateway = shared.gateway.borrow().clone();
    let used = match gateway {
        Some(used) if senders(shared).contains(&from.ip()) => Some(used),
        _ => None,
    };
    let permit = limits.admit(ClientOrigin::new(OUTGOING_PORT, from.ip()));
    let Some((used, permit)) = used.zip(permit) else {
        return tracing::debug!(%from, "closed a connection to the port for outgoing mail");
    };

    tokio::spawn(shared.ending.clone().run_until_cancelled_owned(async move {
        if let Err(e) = send(&used, mail).await {
            tracing::debug!(error = %e, "a connection to a mail server has broken");
        }
        drop(permit);
    }));
}

async fn send(used: &UsedGateway, mail: std::net::TcpStream) -> io::Result<()> {
    let to = SockRef::from(&mail).original_dst_v4()?.as_socket().ok_or(io::ErrorKind::InvalidData)?;
    let mut mail = TcpStream::from_std(mail)?;

    let connected = used.dialer.connect_mail(to.ip()).await;
    used.status.lock().send_refusal = match &connected {
        Err(error @ LineError::Refused(_)) => Some(error.to_string()),
        _ => None,
    };

    match connected {
        Ok(mut server) => copy_bidirectional(&mut mail, &mut server).await.map(drop),
        // Postfix keeps the message, and shows this reason in its queue.
        Err(error) => {
            let name = &used.dialer.access.name;
            mail.write_all(format!("421 4.4.1 the gateway {name} {error}\r\n").as_bytes()).await
        }
    }
}
