//! Sessions over real TLS on loopback.

use super::*;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::sync::mpsc::{Receiver, Sender, channel};
use thermidor_model::{ReplicaId, VolumeName};
use thermidor_replication::{Op, OpKind};
use tokio::net::{TcpListener, TcpStream as Stream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

#[allow(clippy::large_enum_variant)] // a test receives few
enum Received {
    Opened(Session),
    Frame(Frame, Bytes),
    Closed,
}

struct Listener(Sender<Received>);

impl FrameHandler for Listener {
    fn opened(&mut self, session: Session) -> bool {
        self.0.send(Received::Opened(session)).is_ok()
    }

    fn frame(&mut self, frame: Frame, payload: Bytes) -> bool {
        self.0.send(Received::Frame(frame, payload)).is_ok()
    }

    fn closed(&mut self) {
        self.0.send(Received::Closed).ok();
    }
}

async fn pair() -> [TlsStream<Stream>; 2] {
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(vec!["radiator.test".into()]).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(cert.der().clone()).unwrap();

    let server = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![cert.der().clone()],
            PrivateKeyDer::try_from(signing_key.serialize_der()).unwrap(),
        )
        .unwrap();
    let client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = Stream::connect(listener.local_addr().unwrap()).await.unwrap();
    let far = listener.accept().await.unwrap().0;
    set_socket_options(&near).unwrap();
    let name = ServerName::try_from("radiator.test").unwrap();
    let connector = TlsConnector::from(Arc::new(client));
    let acceptor = TlsAcceptor::from(Arc::new(server));
    let (near, far) = tokio::join!(connector.connect(name, near), acceptor.accept(far));
    [near.unwrap().into(), far.unwrap().into()]
}

fn image(dir: &std::path::Path) -> Arc<Image> {
    let name = VolumeName::new("mail").unwrap();
    Arc::new(Image::create(&dir.join("image"), &name, ReplicaId(1), 1 << 20).unwrap())
}

fn op(seq: u64, payload: &Bytes) -> Outgoing {
    let op = Op { kind: OpKind::Write, offset: 0, len: payload.len() as u64 };
    Outgoing { frame: Frame::Op { seq, op }, payload: payload.clone() }
}

fn opened(receiver: &Receiver<Received>) -> Session {
    match receiver.recv().unwrap() {
        Received::Opened(session) => session,
        Received::Frame(..) | Received::Closed => panic!("it was not opened first"),
    }
}

#[tokio::test]
async fn frames_of_all_sizes_arrive_in_order_before_the_session_ends() {
    let dir = tempfile::tempdir().unwrap();
    let image = image(dir.path());
    let [near, far] = pair().await;
    let (near_sender, near_receiver) = channel();
    let (far_sender, far_receiver) = channel();
    let near_handle = start(near, image.clone(), Listener(near_sender)).unwrap();
    let far_handle = start(far, image, Listener(far_sender)).unwrap();
    let near = opened(&near_receiver);
    let far = opened(&far_receiver);

    let sizes = [1, 4096, 1 << 20, 3, SMALL_PAYLOAD_BYTES, SMALL_PAYLOAD_BYTES + 1, 7, 700_000, 0, 5];
    let payloads: Vec<Bytes> =
        (0..400u64).map(|n| vec![n as u8; sizes[n as usize % sizes.len()]].into()).collect();
    let sent = payloads.clone();
    let sender = std::thread::spawn(move || {
        for (n, payload) in sent.iter().enumerate() {
            assert!(near.send(op(n as u64, payload)), "frame {n}");
        }
        assert!(near.send(Outgoing { frame: Frame::Ping, payload: Bytes::new() }));
        // The session is dropped while many of its frames are still unsent.
    });

    for (n, payload) in payloads.iter().enumerate() {
        let Received::Frame(frame, bytes) = far_receiver.recv().unwrap() else {
            panic!("ended before frame {n}")
        };
        assert_eq!((frame, bytes.len()), (op(n as u64, payload).frame, payload.len()));
        assert!(bytes == payload, "frame {n} has other bytes");
    }

    assert!(matches!(far_receiver.recv().unwrap(), Received::Frame(Frame::Ping, _)));
    assert!(matches!(far_receiver.recv().unwrap(), Received::Closed));
    sender.join().unwrap();
    assert!(matches!(near_receiver.recv().unwrap(), Received::Closed));
    near_handle.ended().await.unwrap();
    far_handle.ended().await.unwrap();
    assert!(!far.send(op(0, &Bytes::new())), "it has ended");
}

#[tokio::test]
async fn a_write_waits_for_the_next_frame_unless_it_is_hurried_or_the_last() {
    let dir = tempfile::tempdir().unwrap();
    let image = image(dir.path());
    let [near, far] = pair().await;
    let (near_sender, near_receiver) = channel();
    let (far_sender, far_receiver) = channel();
    let _near_handle = start(near, image.clone(), Listener(near_sender)).unwrap();
    let _far_handle = start(far, image, Listener(far_sender)).unwrap();
    let near = opened(&near_receiver);
    let _far = opened(&far_receiver);

    let payload = Bytes::from_static(b"abc");
    let next = || far_receiver.recv().unwrap();
    // The writer is busy while the end of the handshake is sent.
    let mut seq = 0;
    let mut hold_one = || loop {
        seq += 1;
        assert!(near.send(op(seq, &payload)));
        if !near.wire.queue.lock().held.is_empty() {
            return seq;
        }
        assert!(seq < 1000 && matches!(next(), Received::Frame(Frame::Op { .. }, _)));
    };

    let first = hold_one();
    near.send_held();
    assert!(matches!(next(), Received::Frame(Frame::Op { seq, .. }, _) if seq == first));

    let last = hold_one();
    drop(near);
    assert!(matches!(next(), Received::Frame(Frame::Op { seq, .. }, _) if seq == last));
    assert!(matches!(next(), Received::Closed));
}

#[tokio::test]
async fn a_dropped_session_ends_on_both_sides_even_if_one_does_not_read() {
    let dir = tempfile::tempdir().unwrap();
    let image = image(dir.path());
    let [near, far] = pair().await;
    let (sender, receiver) = channel();
    let handle = start(near, image, Listener(sender)).unwrap();
    let session = opened(&receiver);

    let large = Bytes::from(vec![1; 1 << 20]);
    for n in 0..64 {
        assert!(session.send(op(n, &large)), "more than the connection takes is queued");
    }

    drop(handle);
    assert!(matches!(receiver.recv().unwrap(), Received::Closed));
    assert!(!session.send(op(64, &large)));
    drop(far);
}

#[tokio::test]
async fn a_copy_that_waits_for_the_connection_has_no_later_write() {
    let dir = tempfile::tempdir().unwrap();
    let image = image(dir.path());
    let store = |byte: u8| image.store(&Op { kind: OpKind::Write, offset: 0, len: 3 }, &[byte; 3]).unwrap();
    let copy = |seq: u64| Outgoing {
        frame: Frame::Copy { seq, offset: 0, len: 1 << 20, hole: false },
        payload: Bytes::new(),
    };

    let [near, far] = pair().await;
    let (near_sender, near_receiver) = channel();
    let (far_sender, far_receiver) = channel();
    let _near_handle = start(near, image.clone(), Listener(near_sender)).unwrap();
    let near = opened(&near_receiver);

    let large = Bytes::from(vec![0; 1 << 20]);
    // More than the connection takes while nobody reads.
    assert!((0..32).all(|seq| near.send(op(seq, &large))));
    store(1);
    assert!(near.send(copy(32)));
    store(2);
    store(3);
    assert!(near.send(copy(33)));

    let _far_handle = start(far, image.clone(), Listener(far_sender)).unwrap();
    let _far = opened(&far_receiver);
    let first_byte = |received| match received {
        Received::Frame(Frame::Copy { .. }, bytes) => Some(bytes[0]),
        _ => None,
    };
    assert_eq!(far_receiver.iter().filter_map(first_byte).take(2).collect::<Vec<u8>>(), [1, 3]);
}
