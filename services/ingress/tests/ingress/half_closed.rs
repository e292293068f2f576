//! Either side may finish its direction first.

use super::*;

#[tokio::test]
async fn bytes_pass_directly_and_through_a_tunnel_with_half_closed_connections() {
    let (backend, _) = echo("hello").await;
    let home = Home::new(backend, false);
    for node in [1, 2, 3] {
        let mut client = home.connect(node).await;
        assert_reads(&mut client, "hello").await;

        let sent: Vec<u8> = (0..300_000u32).map(|n| (n % 251) as u8).collect();
        let (mut read, mut write) = client.split();
        let wrote = async {
            write.write_all(&sent).await.unwrap();
            write.shutdown().await.unwrap();
        };

        let mut got = Vec::new();
        let (_, end) = tokio::join!(wrote, with_timeout("the echo", read.read_to_end(&mut got)));
        end.unwrap();
        assert!(got[..got.len() - 3] == sent[..] && got.ends_with(b"bye"), "{} bytes on {node}", got.len());
    }
}

#[tokio::test]
async fn a_service_that_finishes_first_gets_the_rest_of_its_client_and_a_clean_end() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let home = Home::new(listener.local_addr().unwrap(), false);
    let mut client = home.connect(1).await;
    let (mut service, _) = with_timeout("the client", listener.accept()).await.unwrap();

    service.write_all(b"hello").await.unwrap();
    service.shutdown().await.unwrap();
    assert_eq!(read_remaining(&mut client).await, (b"hello".to_vec(), true));

    client.write_all(b"bye").await.unwrap();
    client.shutdown().await.unwrap();
    assert_eq!(read_remaining(&mut service).await, (b"bye".to_vec(), true));
}
