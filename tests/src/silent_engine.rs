//! A proxy between a radiator's daemon and its container engine. It withholds the engine's answers to start requests,
//! so the container starts and the daemon does not learn of it.

use anyhow::{Context, Result};
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use thermidor_lab::Radiator;

/// How often a thread checks whether it must stop.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
struct ProxyState {
    closing: AtomicBool,
    starts: AtomicUsize,
}

/// The proxy. When it is dropped, the daemon reaches its engine directly again.
#[derive(Debug)]
pub struct EngineProxy {
    socket: PathBuf,
    engine: PathBuf,
    shared: Arc<ProxyState>,
    accepting: Option<JoinHandle<()>>,
}

impl EngineProxy {
    /// Starts a proxy for all new connections to a radiator's engine.
    pub fn start(radiator: &Radiator) -> Result<Self> {
        let socket = radiator.engine_socket()?;
        let engine = socket.with_extension("real");
        fs::rename(&socket, &engine).with_context(|| format!("move {}", socket.display()))?;
        let listener =
            UnixListener::bind(&socket).with_context(|| format!("listen on {}", socket.display()))?;
        listener.set_nonblocking(true)?;

        let shared = Arc::<ProxyState>::default();
        let accepting = {
            let shared = shared.clone();
            let engine = engine.clone();
            thread::spawn(move || {
                while !shared.closing.load(Ordering::SeqCst) {
                    if let Ok((daemon_side, _)) = listener.accept() {
                        // The daemon must cope with broken connections, so errors are ignored.
                        let _ = forward_connection(daemon_side, &engine, &shared);
                    } else {
                        thread::sleep(POLL_INTERVAL);
                    }
                }
            })
        };
        Ok(Self { socket, engine, shared, accepting: Some(accepting) })
    }

    /// The number of start requests, all unanswered.
    pub fn start_requests(&self) -> usize {
        self.shared.starts.load(Ordering::SeqCst)
    }
}

impl Drop for EngineProxy {
    fn drop(&mut self) {
        self.shared.closing.store(true, Ordering::SeqCst);
        if let Some(accepting) = self.accepting.take() {
            let joined = accepting.join();
            // Replaces the proxy's socket. An error means that the radiator has lost its power, and both sockets with
            // it.
            let back = fs::rename(&self.engine, &self.socket);
            if !thread::panicking() {
                joined.expect("the proxy's thread");
                back.expect("the engine's socket back in its place");
            }
        }
    }
}

/// Forwards one connection to the engine.
fn forward_connection(daemon_side: UnixStream, engine: &PathBuf, shared: &Arc<ProxyState>) -> io::Result<()> {
    daemon_side.set_nonblocking(false)?;
    let engine_side = UnixStream::connect(engine)?;
    let held = Arc::new(AtomicBool::new(false));

    // Requests pass at once, and a start request holds back all later responses.
    let mut from = daemon_side.try_clone()?;
    let mut to = engine_side.try_clone()?;
    {
        let shared = shared.clone();
        let held = held.clone();
        thread::spawn(move || {
            copy_stream(&mut from, &mut to, |bytes| {
                let line = bytes.split(|b| *b == b'\r').next().unwrap_or_default();
                let line = String::from_utf8_lossy(line);
                if line.starts_with("POST ") && line.contains("/start") {
                    held.store(true, Ordering::SeqCst);
                    shared.starts.fetch_add(1, Ordering::SeqCst);
                }
            })
        });
    }

    let mut from = engine_side;
    let mut to = daemon_side;
    let shared = shared.clone();
    thread::spawn(move || {
        copy_stream(&mut from, &mut to, |_| {
            while held.load(Ordering::SeqCst) && !shared.closing.load(Ordering::SeqCst) {
                thread::sleep(POLL_INTERVAL);
            }
        })
    });
    Ok(())
}

/// Copies data until one side closes; `inspect` is called with each block before it is forwarded.
fn copy_stream(from: &mut UnixStream, to: &mut UnixStream, inspect: impl Fn(&[u8])) {
    let mut chunk = vec![0; 64 << 10];
    while let Ok(count) = from.read(&mut chunk) {
        inspect(&chunk[..count]);
        if count == 0 || to.write_all(&chunk[..count]).is_err() {
            break;
        }
    }
    // An error means that the other side has closed already.
    let _ = to.shutdown(std::net::Shutdown::Write);
}
