//! The names that `teepot-tdx-attest-rs` needs to compile. Each function fails, as on a machine without TDX.

#![allow(non_camel_case_types, reason = "the names are those of the C library")]

use tdx_attest_error_t::TDX_ATTEST_ERROR_DEVICE_FAILURE as NO_DEVICE;

#[derive(Clone, Copy, Debug)]
pub enum tdx_attest_error_t {
    TDX_ATTEST_SUCCESS,
    TDX_ATTEST_ERROR_INVALID_PARAMETER,
    TDX_ATTEST_ERROR_DEVICE_FAILURE,
}

#[derive(Clone, Copy)]
pub struct ByteArray<const N: usize> {
    pub d: [u8; N],
}

pub type tdx_uuid_t = ByteArray<16>;
pub type tdx_report_data_t = ByteArray<64>;
pub type tdx_report_t = ByteArray<1024>;

pub struct tdx_rtmr_event_t {
    pub event_data_size: u32,
}

pub fn tdx_att_get_quote(
    _: *const tdx_report_data_t,
    _: *const tdx_uuid_t,
    _: u32,
    _: *mut tdx_uuid_t,
    _: *mut *mut u8,
    _: *mut u32,
    _: u32,
) -> tdx_attest_error_t {
    NO_DEVICE
}

pub fn tdx_att_free_quote(_: *mut u8) -> tdx_attest_error_t {
    NO_DEVICE
}

pub fn tdx_att_get_report(_: *const tdx_report_data_t, _: *mut tdx_report_t) -> tdx_attest_error_t {
    NO_DEVICE
}

pub fn tdx_att_extend(_: *const tdx_rtmr_event_t) -> tdx_attest_error_t {
    NO_DEVICE
}

pub fn tdx_att_get_supported_att_key_ids(_: *mut tdx_uuid_t, _: *mut u32) -> tdx_attest_error_t {
    NO_DEVICE
}
