//! Converts calls for a handler that has another version of the function's types.
//!
//! Such a handler does not run the call, and responds with its layouts. The caller plans the
//! conversions, and calls again in the handler's encoding. That call names the layouts by their digest,
//! so a handler that has changed since responds with its new ones.

use std::{collections::BTreeMap, sync::Arc};

use bytes::{Bytes, BytesMut};

use super::{CallerState, mismatch::SAME_VERSION, search::HandlerSkipReason};
use crate::{
    functions::{
        protocol::{CallResponseKind, HandlerTypes, MAX_BYTES, NO_TYPES, digest},
        report::FunctionProfile,
    },
    id::{FunctionId, PeerId},
    schema::{
        self, DecodeError, Sent,
        declaration::TypeReport,
        evolution::{Conversion, ConvertError, Fidelity, Incompatibility},
        sealed::{self, ZoneLabel},
    },
    util::{fmt::shown, sync::Mutex},
};

/// What an error says for a part of JSON. Its keys may be data, and are not shown.
pub(super) const JSON_PART: &str = "a field or variant inside JSON";
/// The most resolutions that a node keeps. Beyond it, all handlers send their layouts again.
const MAX_RESOLUTIONS: usize = 1024;

/// The function, the address of the caller's schema, and the handler. The address stands for the Rust
/// types, whose defaults and aliases no fingerprint covers.
type ResolutionKey = (FunctionId, usize, PeerId);

/// The resolutions of all callers of a node. Programs often build a caller for each call.
#[derive(Default)]
pub(in crate::functions) struct ResolutionCache(Mutex<BTreeMap<ResolutionKey, Arc<Resolution>>>);

/// A handler's types, relative to the caller's.
pub(super) enum HandlerVersion {
    /// They are equal, or not known to differ.
    Same,
    /// They differ, and the handler could not send them.
    Unknown,
    Other(Arc<Resolution>),
}

/// The verdict on the types of one handler.
pub(super) struct Resolution {
    digest: u64,
    /// The error names the first incompatibility.
    conversions: Result<Arc<CallConversions>, String>,
}

pub(in crate::functions) struct CallConversions {
    request: Conversion,
    response: Conversion,
    error: Conversion,
}

/// A request as it is sent to one handler.
pub(super) struct PreparedRequest {
    /// The header's field of that name.
    pub(super) types: u64,
    pub(super) body: Bytes,
    pub(super) conversions: Option<Arc<CallConversions>>,
    /// The digest of types with which the call cannot be made, and the reason. The handler is still
    /// asked, since it may have others by now.
    pub(super) refusal: Option<(u64, HandlerSkipReason)>,
}

impl PreparedRequest {
    pub(super) fn new(types: u64, body: Bytes) -> Self {
        Self { types, body, conversions: None, refusal: None }
    }
}

impl CallerState {
    fn resolution_key(&self, handler: PeerId) -> Option<ResolutionKey> {
        Some((self.id, Arc::as_ptr(self.schema.as_ref()?).addr(), handler))
    }

    /// Returns the version that the handler had at the last call.
    pub(super) fn cached_version(&self, handler: PeerId) -> HandlerVersion {
        let cached = |key| self.functions.0.resolutions.0.lock().get(&key).cloned();
        let resolution = self.resolution_key(handler).and_then(cached);
        resolution.map_or(HandlerVersion::Same, HandlerVersion::Other)
    }

    /// Resolves the encoded [`HandlerTypes`] that a handler has sent, and caches the result.
    pub(super) fn resolve(&self, handler: PeerId, encoded: &[u8]) -> HandlerVersion {
        let conversions = match HandlerTypes::decode(encoded) {
            Some(theirs) if theirs.layout_id == self.layout_id => None,
            Some(theirs) if self.schema.is_some() => {
                Some(CallConversions::plan(&self.profile, theirs, self.fidelity).map(Arc::new))
            }
            _ => Some(Err(SAME_VERSION.to_owned())),
        };
        let resolution = conversions
            .map(|conversions| Arc::new(Resolution { digest: digest(encoded), conversions }));

        if let Some(key) = self.resolution_key(handler) {
            let mut cache = self.functions.0.resolutions.0.lock();
            cache.remove(&key);
            if cache.len() >= MAX_RESOLUTIONS {
                cache.clear();
            }
            if let Some(resolution) = &resolution {
                cache.insert(key, resolution.clone());
            }
        }

        resolution.map_or(HandlerVersion::Same, HandlerVersion::Other)
    }

    /// Converts a request for a handler's version. The item of a pipeline must lose no value by that.
    pub(super) fn prepare(
        &self,
        request: &Bytes,
        version: &HandlerVersion,
        is_item: bool,
    ) -> PreparedRequest {
        let inquiry = PreparedRequest::new(NO_TYPES, Bytes::new());
        let Resolution { digest, conversions } = match version {
            HandlerVersion::Same => return PreparedRequest::new(self.layout_id, request.clone()),
            HandlerVersion::Unknown => return inquiry,
            HandlerVersion::Other(resolution) => &**resolution,
        };

        let fidelity = if is_item { Fidelity::Lossless } else { self.fidelity };
        let reason = match conversions {
            Ok(conversions) => match conversions.convert_request(request, fidelity) {
                Ok(body) => {
                    let conversions = Some(conversions.clone());
                    return PreparedRequest { conversions, ..PreparedRequest::new(*digest, body) };
                }
                Err(reason)
                    if is_item && conversions.convert_request(request, Fidelity::Lossy).is_ok() =>
                {
                    HandlerSkipReason::Lossy(reason)
                }
                Err(reason) => HandlerSkipReason::Unsupported(reason),
            },
            Err(difference) => HandlerSkipReason::OtherTypes(difference.clone()),
        };
        PreparedRequest { refusal: Some((*digest, reason)), ..inquiry }
    }
}

impl CallConversions {
    /// Plans the conversions between a caller and a handler, or describes the first incompatibility. Only
    /// the calls of groups are lossless, and their variants are methods.
    pub(in crate::functions) fn plan(
        ours: &FunctionProfile,
        theirs: HandlerTypes,
        fidelity: Fidelity,
    ) -> Result<Self, String> {
        let role = (ours.schemas)()[1].0;
        let at = "at the handler";
        let has_same_role = theirs.reports.get(1).is_some_and(|report| report.role == role);
        let layouts = if has_same_role { theirs.layouts.zip(ours.layouts()) } else { None };
        let Some((theirs, [request, response, error])) = layouts else {
            let difference = TypeReport::first_difference(&ours.types(), &theirs.reports, at);
            let difference = difference.map_or_else(|| "names of variants differ".into(), shown);
            let advice = match has_same_role {
                true => "the types are too large to be converted, so they must be equal",
                false => "a function that begins or ceases to stream needs another name",
            };
            return Err(format!("{difference}; {advice}"));
        };

        // The handler has chosen a part of each text.
        let cut = |Incompatibility { path, reader, writer, advice }| {
            let [path, reader, writer] = [path, reader, writer].map(shown);
            Incompatibility { path, reader, writer, advice }
        };
        let written = |cause| format!("in the request, {}", cut(cause).for_writer(at));
        let read = |role, cause| format!("in the {role}, {}", cut(cause).for_reader(at));

        let theirs = theirs.map(Arc::new);
        let mut to_handler = theirs[0].can_read_parameters(&request);
        let mut to_caller = response.can_read(&theirs[1]);
        if fidelity == Fidelity::Lossless {
            to_handler = to_handler.or_else(|_| theirs[0].can_read_methods(&request));
            to_caller = to_caller.or_else(|_| response.can_read_methods(&theirs[1]));
        }

        Ok(Self {
            request: to_handler.map_err(written)?,
            response: to_caller.map_err(|cause| read(role, cause))?,
            error: error.can_read(&theirs[2]).map_err(|cause| read("error", cause))?,
        })
    }

    /// Returns the request in the handler's encoding, or the reason why it has none.
    fn convert_request(&self, request: &Bytes, fidelity: Fidelity) -> Result<Bytes, String> {
        if self.request.is_identity() {
            return Ok(request.clone());
        }
        match convert(&self.request, request, fidelity) {
            Ok(request) if request.len() <= MAX_BYTES => Ok(request),
            Ok(_) => Err("it would be longer than 64 MiB".into()),
            Err(ConvertError::Exceeds(limit)) => Err(shown(format!("it needs {limit}"))),
            Err(error) => Err(error.to_string()),
        }
    }
}

fn convert(
    conversion: &Conversion,
    value: &[u8],
    fidelity: Fidelity,
) -> Result<Bytes, ConvertError> {
    let mut out = BytesMut::with_capacity(value.len());
    conversion.convert(value, fidelity, &mut out)?;
    Ok(out.freeze())
}

/// Decodes the responses of one call.
#[derive(Clone)]
pub(super) struct ResponseDecoder {
    pub(super) zone: Option<&'static ZoneLabel>,
    pub(super) conversions: Option<Arc<CallConversions>>,
}

impl ResponseDecoder {
    /// Returns the part of a response that [`Self::decode`] drops, since this node's type lacks it.
    pub(super) fn dropped_part<T: Sent>(&self, value: &[u8]) -> Option<Box<str>> {
        let mut converted = None;
        if let Some(CallConversions { response, .. }) = self.conversions.as_deref() {
            match convert(response, value, Fidelity::Lossless) {
                Ok(value) => converted = Some(value),
                Err(error) => {
                    return convert(response, value, Fidelity::Lossy).ok().map(|_| error.needs());
                }
            }
        }

        let value = converted.as_deref().unwrap_or(value);
        sealed::within(self.zone, || schema::cuts_json::<T>(value)).then(|| JSON_PART.into())
    }

    pub(super) fn decode<T: Sent>(
        &self,
        kind: CallResponseKind,
        value: &[u8],
    ) -> Result<T, DecodeError> {
        let conversion = self.conversions.as_ref().map(|conversions| match kind {
            CallResponseKind::Failed => &conversions.error,
            _ => &conversions.response,
        });
        let converted = match conversion {
            Some(conversion) if !conversion.is_identity() => {
                Some(convert(conversion, value, Fidelity::Lossy)?)
            }
            _ => None,
        };

        sealed::within(self.zone, || schema::decode(converted.as_deref().unwrap_or(value)))
    }
}

#[cfg(test)]
mod tests;
