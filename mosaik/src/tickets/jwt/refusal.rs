//! The reasons for refusing a token.

/// The reason why a token does not pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum JwtRefusal {
    /// Longer than 8 KiB.
    Oversized,
    NotText,
    /// No token at all.
    Malformed,
    /// Its end is missing.
    Truncated,
    /// `alg` is `none`.
    Unsigned,
    /// No key is for its algorithm.
    Algorithm,
    /// No key has the `kid` that it names, or there is no key.
    UnknownKey,
    /// None of the keys has signed it.
    Signature,
    /// The header lists a critical extension (`crit`).
    Critical,
    /// A claim occurs twice.
    DuplicateClaim,
    /// A date is not a number, or is out of range.
    Date,
    MissingClaim,
    Subject,
    /// It was issued for another peer.
    OtherPeer,
    Issuer,
    Audience,
    /// A claim has another value than is required.
    Claim,
    NoExpiry,
    Expired,
    NotYetValid,
    /// The remaining lifetime exceeds the limit.
    Lifetime,
    TooOld,
}

impl JwtRefusal {
    /// Returns the name used in logs and metrics.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Oversized => "oversized",
            Self::NotText => "not_text",
            Self::Malformed => "malformed",
            Self::Truncated => "truncated",
            Self::Unsigned => "unsigned",
            Self::Algorithm => "algorithm",
            Self::UnknownKey => "unknown_key",
            Self::Signature => "signature",
            Self::Critical => "critical_extension",
            Self::DuplicateClaim => "duplicate_claim",
            Self::Date => "malformed_date",
            Self::MissingClaim => "missing_claim",
            Self::Subject => "subject",
            Self::OtherPeer => "issued_for_another_peer",
            Self::Issuer => "issuer",
            Self::Audience => "audience",
            Self::Claim => "claim",
            Self::NoExpiry => "no_expiry",
            Self::Expired => "expired",
            Self::NotYetValid => "not_yet_valid",
            Self::Lifetime => "lifetime",
            Self::TooOld => "too_old",
        }
    }
}
