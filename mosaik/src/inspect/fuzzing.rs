//! The decoders of an operator's requests and their responses.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use iroh::SecretKey;

use super::{
    CallerReport, CursorChange, CursorReport, DeclaredTypes, InspectRefusal, NodeHealthReport,
    NodeReport,
    protocol::{GroupOperation, InspectRequest, InspectResponse, operator_proof},
    report::ReportExtension,
};
use crate::{
    groups::{
        EncodedChange, EncodedField, GroupChange, GroupKey, RowFilter, member::content::RowWrite,
    },
    id::UniqueId,
    pipelines::{PipelineReport, StageReport},
    schema::{
        self, Schema, checked_schema_of,
        declaration::{Declarations, SchemaChoice},
        schema_of,
    },
    test_hooks::decoder::Decoder,
};

type Sample = (Option<u8>, BTreeMap<String, Result<i64, [u8; 16]>>, Vec<f32>);

pub(crate) fn decoders() -> Vec<Decoder> {
    let id = UniqueId::from("prices");
    let peer = SecretKey::from_bytes(&[1; 32]).public();
    let proof = operator_proof(&GroupKey::new(id), &peer, &peer);
    let cell = Bytes::from("cell");
    let filter =
        RowFilter { field: Some(1), key: Some(cell.clone()), is_key_a_position: false, limit: 10 };

    let requests = [
        InspectRequest::DescribeExtended(SchemaChoice::Of(id)),
        InspectRequest::Tap { stream: id, is_sample: true },
        InspectRequest::Read { group: id, proof, filter, follows: true },
        InspectRequest::Change { group: id, proof, change: GroupChange::Evict(peer) },
        InspectRequest::Download(Duration::MAX),
        InspectRequest::DescribeExtended(SchemaChoice::None),
        InspectRequest::Types(id),
        InspectRequest::ReadState { group: id, proof, path: "accounts.ann".into() },
        InspectRequest::Cursors {
            group: id,
            proof,
            outbox: "sold".into(),
            change: Some(("mailer".into(), CursorChange::MoveTo(Default::default()))),
        },
        InspectRequest::TapOutbox {
            group: id,
            proof,
            outbox: "sold".into(),
            after: Some(Default::default()),
        },
        InspectRequest::Operate {
            group: id,
            proof,
            operation: GroupOperation::Backup { is_local: true },
        },
    ];

    let types = [("request", checked_schema_of::<Sample>())];
    let declaration =
        Declarations::new(SchemaChoice::All).declare((id, Some("prices")), None, types);
    let report = NodeReport {
        pipelines: vec![PipelineReport {
            name: "admit".into(),
            stages: vec![StageReport { id, name: "check".into(), handlers: 1, responses: 2 }],
            group: Some((id, "chain".into())),
            window: 1,
            oldest_ms: 2,
            waits_for: Some("a response of check".into()),
            is_stalled: false,
            is_draining: false,
            unusable: None,
            submitted: 3,
            applied: 2,
            retries: 4,
            failed: 5,
            recent_failure: Some("panicked".into()),
        }],
        roles: vec![super::RoleReport { name: "api".into(), wanted: 2, is_own: true }],
        clients: [(id, super::ClientReport { calls: 1, items: 2 })].into(),
        hosts: vec![crate::shards::HostReport {
            has_rotated_keys: false,
            shards: 4,
            groups: vec!["wallet/1".into()],
            planned: Some(vec![1]),
            refusal: None,
            name: "wallet".into(),
            id,
            founding: Ok("0123456789".into()),
            held: vec![0, 17],
            led: vec![17],
            stuck_mail: vec!["mail from wallet/17 waits".into()],
            holds_mail: false,
            moving: Some(1),
            paused: None,
        }],
        tcp_peers: Vec::new(),
        tcp_fallbacks: Default::default(),
        lacks_storage_key: true,
        dry_runs: Vec::new(),
        attestation: super::AttestationReport {
            measurements: [("mrtd".into(), "00".into())].into(),
            policies: [("images".into(), super::PolicyReport { epoch: 1, document: Some(id) })]
                .into(),
            collateral_expires: Some(jiff::Timestamp::UNIX_EPOCH),
            ..Default::default()
        },
        rotations: Vec::from_iter(
            crate::transport::Keyring::new(Some(crate::transport::RotatedKeys::new("new")))
                .report(Some("group")),
        ),
        memory: Some(super::MemoryReport { bytes: 1, limit: 2 }),
        version: "0.1.0".into(),
        uptime: Duration::from_secs(1),
        producers: Vec::new(),
        consumers: Vec::new(),
        handlers: Vec::new(),
        callers: vec![CallerReport { declaration, fingerprint: id, handlers: vec![peer] }],
        members: Vec::new(),
        client_outages: [(id, "it has no leader".into())].into(),
        unopened: [(id, Some("map shop.stock".into()))].into(),
        departed: [(peer, "cleo".into())].into(),
        health: Some(NodeHealthReport { unready: vec!["it leaves".into()], connected: vec![peer] }),
    };
    let extension = ReportExtension::of(&report);

    let write = RowWrite { field: 1, is_removal: false, cells: vec![cell.clone(); 2] };
    let write = Decoder::new("inspect/write", |bytes| RowWrite::decode(bytes).is_some())
        .sample(schema::encode(&write).unwrap_or_default());

    let cells = vec![(0, cell.clone())];
    let responses = [
        InspectResponse::Refused(InspectRefusal::failed("no")),
        InspectResponse::Types(DeclaredTypes::of(&report, id)),
        InspectResponse::ExtendedReport(report.into(), extension.into()),
        InspectResponse::Working(Some((1, 2))),
        InspectResponse::Cursors(
            vec![CursorReport {
                name: "mailer".into(),
                done: Default::default(),
                lag: 7,
                skipped: Vec::new(),
            }],
            vec![vec![Default::default()]],
        ),
        InspectResponse::Backup { index: 7, bytes: 4 },
        InspectResponse::State("{}".into()),
        InspectResponse::Chunk(cell.clone()),
        InspectResponse::Datums { datums: vec![cell.clone()], missed: 3 },
        InspectResponse::Entries {
            version: 7,
            fields: vec![EncodedField { field: 0, len: 1, cells: cell }],
        },
        InspectResponse::Changes(vec![EncodedChange {
            version: 8,
            field: 0,
            change: "inserted".into(),
            cells,
        }]),
    ];

    let request =
        Decoder::new("inspect/request", |bytes| InspectRequest::from_bytes(bytes).is_ok());
    let response = Decoder::new("inspect/response", |bytes| {
        schema::decode_prefix::<InspectResponse>(bytes).is_ok()
    });

    // A schema, and then a value that is read, shown and written again by it.
    let value = Decoder::new("inspect/value", |bytes| {
        let Ok((schema, value)) = schema::take::<Schema>(bytes) else { return false };
        let Ok(value) = schema.decode(value) else { return false };
        let _ = schema.encode_variant(0, std::slice::from_ref(&value));
        let _ = (schema.encode(&value), format!("{schema:#} {value}"));
        true
    });
    let sample: Sample =
        (Some(1), [("a".into(), Ok(-5)), ("b".into(), Err([7; 16]))].into(), vec![0.5]);
    let sample = schema::encode(&(&*schema_of::<Sample>(), sample)).unwrap_or_default();

    vec![
        requests.iter().fold(request, |decoder, message| decoder.sample(message.to_bytes())),
        responses.iter().fold(response, |decoder, message| decoder.sample(message.to_bytes())),
        value.sample(sample),
        write,
    ]
}
