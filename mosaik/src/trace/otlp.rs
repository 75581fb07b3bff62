//! Sends spans to an OpenTelemetry collector.

use std::{collections::HashMap, env, error::Error, thread, time::Duration};

use opentelemetry::{propagation::TextMapPropagator, trace::TracerProvider};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::{
    propagation::TraceContextPropagator,
    trace::{Sampler, SdkTracerProvider},
};
use tracing::{Level, Span, Subscriber, level_filters::LevelFilter};
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::{Layer, filter::Targets, registry::LookupSpan};

use super::{Propagator, TraceContext, set_propagator};
use crate::system::{
    text::{clean, switch},
    tls::TlsRoots,
};

/// The timeout of an export that the specification names as the default.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout that stands for none. The exporter needs one, and adds it to the present time.
const NO_TIMEOUT: Duration = Duration::from_hours(365 * 24);
/// The wait for the last spans. After a shutdown of 9 s it still fits into the 10 s of `docker stop`.
const LAST_EXPORT: Duration = Duration::from_millis(900);

/// The prefixes of mosaik's targets and those of its dependencies. Their spans last as long as a task or a
/// connection, and so belong to no request. The exporter's own would each cause another export.
const UNEXPORTED: &str = "mosaik:: h2:: hickory_ hyper:: hyper_util:: iroh:: iroh_ mainline:: net_report \
    netwatch:: noq:: noq_ openraft:: opentelemetry portmapper:: qmux:: reqwest::";

/// The variables that have an effect, after `OTEL_`. Those of the exporter also have a form with `TRACES_`.
const SUPPORTED: &str = "BSP_MAX_EXPORT_BATCH_SIZE BSP_MAX_QUEUE_SIZE BSP_SCHEDULE_DELAY \
    EXPORTER_OTLP_CERTIFICATE EXPORTER_OTLP_COMPRESSION EXPORTER_OTLP_ENDPOINT EXPORTER_OTLP_HEADERS \
    EXPORTER_OTLP_PROTOCOL EXPORTER_OTLP_TIMEOUT RESOURCE_ATTRIBUTES SDK_DISABLED SERVICE_NAME \
    SPAN_ATTRIBUTE_COUNT_LIMIT SPAN_EVENT_COUNT_LIMIT SPAN_LINK_COUNT_LIMIT TRACES_EXPORTER TRACES_SAMPLER \
    TRACES_SAMPLER_ARG";

type BoxedError = Box<dyn Error + Send + Sync>;

/// The [`Propagator`] for a program that has set up `tracing-opentelemetry` 0.34 by itself. [`OtlpExporter`]
/// installs it.
#[derive(Clone, Copy, Debug, Default)]
pub struct OpenTelemetry;

impl Propagator for OpenTelemetry {
    fn context_of(&self, span: &Span) -> Option<TraceContext> {
        let mut headers = HashMap::new();
        TraceContextPropagator::new().inject_context(&span.context(), &mut headers);
        TraceContext::from_headers(&headers)
    }

    fn set_parent(&self, span: &Span, parent: &TraceContext) {
        // It fails only if OpenTelemetry does not record the span.
        let _ = span.set_parent(TraceContextPropagator::new().extract(&parent.to_headers()));
    }
}

/// The `OTEL_*` variables name a collector, and the export to it cannot start.
#[derive(Debug, thiserror::Error)]
#[error("traces cannot be exported; correct the OTEL_ variables, or set OTEL_SDK_DISABLED=true")]
pub struct OtlpError(#[source] BoxedError);

/// Sends spans to a collector by OTLP over HTTP. `#[mosaik::main]` sets it up by itself. A program with its own
/// subscriber adds the [layer](Self::layer):
///
/// ```no_run
/// use mosaik::trace::OtlpExporter;
/// use tracing_subscriber::prelude::*;
///
/// # fn main() -> anyhow::Result<()> {
/// let exporter = OtlpExporter::from_env()?;
/// tracing_subscriber::registry().with(exporter.as_ref().map(OtlpExporter::layer)).init();
/// for name in OtlpExporter::ignored_variables() {
///     tracing::warn!("{name} has no effect");
/// }
/// # Ok(())
/// # }
/// ```
///
/// Keep it until the program ends. Its drop sends the last spans, and blocks for up to a second.
#[derive(Debug)]
pub struct OtlpExporter(SdkTracerProvider);

impl OtlpExporter {
    /// Starts the export that the standard variables describe, and installs the [`OpenTelemetry`] propagator
    /// unless the process has one. Returns `None` if neither `OTEL_EXPORTER_OTLP_ENDPOINT` nor
    /// `OTEL_EXPORTER_OTLP_TRACES_ENDPOINT` is set, or with `OTEL_SDK_DISABLED=true` or
    /// `OTEL_TRACES_EXPORTER=none`.
    ///
    /// The service's name, its attributes, the sampler, headers, the timeout and batching have their usual
    /// variables. HTTPS trusts the public authorities, and those in `OTEL_EXPORTER_OTLP_CERTIFICATE`.
    ///
    /// # Errors
    /// If a variable is invalid, or asks for gRPC, JSON, compression, or another exporter than `otlp`.
    pub fn from_env() -> Result<Option<Self>, OtlpError> {
        if !Self::is_requested() {
            return Ok(None);
        }

        // The blocking client has a runtime of its own, and cannot be built inside another.
        let exporter = thread::spawn(span_exporter).join();
        let exporter = exporter.unwrap_or_else(|_| Err("the exporter has panicked".into()));
        let provider = SdkTracerProvider::builder()
            .with_sampler(sampler().map_err(OtlpError)?)
            .with_batch_exporter(exporter.map_err(OtlpError)?);

        // A propagator that the program has set stays.
        let _ = set_propagator(OpenTelemetry);
        Ok(Some(Self(provider.build())))
    }

    /// Returns the names of the `OTEL_*` variables that are set and have no effect, such as that of a client's
    /// certificate. `#[mosaik::main]` warns of them.
    #[must_use]
    pub fn ignored_variables() -> Vec<String> {
        let mut ignored = Vec::new();
        for (name, value) in env::vars_os() {
            let name = name.to_string_lossy();
            let Some(setting) = name.strip_prefix("OTEL_") else { continue };
            let setting = setting.replace("OTLP_TRACES_", "OTLP_");
            if !value.is_empty() && !SUPPORTED.split(' ').any(|supported| supported == setting) {
                ignored.push(name.into_owned());
            }
        }
        ignored
    }

    pub(crate) fn is_requested() -> bool {
        otlp_variable("ENDPOINT").is_some()
            && variable("OTEL_SDK_DISABLED").is_none_or(|text| switch(&text) != Ok(true))
            && variable("OTEL_TRACES_EXPORTER")
                .is_none_or(|text| !text.eq_ignore_ascii_case("none"))
    }

    /// Returns the layer that records the program's spans from the level `info`, and mosaik's
    /// [spans of requests](crate::guide::tracing#reading-the-spans). Give the subscriber's other layers filters
    /// of their own, since a global one would apply to this layer too.
    pub fn layer<S: Subscriber + for<'span> LookupSpan<'span>>(&self) -> impl Layer<S> + use<S> {
        let filter = Targets::new()
            .with_default(Level::INFO)
            .with_targets(UNEXPORTED.split(' ').map(|target| (target, LevelFilter::OFF)))
            .with_target("mosaik::trace", Level::DEBUG);
        tracing_opentelemetry::layer().with_tracer(self.0.tracer("mosaik")).with_filter(filter)
    }
}

impl Drop for OtlpExporter {
    fn drop(&mut self) {
        if let Err(error) = self.0.shutdown_with_timeout(LAST_EXPORT) {
            // The rest of the address may hold a password or a token.
            let url = otlp_variable("ENDPOINT").and_then(|text| reqwest::Url::parse(&text).ok());
            let collector = url.map(|url| url.origin().ascii_serialization());
            tracing::warn!(%error, collector, "the last spans were not exported; check that the collector runs");
        }
    }
}

fn span_exporter() -> Result<SpanExporter, BoxedError> {
    if let Some(exporter) = variable("OTEL_TRACES_EXPORTER")
        && !exporter.eq_ignore_ascii_case("otlp")
    {
        return Err(format!("the exporter {exporter} is not supported; use otlp").into());
    }
    if let Some(protocol) = otlp_variable("PROTOCOL")
        && !protocol.eq_ignore_ascii_case("http/protobuf")
    {
        return Err(format!(
            "the protocol {protocol} is not supported; use http/protobuf, usually at port 4318"
        )
        .into());
    }

    let timeout = match otlp_variable("TIMEOUT").map(|text| text.parse()) {
        Some(Ok(0)) => NO_TIMEOUT,
        Some(Ok(millis)) => Duration::from_millis(millis).min(NO_TIMEOUT),
        Some(Err(_)) => return Err("the timeout is no number of milliseconds".into()),
        None => DEFAULT_TIMEOUT,
    };

    // The exporter's own client would need a provider of cryptography to be installed for the whole process.
    let tls = trusted_roots()?.config().client_config(iroh::tls::default_provider())?;
    let client = reqwest::blocking::Client::builder()
        .tls_backend_preconfigured(tls)
        .timeout(timeout)
        .build()?;

    Ok(SpanExporter::builder()
        .with_http()
        .with_http_client(client)
        .with_timeout(timeout)
        .build()?)
}

/// The library reads these variables too, but samples everything unless the name is in lower case.
fn sampler() -> Result<Sampler, BoxedError> {
    let name = variable("OTEL_TRACES_SAMPLER").unwrap_or_else(|| "parentbased_always_on".into());
    let name = name.to_lowercase();
    let of_roots = name.strip_prefix("parentbased_");

    let sampler = match of_roots.unwrap_or(&name) {
        "always_on" => Sampler::AlwaysOn,
        "always_off" => Sampler::AlwaysOff,
        "traceidratio" => {
            let ratio = variable("OTEL_TRACES_SAMPLER_ARG").map_or(Ok(1.0), |text| text.parse());
            Sampler::TraceIdRatioBased(ratio.or(Err("the sampler's ratio is no number"))?)
        }
        _ => return Err(format!("the sampler {name} is not supported").into()),
    };
    Ok(if of_roots.is_some() { Sampler::ParentBased(Box::new(sampler)) } else { sampler })
}

fn trusted_roots() -> Result<TlsRoots, BoxedError> {
    let Some(path) = otlp_variable("CERTIFICATE") else { return Ok(TlsRoots::default()) };
    let roots = std::fs::read(&path).and_then(TlsRoots::from_pem);
    Ok(roots.map_err(|error| format!("cannot use {path}: {error}"))?)
}

/// Reads a setting of the exporter. Its variable for traces wins over the general one.
fn otlp_variable(setting: &str) -> Option<String> {
    variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{setting}"))
        .or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{setting}")))
}

fn variable(name: &str) -> Option<String> {
    Some(clean(&env::var(name).ok()?).to_owned()).filter(|text| !text.is_empty())
}
