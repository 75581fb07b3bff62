//! The connection of a side lane, over either carrier.

use super::{
    close::CloseReason,
    connection::{Connection, FlowLimits},
    error::OpenError,
    stream::{RecvStream, SendStream},
    tcp::TcpConnection,
};

/// Its methods are those of a [`Connection`].
#[derive(Clone, Debug)]
pub(super) enum LaneConnection {
    Quic(Connection),
    Tcp(TcpConnection),
}

impl LaneConnection {
    pub(super) fn is_tcp(&self) -> bool {
        matches!(self, Self::Tcp(_))
    }

    pub(super) fn into_tcp(self) -> Option<TcpConnection> {
        match self {
            Self::Quic(_) => None,
            Self::Tcp(lane) => Some(lane),
        }
    }

    pub(super) async fn open_bi(&self) -> Result<(SendStream, RecvStream), OpenError> {
        match self {
            Self::Quic(lane) => lane.open_bi().await,
            Self::Tcp(lane) => lane.open_bi().await.map_err(OpenError::Lost),
        }
    }

    pub(super) async fn open_uni(&self) -> Result<SendStream, OpenError> {
        match self {
            Self::Quic(lane) => lane.open_uni().await,
            Self::Tcp(lane) => lane.open_uni().await.map_err(OpenError::Lost),
        }
    }

    pub(super) async fn accept_bi(&self) -> Result<(SendStream, RecvStream), CloseReason> {
        match self {
            Self::Quic(lane) => lane.accept_bi().await,
            Self::Tcp(lane) => lane.accept_bi().await,
        }
    }

    pub(super) async fn accept_uni(&self) -> Result<RecvStream, CloseReason> {
        match self {
            Self::Quic(lane) => lane.accept_uni().await,
            Self::Tcp(lane) => lane.accept_uni().await,
        }
    }

    pub(super) fn allow(&self, limits: FlowLimits) {
        match self {
            Self::Quic(lane) => lane.allow(limits),
            Self::Tcp(lane) => lane.allow(limits),
        }
    }

    pub(super) fn close(&self, reason: CloseReason) {
        match self {
            Self::Quic(lane) => lane.close(reason),
            Self::Tcp(lane) => lane.close(reason),
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        match self {
            Self::Quic(lane) => lane.is_closed(),
            Self::Tcp(lane) => lane.close_reason().is_some(),
        }
    }
}
