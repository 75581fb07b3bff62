//! The second carrier of side lanes: TLS over TCP, with the streams of QMux.
//!
//! A node listens on the numbers of its UDP ports. The dialler proves its key in the TLS handshake, and
//! sends the lane's token. QMux begins only after that, so a peer without a token reaches only rustls.
//! The token of an open lane resumes that lane.

mod connection;
mod endpoint;
mod progress;
mod records;
mod replay;
mod resumable;
mod socket;
mod stream;
mod tls;

#[cfg(any(test, feature = "fuzzing"))]
pub(super) use self::records::decode_all;
pub(super) use self::{
    connection::TcpConnection,
    endpoint::TcpEndpoint,
    progress::{REPORT_AFTER, TcpReport},
    resumable::SocketStatus,
    socket::{LaneCarrier, LaneSocket},
    stream::{TcpRecvStream, TcpSendStream},
};
