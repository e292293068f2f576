//! UDP. A datagram goes to a flow on the radiator that runs its app; other radiators pass it there over one link each,
//! and keep nothing about it.

mod byte_queue;
mod flows;
mod frames;
mod member_links;
mod packet_info;
mod relay;

pub use frames::LINK_OPENING;
pub use packet_info::listen;
pub use relay::UdpRelay;
