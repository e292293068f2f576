//! One order at an ACME authority, proved by the DNS challenge (RFC 8555, section 8.4). instant-acme speaks the
//! protocol.

use bytes::Bytes;
use http_body_util::BodyExt;
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, Error, HttpClient, Identifier,
    Key, NewOrder, Order, OrderStatus, RetryPolicy,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use std::pin::Pin;
use std::time::Duration;
use thermidor_model::spec::WebSpec;
use thermidor_services::recipe::certificate::ChainAndKey;
use thermidor_services::recipe::web_config::LETS_ENCRYPT;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// How long an authority may take to check the DNS, and to sign.
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(180));

/// The authority of the web server's settings.
#[derive(PartialEq)]
pub(crate) struct Authority {
    pub directory: String,
    root_pem: Option<String>,
    email: Option<String>,
}

impl Authority {
    pub(crate) fn of(web: Option<&WebSpec>) -> Self {
        let web = web.cloned().unwrap_or_default();
        let directory = web.acme.unwrap_or_else(|| LETS_ENCRYPT.to_owned());
        Self { directory, root_pem: web.acme_root_pem, email: web.email }
    }

    /// The account of this key, which is made if the authority has none.
    pub(crate) async fn account(&self, key: PrivatePkcs8KeyDer<'static>) -> Result<Account, Error> {
        let builder = Account::builder_with_http(Box::new(self.connection().map_err(http_error)?));
        let key = (Key::from_pkcs8_der(key.clone_key())?, key.into());
        let (account, _) = builder.create_from_key(key, self.directory.clone()).await?;
        if let Some(email) = &self.email {
            account.update_contacts(&[&format!("mailto:{email}")]).await?;
        }
        Ok(account)
    }

    fn connection(&self) -> reqwest::Result<Connection> {
        let mut builder = reqwest::Client::builder().timeout(REQUEST_TIMEOUT).no_proxy();
        if let Some(pem) = &self.root_pem {
            builder = builder.tls_certs_only(reqwest::Certificate::from_pem_bundle(pem.as_bytes())?);
        }
        builder.build().map(Connection)
    }
}

fn http_error(error: reqwest::Error) -> Error {
    Error::Other(Box::new(error))
}

struct Connection(reqwest::Client);

impl HttpClient for Connection {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.0.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let request = http::Request::from_parts(head, body.to_bytes());
            let request = reqwest::Request::try_from(request).map_err(http_error)?;
            let response = client.execute(request).await.map_err(http_error)?;
            Ok(http::Response::<reqwest::Body>::from(response).into())
        })
    }
}

/// The order of a certificate for one name. Between `place` and `complete`, its `text` must be put into the DNS.
pub(crate) struct DnsOrder {
    order: Order,
    /// The answer to the challenge, or `None` if the authority remembers an earlier proof.
    pub text: Option<String>,
}

impl DnsOrder {
    pub(crate) async fn place(account: &Account, name: &str) -> Result<Self, Error> {
        let mut order = account.new_order(&NewOrder::new(&[Identifier::Dns(name.to_owned())])).await?;

        let mut text = None;
        let mut authorizations = order.authorizations();
        if let Some(mut authorization) = authorizations.next().await.transpose()?
            && authorization.status != AuthorizationStatus::Valid
        {
            let challenge = authorization.challenge(ChallengeType::Dns01);
            let challenge = challenge.ok_or(Error::Unsupported("the DNS challenge"))?;
            text = Some(challenge.key_authorization().dns_value());
        }
        Ok(Self { order, text })
    }

    /// Has the authority check the DNS, and returns the certificate that it then signs.
    pub(crate) async fn complete(mut self) -> Result<ChainAndKey, Error> {
        let mut authorizations = self.order.authorizations();
        if self.text.is_some()
            && let Some(mut authorization) = authorizations.next().await.transpose()?
            && let Some(mut challenge) = authorization.challenge(ChallengeType::Dns01)
        {
            challenge.set_ready().await?;
        }

        if self.order.poll_ready(&POLLING).await? != OrderStatus::Ready {
            return Err(self.refusal().await?);
        }

        let key_pem = self.order.finalize().await?;
        Ok(ChainAndKey { chain_pem: self.order.poll_certificate(&POLLING).await?, key_pem })
    }

    /// Returns why the order has failed. The reason may be only in the challenge.
    async fn refusal(&mut self) -> Result<Error, Error> {
        let mut authorizations = self.order.authorizations();
        let mut reason = None;
        if let Some(mut authorization) = authorizations.next().await.transpose()? {
            reason = authorization
                .refresh()
                .await?
                .challenges
                .iter()
                .find_map(|challenge| challenge.error.clone());
        }
        Ok(reason.map_or(Error::Str("the reason why the order has failed"), Error::Api))
    }
}
