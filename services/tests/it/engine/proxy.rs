//! A proxy in front of the real engine, for events that a test can't time otherwise.

use super::TestEngine;
use std::sync::Arc;
use thermidor_services::docker::{Engine, EngineConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

type Intercept = dyn Fn(&str) -> Option<String> + Send + Sync;

impl TestEngine {
    /// Returns another client, whose requests `intercept` sees first. If `intercept` returns a text, the client gets
    /// it in place of the engine's response, and the connection closes.
    pub async fn behind_proxy(
        &self,
        intercept: impl Fn(&str) -> Option<String> + Send + Sync + 'static,
    ) -> Engine {
        let socket = self.dir.path().join("proxy");
        let real = self.config.socket.clone();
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
    let (mut responses, mut engine) = engine.split();

    let until_intercepted = async {
        let mut bytes = vec![0; 1 << 16];
        while let Ok(length @ 1..) = requests.read(&mut bytes).await {
            match intercept(&String::from_utf8_lossy(&bytes[..length])) {
                None => engine.write_all(&bytes[..length]).await.unwrap(),
                response => return response,
            }
        }
        None
    };

    let response = tokio::select! {
        _ = tokio::io::copy(&mut responses, &mut client) => None,
        response = until_intercepted => response,
    };
    if let Some(response) = response {
        client.write_all(response.as_bytes()).await.unwrap();
    }
}
