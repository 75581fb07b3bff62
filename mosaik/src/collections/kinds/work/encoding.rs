//! The positions of the values in the commands, responses, notes and states of this kind.

use super::{JobOptions, WorkKind};
use crate::collections::{
    kinds::parts::NUMBER,
    store::{
        EncodingPart::{self, Bare, Optional, Repeated, Skip, Value},
        EncodingParts, FieldKind, KindEncoding, VALUE,
        element::Opaque,
    },
};

const JOBS: EncodingPart = Repeated(&[Skip(super::skip_job_head), Value]);

const NEW_JOBS: EncodingParts =
    &[Skip(|input| JobOptions::take(input).map(drop)), Repeated(&[Value])];

pub(crate) const WORK_QUEUE: KindEncoding = {
    use super::op::*;
    KindEncoding {
        name: "work queue",
        overwrites: false,
        roles: &[VALUE],
        arguments: |op| if matches!(op, PUSH | EXTEND) { NEW_JOBS } else { &[] },
        response: |op| if op == TAKE { &[Optional(&[NUMBER, NUMBER, Bare(0)])] } else { &[] },
        note: &[],
        entries: &[JOBS],
        state: &[NUMBER, JOBS],
        empty_state: &[0],
        opaque: Some(FieldKind::of::<WorkKind<Opaque>>()),
    }
};
