//! Policy documents: the signed rules of a governed validator.

use std::{collections::BTreeMap, fmt, str::FromStr, sync::Arc};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::Deserialize;
use serde_json::Value;

use super::{
    issue::sign,
    keys::{JwtAlgorithm, SigningKey, VerifyingKey},
    token,
};
use crate::{
    discovery::{
        PeerEntry,
        credential::{Ticket, TicketClass},
    },
    id::UniqueId,
    system::text,
    util::hex::from_hex,
};

/// The names of the measurements of a TDX image.
pub(crate) const TDX_REGISTERS: [&str; 5] = ["mrtd", "rtmr0", "rtmr1", "rtmr2", "rtmr3"];

/// The images and the firmware that a [governed policy](crate::guide::confidential#the-policy) allows, as a
/// JSON Web Token of at most 8 KiB. It is displayed and parsed as that token.
///
/// Parsing verifies no signature: a node does that before it adopts the document.
#[derive(Clone, Debug)]
pub struct PolicyDocument {
    token: Arc<str>,
    pub(crate) rules: Arc<PolicyRules>,
}

/// A policy document cannot be signed, read or adopted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PolicyError {
    /// The rules, or the token, have a mistake.
    #[error("the policy document is not valid: {0}")]
    Invalid(String),
    /// The key is a shared secret, which anybody could read from the image.
    #[error("a release key must be one of a pair, such as one of EdDSA")]
    SharedSecret,
    /// The document names another policy, or no release key has signed it.
    #[error("the document is of another policy, or is not signed with a release key")]
    Untrusted,
    /// The node or its data has this epoch, which needs a document with a higher one.
    #[error("this node is at epoch {0} already; sign the document with a higher one")]
    Outdated(u64),
}

/// The claims of a document. An unknown field could be a restriction, so none is ignored.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PolicyRules {
    policy: String,
    epoch: u64,
    pub(crate) tdx: Option<TdxRules>,
    pub(crate) snp: Option<SnpRules>,
    pub(crate) cca: Option<CcaRules>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "tdx"), expect(dead_code, reason = "the command only signs them"))]
pub(crate) struct TdxRules {
    pub(crate) images: Vec<BTreeMap<String, HexBytes>>,
    #[serde(default)]
    pub(crate) statuses: Vec<ToleratedStatus>,
    #[serde(default)]
    pub(crate) advisories: Vec<String>,
    #[serde(default)]
    pub(crate) min_evaluation: u32,
}

/// Intel's names of the statuses of firmware that has a flaw, and is not revoked.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) enum ToleratedStatus {
    #[serde(rename = "SWHardeningNeeded")]
    SwHardeningNeeded,
    ConfigurationNeeded,
    #[serde(rename = "ConfigurationAndSWHardeningNeeded")]
    ConfigurationAndSwHardeningNeeded,
    OutOfDate,
    OutOfDateConfigurationNeeded,
    #[serde(rename = "TDRelaunchAdvised")]
    RelaunchAdvised,
    #[serde(rename = "TDRelaunchAdvisedConfigurationNeeded")]
    RelaunchAdvisedConfigurationNeeded,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "snp"), expect(dead_code, reason = "the command only signs them"))]
pub(crate) struct SnpRules {
    pub(crate) images: Vec<HexBytes>,
    pub(crate) min_tcb: Option<SnpVersions>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct SnpVersions {
    pub(crate) bootloader: u8,
    pub(crate) tee: u8,
    pub(crate) snp: u8,
    pub(crate) microcode: u8,
    pub(crate) fmc: u8,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CcaRules {
    pub(crate) images: Vec<HexBytes>,
}

#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct HexBytes(pub(crate) Vec<u8>);

impl TryFrom<String> for HexBytes {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        from_hex(text.trim()).map(Self).ok_or("a measurement consists of hexadecimal digits")
    }
}

impl PolicyRules {
    fn parse(json: &[u8]) -> Result<Self, PolicyError> {
        let rules: Self = serde_json::from_slice(json).map_err(invalid)?;
        if rules.epoch == 0 {
            return Err(invalid("the first epoch is 1"));
        }
        if rules.policy.is_empty() || rules.policy.trim() != rules.policy {
            return Err(invalid("the policy's name is empty, or has a blank at one end"));
        }

        let tdx = rules.tdx.iter().flat_map(|tdx| &tdx.images);
        let is_register = |name: &String| TDX_REGISTERS.contains(&name.as_str());
        if !tdx.clone().all(|image| image.contains_key("mrtd") && image.keys().all(is_register)) {
            return Err(invalid("a TDX image has `mrtd`, and any of `rtmr0` to `rtmr3`"));
        }

        let snp = rules.snp.iter().flat_map(|snp| &snp.images);
        let mut cca = rules.cca.iter().flat_map(|cca| &cca.images);
        if !tdx.flat_map(BTreeMap::values).chain(snp).all(|measurement| measurement.0.len() == 48)
            || !cca.all(|measurement| [32, 48, 64].contains(&measurement.0.len()))
        {
            return Err(invalid(
                "a measurement has 96 digits; that of CCA may also have 64 or 128",
            ));
        }
        Ok(rules)
    }
}

fn invalid(reason: impl fmt::Display) -> PolicyError {
    PolicyError::Invalid(reason.to_string())
}

/// Returns true if whoever can verify by this algorithm can also sign.
pub(crate) const fn is_symmetric(algorithm: JwtAlgorithm) -> bool {
    matches!(algorithm, JwtAlgorithm::Hs256 | JwtAlgorithm::Hs384 | JwtAlgorithm::Hs512)
}

impl PolicyDocument {
    /// Signs [rules in JSON](crate::guide::confidential#the-policy) with a release key.
    ///
    /// # Errors
    /// [`PolicyError::Invalid`] or [`PolicyError::SharedSecret`].
    pub fn sign(rules: &str, key: impl Into<SigningKey>) -> Result<Self, PolicyError> {
        let key = key.into();
        if is_symmetric(key.algorithm()) {
            return Err(PolicyError::SharedSecret);
        }

        // A `Value` would keep one of two equal fields, and its errors name no line.
        let rules = text::content(rules);
        PolicyRules::parse(rules.as_bytes())?;
        sign(&key, &serde_json::from_str::<Value>(rules).map_err(invalid)?).parse()
    }

    /// Returns the name of its policy.
    #[must_use]
    pub fn policy(&self) -> &str {
        &self.rules.policy
    }

    /// Returns its epoch. A node adopts the highest that it finds.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.rules.epoch
    }

    /// Returns the ticket by which a node passes the document to its peers.
    #[must_use]
    pub fn ticket(&self) -> Ticket {
        Ticket::new(Self::class(self.policy()), self.token.as_bytes().to_vec().into())
    }

    /// Returns true if it lists the image with these
    /// [measurements](crate::inspect::AttestationReport::measurements).
    #[must_use]
    pub fn lists_image(&self, measurements: &BTreeMap<String, String>) -> bool {
        let is_measured = |name: &str, listed: &HexBytes| {
            measurements.get(name).and_then(|digits| from_hex(digits)).as_ref() == Some(&listed.0)
        };

        let PolicyRules { tdx, snp, cca, .. } = &*self.rules;
        let mut tdx = tdx.iter().flat_map(|tdx| &tdx.images);
        tdx.any(|image| image.iter().all(|(register, listed)| is_measured(register, listed)))
            || snp.iter().flat_map(|snp| &snp.images).any(|image| is_measured("measurement", image))
            || cca.iter().flat_map(|cca| &cca.images).any(|image| is_measured("initial", image))
    }

    /// Returns true if a peer's record names another document of this policy.
    #[must_use]
    pub fn differs_at(&self, peer: &PeerEntry) -> bool {
        let ticket = self.ticket();
        peer.ticket_ids_of(ticket.class).any(|id| id != ticket.id())
    }

    pub(crate) fn class(policy: &str) -> TicketClass {
        UniqueId::hash_str("mosaik policy").derive(policy)
    }

    /// Returns the document in a token, if it is of this policy and one of the keys has signed it.
    #[cfg_attr(
        not(feature = "tee"),
        allow(dead_code, reason = "only a governed validator adopts one")
    )]
    pub(crate) fn verify(
        token: &[u8],
        policy: &str,
        keys: &[VerifyingKey],
    ) -> Result<Self, PolicyError> {
        token::read(token, keys).or(Err(PolicyError::Untrusted))?;
        let document: Self = String::from_utf8_lossy(token).parse()?;
        if document.policy() == policy { Ok(document) } else { Err(PolicyError::Untrusted) }
    }
}

impl FromStr for PolicyDocument {
    type Err = PolicyError;

    fn from_str(token: &str) -> Result<Self, PolicyError> {
        let token = text::clean(token);
        if token.len() > token::MAX_BYTES {
            return Err(invalid("its token is larger than 8 KiB; list fewer images"));
        }

        let claims = match Vec::from_iter(token.split('.'))[..] {
            [_, claims, _] => URL_SAFE_NO_PAD.decode(claims).ok(),
            _ => None,
        };
        let claims = claims.ok_or_else(|| invalid("it is no token; see `mosaik policy sign`"))?;
        Ok(Self { token: token.into(), rules: Arc::new(PolicyRules::parse(&claims)?) })
    }
}

impl fmt::Display for PolicyDocument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tickets::{EdDsaSigningKey, Hs256, JwtTicketBuilder};

    fn key(seed: u8) -> EdDsaSigningKey {
        EdDsaSigningKey::from_bytes([seed; 32])
    }

    #[test]
    fn mistake_in_the_rules_is_named_before_they_are_signed() {
        let image = "ab".repeat(48);
        for (rest, named) in [
            (r#""epoch": 0"#.to_owned(), "first epoch"),
            (r#""epoch": 1, "epoch": 2"#.to_owned(), "duplicate field"),
            (r#""epoch": 1, "exp": 5"#.to_owned(), "unknown field `exp`"),
            (format!(r#""epoch": 1, "tdx": {{ "images": [{{ "rtmr1": "{image}" }}] }}"#), "`mrtd`"),
            (format!(r#""epoch": 1, "snp": {{ "images": ["{image}ab"] }}"#), "96 digits"),
            (
                r#""epoch": 1, "tdx": { "images": [], "statuses": ["Revoked"] }"#.to_owned(),
                "Revoked",
            ),
            (format!(r#""epoch": 1, "snp": {{ "images": {:?} }}"#, vec![&image; 70]), "8 KiB"),
        ] {
            let rules = format!(r#"{{ "policy": "images", {rest} }}"#);
            let error = PolicyDocument::sign(&rules, key(1)).unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn document_verifies_only_by_its_key_and_for_its_policy() {
        let rules = "\u{feff}{ \"policy\": \"images\", \"epoch\": 3 }\r\n";
        let signed = PolicyDocument::sign(rules, key(1)).unwrap().ticket();
        let verify = |ticket: &Ticket, policy, seed| {
            let keys = [key(seed).verifying_key().into()];
            PolicyDocument::verify(&ticket.data, policy, &keys).map(|document| document.epoch())
        };
        assert_eq!(verify(&signed, "images", 1), Ok(3));
        assert_eq!(verify(&signed, "images", 2), Err(PolicyError::Untrusted));
        assert_eq!(verify(&signed, "staging", 1), Err(PolicyError::Untrusted));

        let issuer = JwtTicketBuilder::new(key(1)).claim("policy", "images").claim("epoch", 4);
        let ticket = issuer.build(&iroh::SecretKey::from_bytes(&[1; 32]).public());
        std::assert_matches!(verify(&ticket, "images", 1), Err(PolicyError::Invalid(_)));

        let refusal = PolicyDocument::sign(rules, Hs256::new([1; 32])).unwrap_err();
        assert_eq!(refusal, PolicyError::SharedSecret);
    }
}
