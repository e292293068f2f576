//! The load for both sides: callers that each put one value after another, and the measured results.

use anyhow::{Result, ensure};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The size of a value.
pub const VALUE_BYTES: usize = 256;

/// Number of keys, shared by all callers. It is small on both sides, since a home's state is small by design.
const KEYS: usize = 64;

/// A value: its number, then bytes derived from the number, so that each value is different.
pub type Value = [u8; VALUE_BYTES];

/// The values that each key may have at the end: the last acknowledged value of each of its callers.
pub type LastValues = BTreeMap<String, Vec<Value>>;

pub fn value(number: u64) -> Value {
    let mut bytes = [0; VALUE_BYTES];
    let mut seed = number;
    for chunk in bytes.as_chunks_mut().0 {
        *chunk = seed.to_be_bytes();
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    }
    bytes
}

/// A client with one connection.
pub trait StoreClient: Send + Sync + 'static {
    /// Puts a value under a key; returns once a majority has it on disk.
    fn put(&self, key: String, value: Value) -> impl Future<Output = Result<()>> + Send;
}

#[derive(Debug)]
pub struct Measured {
    /// How long each put took.
    pub latencies_ms: Vec<f64>,
    /// Puts answered per second.
    pub per_second: f64,
    /// The values that may be read afterwards.
    pub last: LastValues,
}

/// Runs the callers for this time, after a warm-up that is not counted. They share keys and connections evenly. A
/// failed put ends the run, since none may fail here.
pub async fn run<D: StoreClient>(
    connections: &[Arc<D>],
    callers: usize,
    first: u64,
    warm_up: Duration,
    time: Duration,
) -> Result<Measured> {
    ensure!(!connections.is_empty() && callers > 0, "there are no callers or connections");
    let begin = Instant::now() + warm_up;
    let end = begin + time;
    let tasks: Vec<_> = (0..callers)
        .map(|caller| {
            let connection = connections[caller % connections.len()].clone();
            tokio::spawn(call(connection, caller, first, begin, end))
        })
        .collect();

    let mut measured = Measured { latencies_ms: Vec::new(), per_second: 0.0, last: LastValues::new() };
    for task in tasks {
        let CallerResult { latencies_ms, key, last } = task.await??;
        measured.latencies_ms.extend(latencies_ms);
        measured.last.entry(key).or_default().push(last);
    }
    measured.per_second = measured.latencies_ms.len() as f64 / time.as_secs_f64();
    Ok(measured)
}

struct CallerResult {
    latencies_ms: Vec<f64>,
    key: String,
    /// The last value that was acknowledged.
    last: Value,
}

/// Runs one caller. A put counts if it was acknowledged between `begin` and `end`.
async fn call<D: StoreClient>(
    connection: Arc<D>,
    caller: usize,
    first: u64,
    begin: Instant,
    end: Instant,
) -> Result<CallerResult> {
    let key = format!("bench/{}", caller % KEYS);
    let mut latencies = Vec::new();
    let mut number = first + ((caller as u64) << 32);
    loop {
        let sent = Instant::now();
        let value = value(number);
        connection.put(key.clone(), value).await?;
        let answered = Instant::now();

        if answered >= begin && answered < end {
            latencies.push(answered.duration_since(sent).as_secs_f64() * 1000.0);
        }
        if answered >= end {
            return Ok(CallerResult { latencies_ms: latencies, key, last: value });
        }
        number += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    #[derive(Default)]
    struct MemoryStore(Mutex<BTreeMap<String, Value>>);

    impl StoreClient for MemoryStore {
        async fn put(&self, key: String, value: Value) -> Result<()> {
            tokio::time::sleep(Duration::from_millis(1)).await;
            ensure!(value[0] != 0xff, "full");
            self.0.lock().unwrap().insert(key, value);
            Ok(())
        }
    }

    #[tokio::test]
    async fn the_last_value_answered_of_each_caller_is_what_is_there() {
        let store = Arc::new(MemoryStore::default());
        let warm_up = Duration::from_millis(5);
        let mut time = Duration::from_millis(50);

        // On a busy machine, a short run may end before the first answer.
        let measured = loop {
            let measured = run(&[store.clone(), store.clone()], 3, 7, warm_up, time).await.unwrap();
            if !measured.latencies_ms.is_empty() || time > Duration::from_secs(10) {
                break measured;
            }
            time *= 4;
        };

        assert_eq!(measured.last.len(), 3);
        for (key, value) in &*store.0.lock().unwrap() {
            assert_eq!(measured.last[key], [*value]);
        }
        assert!(!measured.latencies_ms.is_empty() && measured.per_second > 0.0);
    }

    #[tokio::test]
    async fn what_is_read_back_of_a_shared_key_is_the_last_of_one_of_its_callers() {
        let store = Arc::new(MemoryStore::default());
        let callers = KEYS * 2 + 1;
        let measured =
            run(std::slice::from_ref(&store), callers, 0, Duration::ZERO, Duration::from_millis(20)).await;

        let last = measured.unwrap().last;
        assert_eq!((last.len(), last["bench/0"].len(), last["bench/1"].len()), (KEYS, 3, 2));
        for (key, value) in &*store.0.lock().unwrap() {
            assert!(last[key].contains(value), "{key}");
        }
    }

    #[tokio::test]
    async fn a_put_that_fails_fails_the_run() {
        let store = Arc::new(MemoryStore::default());
        let first = 0xff << 56;
        assert!(run(&[store], 1, first, Duration::ZERO, Duration::from_millis(5)).await.is_err());
    }

    #[test]
    fn no_two_values_are_alike() {
        assert_ne!(value(1), value(2));
        assert_eq!(value(9)[..8], 9_u64.to_be_bytes());
        assert_ne!(value(9)[8..16], value(9)[16..24]);
    }
}
