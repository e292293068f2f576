//! A service whose volume has failed may still answer.

use super::*;
use thermidor_fence::volume_locks::VolumeLock;

#[tokio::test]
async fn nothing_that_a_service_says_after_its_volume_has_failed_reaches_a_client() {
    let (backend, _) = echo("hello").await;
    let home = Home::new(backend, false);
    let lock = VolumeLock::take(home.radiators[0].dir.path(), "mail", 4, "box").unwrap();

    let mut clients = [home.connect(1).await, home.connect(2).await];
    for client in &mut clients {
        assert_reads(client, "hello").await;
    }

    lock.release();
    for client in &mut clients {
        let _it_may_be_cut_already = client.write_all(b"stored").await;
        assert_eq!(read_remaining(client).await.0, b"");
    }
}

#[tokio::test]
async fn clients_wait_while_the_volumes_of_their_service_cannot_be_watched() {
    let home = Home::new(echo("hello").await.0, false);
    // A file takes the place of the folder of the locks.
    let unreadable = home.radiators[0].dir.path().join("served");
    std::fs::write(&unreadable, "").unwrap();

    let mut clients = [home.connect(1).await, home.connect(2).await];
    for client in &mut clients {
        let nothing = tokio::time::timeout(Duration::from_millis(300), client.read_u8()).await;
        assert!(nothing.is_err(), "{nothing:?}");
    }

    std::fs::remove_file(unreadable).unwrap();
    for client in &mut clients {
        assert_reads(client, "hello").await;
    }
}
