//! What the web page's process asks the daemon, on a socket of its own. That process faces the network and is not
//! trusted: each call brings its visitor's token, and the daemon judges it by [`PageRequest::needs`].

pub mod action;
pub mod logins;
pub mod view;

use crate::history::HistoryPoint;
use crate::mail::MailRequest;
use crate::mail::people::{MailboxForm, MailboxOutcome, PeopleRequest};
use crate::mail::queue::QueueRequest;
use crate::response::requests;
use crate::{CommandError, Request};
use action::{ActionReport, PageAction};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use thermidor_model::base64_bytes::SharedBytes;
use thermidor_model::name::UnixMs;
use thermidor_model::page::{PageLink, PageRole};
use thermidor_model::{Problem, ProblemCode, RadiatorName};
use view::{HomeSummary, HomeView, MailboxView};

/// The longest call, in bytes. A whole home.yaml fits.
pub const CALL_MAX: usize = 4 << 20;

/// The socket's name in the folder to which the page's process is confined.
pub const SOCKET: &str = "daemon.sock";

/// The most points of one curve.
pub const POINTS_MAX: u64 = 10_000;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PageCall {
    pub token: Option<String>,
    /// Whether the visitor's connection has TLS.
    pub is_secure: bool,
    #[serde(rename = "ask")]
    pub request: PageRequest,
}

requests! {
    #[serde(rename_all = "kebab-case")]
    pub enum PageRequest {
        /// Answered with a line of [`SiteFacts`] now, and whenever the home's state has changed.
        Changes -> (),
        /// Signs a TLS handshake with the key of the page's certificate, which stays in the daemon.
        Sign { message: SharedBytes } -> SharedBytes,
        Glance -> HomeSummary,
        /// Returns a link without using it up.
        PeekLink { secret: String } -> PageLink,
        /// Answered with the device's token.
        UseLink { secret: String, device: String } -> String,
        /// The secret in the path of the cookie with a login's spare copy; `None`: this client may be an app.
        SparePath { client: IpAddr } -> Option<String>,
        /// Answered with the device's new token; `None`: the cookie has no login.
        ExchangeCookie { cookie: String, client: IpAddr } -> Option<String>,
        LogOut -> (),
        WhoAmI -> Viewer,
        View -> Box<HomeView>,
        /// Means over steps, which count from `from_ms`.
        Curve { radiator: RadiatorName, from_ms: UnixMs, until_ms: UnixMs, step_ms: u64 } -> Vec<HistoryPoint>,
        /// The last 25 hours of every radiator.
        LastDay -> BTreeMap<String, Vec<HistoryPoint>>,
        Mailboxes -> Vec<MailboxView>,
        OwnMailbox { form: MailboxForm } -> MailboxOutcome,
        /// Makes a link for a family member.
        Invite { person: String } -> logins::PageInvitation,
        HomeYaml -> YamlDraft,
        Act {
            #[serde(rename = "deed")]
            action: PageAction,
        } -> ActionReport,
        /// One of the command line's requests.
        Relay { request: Box<Request> },
    }
}

/// The text of home.yaml without its passwords.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct YamlDraft {
    pub revision: u64,
    pub text: String,
}

/// What the page's process needs before it knows who asks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct SiteFacts {
    pub home: String,
    pub port: u16,
    /// The host names at which it answers; `HOME.local` is the first.
    pub names: Vec<String>,
    /// The floating address, then the radiators'.
    pub addresses: Vec<IpAddr>,
    /// The first four groups of the LAN's public IPv6 addresses.
    pub lan_prefixes: Vec<[u16; 4]>,
    /// The certificates; `None` if the home has no root certificate yet.
    pub tls: Option<SiteCertificates>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SiteCertificates {
    /// The page's certificate in DER. Its key is for ECDSA with P-256.
    pub leaf: SharedBytes,
    pub root_pem: String,
    pub root_name: String,
    pub root_fingerprint: String,
}

/// Sends one of the command line's requests on the page's socket.
#[derive(Debug, Clone)]
pub struct Relayed<A>(pub A);

impl<A: crate::TypedRequest<Table = Request>> crate::TypedRequest for Relayed<A> {
    type Table = PageRequest;
    type Response = A::Response;

    fn into_table(self) -> PageRequest {
        PageRequest::Relay { request: Box::new(self.0.into_table()) }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// Anybody has this right, even without a login.
    Visit,
    /// Rooms, their history and the status.
    Look,
    /// Events, backups and metrics.
    Inspect,
    /// A room's target and schedule, and the mode.
    Heat,
    /// What a mail program must be told.
    MailSettings,
    /// One's own mailbox.
    Mail,
    Manage,
    /// Only the command line has this right.
    Root,
}

/// Who has sent a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Viewer {
    pub person: String,
    pub role: PageRole,
    /// Whether both the login and this call were made over TLS.
    pub is_secure: bool,
}

impl Viewer {
    pub fn has(&self, right: Right) -> bool {
        match (right, self.role) {
            (Right::Visit | Right::Look, _) | (Right::Inspect, PageRole::Read) => true,
            (Right::Root, _) | (_, PageRole::Read) => false,
            (Right::Heat | Right::MailSettings, _) => true,
            (Right::Mail, _) | (Right::Inspect | Right::Manage, PageRole::Admin) => self.is_secure,
            (Right::Inspect | Right::Manage, PageRole::Family) => false,
        }
    }

    pub fn ensure(&self, right: Right) -> Result<(), CommandError> {
        let refused = |code, text: &str, hint| Err(Problem::new(code, text).with_hint(hint).into());
        match right {
            _ if self.has(right) => Ok(()),
            Right::Root => refused(
                ProblemCode::NotAllowed,
                "the page can't do this",
                "use the command line on a radiator",
            ),
            _ if (Self { is_secure: true, ..self.clone() }).has(right) => refused(
                ProblemCode::NeedsTls,
                "this needs a login that was made over HTTPS, and is used over HTTPS",
                "`thermidor page` prints a link for that",
            ),
            _ => refused(
                ProblemCode::NotAllowed,
                &format!("the role {} does not allow this", self.role),
                "ask the home's admin",
            ),
        }
    }
}

pub fn no_login() -> CommandError {
    Problem::new(ProblemCode::NoLogin, "the request has no valid login or token")
        .with_hint("`thermidor page` makes a login, and `thermidor page token NAME` a token")
        .into()
}

impl PageRequest {
    pub fn needs(&self) -> Right {
        match self {
            Self::Changes(_)
            | Self::Sign { .. }
            | Self::Glance(_)
            | Self::PeekLink { .. }
            | Self::SparePath { .. }
            | Self::ExchangeCookie { .. }
            | Self::UseLink { .. } => Right::Visit,
            Self::LogOut(_) | Self::WhoAmI(_) | Self::View(_) | Self::Curve { .. } | Self::LastDay(_) => {
                Right::Look
            }
            Self::Mailboxes(_) => Right::MailSettings,
            Self::OwnMailbox { .. } => Right::Mail,
            Self::HomeYaml(_) | Self::Invite { .. } => Right::Manage,
            Self::Act { action, .. } => action.needs(),
            Self::Relay { request } => match &**request {
                Request::Status(_) | Request::Energy { .. } => Right::Look,
                Request::Events { .. }
                | Request::Backups(_)
                | Request::Explain { .. }
                | Request::Usage(_) => Right::Inspect,
                Request::Logs { .. }
                | Request::PageLogins(_)
                | Request::Mail {
                    request:
                        MailRequest::People(PeopleRequest::Aliases(_)) | MailRequest::Queue(QueueRequest::List(_)),
                    ..
                } => Right::Manage,
                _ => Right::Root,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{TypedRequest, request};

    #[test]
    fn an_admin_without_tls_has_the_rooms_and_nobody_has_root() {
        use Right::*;
        let rights = |role, is_secure| {
            let viewer = Viewer { person: "paul".into(), role, is_secure };
            Vec::from_iter([Look, Inspect, Heat, Mail, Manage, Root].into_iter().filter(|it| viewer.has(*it)))
        };

        assert_eq!(rights(PageRole::Admin, true), [Look, Inspect, Heat, Mail, Manage]);
        assert_eq!(rights(PageRole::Family, true), [Look, Heat, Mail]);
        for role in [PageRole::Admin, PageRole::Family] {
            assert_eq!(rights(role, false), [Look, Heat]);
        }
        for is_secure in [false, true] {
            assert_eq!(rights(PageRole::Read, is_secure), [Look, Inspect]);
        }
    }

    #[test]
    fn secrets_keys_and_new_admins_are_not_relayed() {
        let admin = || ("thief".to_owned(), PageRole::Admin);
        for relayed in [
            Relayed(request::State).into_table(),
            Relayed(request::Sources).into_table(),
            Relayed(request::PrintKit).into_table(),
            Relayed(request::Invite { ttl_s: 1 }).into_table(),
            Relayed(request::SetSecret { name: "a".into(), value: None }).into_table(),
            Relayed(request::PageInvite { person: admin().0, role: admin().1, ttl_s: 1 }).into_table(),
            Relayed(request::PageToken { name: admin().0, role: admin().1 }).into_table(),
        ] {
            assert_eq!(relayed.needs(), Right::Root, "{relayed:?}");
        }
    }
}
