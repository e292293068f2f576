//! What can be exported as a block device: the primary's volume, or a snapshot.

/// Why a request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("outside of the device")]
    Refused,
    /// The device has failed for good: the lease has ended, the disk failed, or the service failed over.
    #[error("the device has failed")]
    Failed,
}

/// Called once with the outcome of a request.
pub type Done = Box<dyn FnOnce(Result<(), Fault>) + Send>;

/// What is exported: the primary's volume, or a snapshot.
pub trait Device: Send + Sync + 'static {
    fn size_bytes(&self) -> u64;
    fn read(&self, into: &mut [u8], offset: u64) -> Result<(), Fault>;
    fn write(&self, data: &[u8], offset: u64, done: Done);
    /// Zeroes a range and frees its space.
    fn punch(&self, offset: u64, length: u64, done: Done);
    /// Makes all acknowledged writes durable.
    fn flush(&self, done: Done);
}
