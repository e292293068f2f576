//! A proxy in front of the real engine, for events that a test can't time otherwise.

use super::TestEngine;
use std::sync::Arc;
use thermidor_services::docker::{Engine, EngineConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

type Intercept = dyn Fn(&str) -> Option<String> + Send + Sync;

impl TestEngine {
    /// Another client, whose requests `intercept` sees first. If that returns a text, the client gets it in place of the
    /// engine's answer, and the connection closes.
    pub async fn behind_proxy(
        &self,
        intercept: impl Fn(&str) -> Option<String> + Send + Sync + 'static,
    ) -> Engine {
        let (socket, real) = (self.dir.path().join("proxy"), self.config.socket.clone());
        let listener = UnixListener::bind(&socket).unwrap();
        let intercept = Arc::new(intercept);
        tokio::spawn(async move {
            loop {
                let client = listener.accept().await.unwrap().0;
                tokio::spawn(relay(client, UnixStream::connect(&real).await.unwrap(), intercept.clone()));
            }
        });
        Engine::connect(EngineConfig { socket, ..self.config.clone() }).await.unwrap()
    }
}

async fn relay(mut client: UnixStream, mut engine: UnixStream, intercept: Arc<Intercept>) {
    let (mut requests, mut client) = client.split();
    let (mut answers, mut engine) = engine.split();
    let until_intercepted = async {
        let mut bytes = vec![0; 1 << 16];
        while let Ok(length @ 1..) = requests.read(&mut bytes).await {
            match intercept(&String::from_utf8_lossy(&bytes[..length])) {
                None => engine.write_all(&bytes[..length]).await.unwrap(),
                answer => return answer,
            }
        }
        None
    };
    let answer = tokio::select! {
        _ = tokio::io::copy(&mut answers, &mut client) => None,
        answer = until_intercepted => answer,
    };
    if let Some(answer) = answer {
        client.write_all(answer.as_bytes()).await.unwrap();
    }
}
