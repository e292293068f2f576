//! Where the broker is, and the name and password for it.

use serde::{Deserialize, Serialize};
use std::fmt;
use thermidor_model::spec::{MqttSpec, SecretName};

/// It has the password in plain text: serialize it only into a pipe.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    pub host: String,
    pub port: u16,
    pub tls: bool,
    pub user: Option<String>,
    pub password: Option<String>,
}

impl Login {
    /// `open` returns the value of a secret.
    pub fn of(spec: &MqttSpec, open: impl Fn(&SecretName) -> anyhow::Result<String>) -> anyhow::Result<Self> {
        let password = spec.password.as_ref().map(open).transpose()?;
        Ok(Self {
            host: spec.host.clone(),
            port: spec.port,
            tls: spec.tls,
            user: spec.user.clone(),
            password: password.map(|text| text.trim_end_matches(['\r', '\n']).to_owned()),
        })
    }
}

impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the MQTT broker at {}:{}", self.host, self.port)
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
impl Login {
    pub fn at(server: &thermidor_testing::mosquitto::Mosquitto) -> Self {
        Self::of(&server.spec(), |_| Ok(server.password().unwrap())).unwrap()
    }
}
