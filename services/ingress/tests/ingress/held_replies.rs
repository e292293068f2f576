//! Replies that wait until their app's volumes are written back.

use super::*;
use std::path::Path;
use thermidor_ingress::{HeldVolume, ReplyLock, WriteBack, WriteBackError};
use tokio::sync::{mpsc, oneshot};

pub const PUT: &str = "PUT /a HTTP/1.1\r\nContent-Length: 1\r\n\r\na";
const GET: &str = "GET /a HTTP/1.1\r\n\r\n";

/// A write-back that has begun, and ends when the test sends its result.
pub struct Round {
    volume: String,
    end: oneshot::Sender<Result<(), WriteBackError>>,
}

impl Round {
    pub fn succeed(self) {
        self.end.send(Ok(())).unwrap();
    }
}

/// The write-backs of member 1.
pub struct Rounds(mpsc::UnboundedReceiver<Round>);

impl Rounds {
    /// From now on the service's replies wait for these volumes, each with whether it must be mounted.
    pub async fn hold(home: &mut Home, volumes: &[(&str, bool)]) -> Self {
        let (begin, begun) = mpsc::unbounded_channel();
        let write_back: WriteBack = Arc::new(move |mountpoint: &Path| {
            let (end, ended) = oneshot::channel();
            let _the_test_may_be_over = begin.send(Round { volume: mountpoint.display().to_string(), end });
            ended.blocking_recv().unwrap_or(Err(WriteBackError::NotMounted))
        });

        let held = volumes.iter().map(|&(name, is_required)| HeldVolume {
            name: name.parse().unwrap(),
            mountpoint: name.into(),
            is_required,
        });
        home.table.held_volumes.insert(home.table.services[0].name.clone(), held.collect());
        home.publish_routes();

        let active = &mut home.radiators[0];
        active.task.take().unwrap().abort();
        active.write_back = Some(write_back);
        active.begin();
        active.listens(home.published).await;
        Self(begun)
    }

    pub async fn next(&mut self) -> Round {
        with_timeout("a round", self.0.recv()).await.unwrap()
    }
}

/// A home whose service is played by the test.
struct App {
    home: Home,
    listener: TcpListener,
    rounds: Rounds,
}

impl App {
    async fn new(volumes: &[(&str, bool)]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut home = Home::new(listener.local_addr().unwrap(), false);
        let rounds = Rounds::hold(&mut home, volumes).await;
        Self { home, listener, rounds }
    }

    /// Sends a request through a member. Returns the client's and the app's end once the request has arrived.
    async fn request(&self, node: usize, request: &str) -> (TcpStream, TcpStream) {
        let mut client = self.home.connect(node).await;
        client.write_all(request.as_bytes()).await.unwrap();
        let (mut app, _) = with_timeout("the client", self.listener.accept()).await.unwrap();
        app.set_nodelay(true).unwrap();
        assert_reads(&mut app, request).await;
        (client, app)
    }
}

#[tokio::test]
async fn a_reply_and_the_end_wait_for_a_round_that_began_after_them_also_in_a_tunnel() {
    let mut fixture = App::new(&[("box", true)]).await;
    for node in [1, 2] {
        let (mut client, mut app) = fixture.request(node, PUT).await;
        app.write_all(b"first").await.unwrap();
        let round = fixture.rounds.next().await;
        app.write_all(b"second").await.unwrap();
        assert_silent(&mut client).await;

        round.succeed();
        assert_reads(&mut client, "first").await;
        let round = fixture.rounds.next().await;
        assert_silent(&mut client).await;
        round.succeed();
        assert_reads(&mut client, "second").await;

        drop(app);
        let round = fixture.rounds.next().await;
        assert_silent(&mut client).await;
        round.succeed();
        assert_eq!(read_remaining(&mut client).await, (vec![], true));
    }
}

#[tokio::test]
async fn downloads_need_no_round_until_their_client_sends_anything_else() {
    let mut fixture = App::new(&[("box", true)]).await;
    let photo = "x".repeat(300_000);
    for node in [1, 2] {
        let (mut client, mut app) = fixture.request(node, GET).await;
        let (written, ()) = tokio::join!(app.write_all(photo.as_bytes()), assert_reads(&mut client, &photo));
        written.unwrap();

        // The PUT may still be unanswered when the next GET comes.
        for request in [PUT, GET] {
            client.write_all(request.as_bytes()).await.unwrap();
            assert_reads(&mut app, request).await;
        }

        let pipelined = fixture.request(node, &format!("{GET}{PUT}{GET}")).await;
        for (mut client, mut app) in [(client, app), pipelined] {
            app.write_all(b"stored").await.unwrap();
            app.shutdown().await.unwrap();
            let round = fixture.rounds.next().await;
            assert_silent(&mut client).await;
            round.end.send(Err(WriteBackError::NotMounted)).unwrap();
            assert_eq!(read_remaining(&mut client).await.0, b"");
        }
    }
}

#[tokio::test]
async fn downloads_and_datagrams_pass_while_a_round_hangs() {
    let mut fixture = App::new(&[("box", true)]).await;
    let dns = SocketAddr::new(fixture.home.radiators[0].ip(), port());
    fixture.home.table.services[0].parts = vec![udp::part("dns", [dns.port()]).await];
    fixture.home.publish_routes();

    let (mut uploader, mut upload) = fixture.request(1, PUT).await;
    upload.write_all(b"stored").await.unwrap();
    let _hangs = fixture.rounds.next().await;

    let (mut client, mut app) = fixture.request(1, GET).await;
    app.write_all(b"page").await.unwrap();
    assert_reads(&mut client, "page").await;
    assert_eq!(udp::query(&udp::client().await, dns, "name").await.0, "dns");
    assert_silent(&mut uploader).await;
}

#[tokio::test]
async fn a_round_clears_the_bulk_data_that_had_arrived_before_it_and_no_more() {
    let mut fixture = App::new(&[("box", true)]).await;
    let (mut client, mut app) = fixture.request(1, PUT).await;
    app.write_all(b"head").await.unwrap();
    let first = fixture.rounds.next().await;

    // This is more than a copied chunk, so the rest is spliced.
    let bulk = "x".repeat(40_000);
    app.write_all(bulk.as_bytes()).await.unwrap();
    assert_silent(&mut client).await;

    first.succeed();
    fixture.rounds.next().await.succeed();
    assert_reads(&mut client, &format!("head{bulk}")).await;

    app.write_all(bulk.as_bytes()).await.unwrap();
    let _third = fixture.rounds.next().await;
    assert_silent(&mut client).await;
}

#[tokio::test]
async fn a_greeting_waits_too() {
    let mut home = Home::new(echo("hello").await.0, false);
    let mut rounds = Rounds::hold(&mut home, &[("box", true)]).await;
    let mut client = home.connect(1).await;

    let round = rounds.next().await;
    assert_silent(&mut client).await;
    round.succeed();
    assert_reads(&mut client, "hello").await;
}

#[tokio::test]
async fn a_reply_needs_all_its_volumes_except_that_of_a_neighbour_which_is_stopped_or_had_failed_before() {
    let mut fixture = App::new(&[("own", true), ("neighbour", false)]).await;
    let failed = || WriteBackError::Failed(std::io::Error::other("ext4 has stopped"));
    for (volume, error, wanted) in [
        ("own", failed(), None),
        ("own", failed(), None),
        ("own", WriteBackError::NotMounted, None),
        ("neighbour", failed(), None),
        ("neighbour", failed(), Some("stored")),
        ("neighbour", WriteBackError::NotMounted, Some("stored")),
        ("neighbour", failed(), None),
    ] {
        let (mut client, mut app) = fixture.request(1, PUT).await;
        app.write_all(b"stored").await.unwrap();
        let mut rounds = [fixture.rounds.next().await, fixture.rounds.next().await];
        rounds.sort_by_key(|round| round.volume == volume);
        let [healthy, faulty] = rounds;

        healthy.succeed();
        assert_silent(&mut client).await;
        faulty.end.send(Err(error)).unwrap();
        match wanted {
            Some(reply) => assert_reads(&mut client, reply).await,
            None => assert_eq!(read_remaining(&mut client).await, (vec![], false), "{volume}"),
        }

        // The end of this connection must not request a round during the next case.
        client.set_zero_linger().unwrap();
        drop(client);
        read_remaining(&mut app).await;
    }
}

#[tokio::test]
async fn a_reply_does_not_leave_if_the_lease_has_ended_during_its_round() {
    let mut fixture = App::new(&[("box", true)]).await;
    let (mut client, mut app) = fixture.request(1, PUT).await;
    app.write_all(b"stored").await.unwrap();
    let round = fixture.rounds.next().await;

    fixture.home.radiators[0].lease(4, 0);
    round.succeed();
    assert_eq!(read_remaining(&mut client).await, (vec![], false));
}

#[tokio::test]
async fn a_move_is_told_to_wait_until_the_last_reply_of_a_stopped_app_has_left() {
    let mut fixture = App::new(&[("box", true)]).await;
    let run_dir = fixture.home.radiators[0].dir.path().to_owned();
    let must_wait = || ReplyLock::is_taken(&run_dir, "box").unwrap();
    let _download = fixture.request(1, GET).await;
    assert!(!must_wait());

    for node in [1, 2] {
        let (mut client, mut app) = fixture.request(node, PUT).await;
        app.write_all(b"stored").await.unwrap();
        let round = fixture.rounds.next().await;
        drop(app);
        assert!(must_wait());

        round.succeed();
        fixture.rounds.next().await.succeed();
        assert_eq!(read_remaining(&mut client).await, (b"stored".to_vec(), true));
        until("the move to be let go", || !must_wait()).await;
    }
}
