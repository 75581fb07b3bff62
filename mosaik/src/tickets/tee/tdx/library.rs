//! Quotes from Intel's `libtdx_attest`, for kernels without configfs-tsm.

use std::io;

use bytes::Bytes;
use tdx_attest_rs::{
    tdx_att_get_quote, tdx_att_get_report, tdx_attest_error_t, tdx_report_data_t, tdx_report_t,
};

use crate::tickets::tee::{Evidence, EvidenceError, EvidenceSource, Platform};

/// Gets quotes through Intel's `libtdx_attest`. A node uses it if its kernel has no configfs-tsm.
#[derive(Clone, Copy, Debug, Default)]
pub struct TdxAttest;

impl EvidenceSource for TdxAttest {
    fn platform(&self) -> Result<Platform, EvidenceError> {
        // A report, unlike a quote, needs no service of the host.
        match tdx_att_get_report(None, &mut tdx_report_t { d: [0; 1024] }) {
            tdx_attest_error_t::TDX_ATTEST_SUCCESS => Ok(Platform::Tdx),
            _ => Err(EvidenceError::Unsupported),
        }
    }

    fn evidence(&self, report_data: &[u8; 64]) -> Result<Evidence, EvidenceError> {
        let platform = self.platform()?;
        let (code, quote) =
            tdx_att_get_quote(Some(&tdx_report_data_t { d: *report_data }), None, None, 0);
        let failed =
            || io::Error::other(format!("{code:?} from libtdx_attest: check /etc/tdx-attest.conf"));
        Ok(Evidence {
            platform,
            report: quote.ok_or_else(failed)?.into(),
            certificates: Bytes::new(),
        })
    }
}
