//! Fuzz targets for the messages of hosts, the plan, and a host's file.

use bytes::Bytes;
use iroh::SecretKey;

use super::{
    host::StoredFounding,
    plan::{HostSurvey, ShardPlan},
    protocol::{
        HostPhase, HostRequest, HostResponse, HostStatus, HostTypes, MailRequest, MailStatus,
        ProvedRequest, Retirement, ServiceSize,
    },
};
use crate::{
    groups::replica::format::DeclaredFormats,
    id::{PeerId, UniqueId},
    schema::{self, fuzzing::encoded},
    test_hooks::decoder::Decoder,
    transport::decode_message,
};

const SIZE: ServiceSize = ServiceSize { shards: 4, copies: 3 };

fn hosts() -> impl Iterator<Item = (PeerId, Option<UniqueId>)> {
    (0..4).map(|number| (SecretKey::from_bytes(&[number; 32]).public(), None))
}

pub(crate) fn decoders() -> Vec<Decoder> {
    let id = UniqueId::from("founding");
    let plan = ShardPlan::new(SIZE, hosts()).encode();
    let status = HostStatus {
        size: SIZE,
        phase: HostPhase::Founded(id),
        domain: Some(id),
        build: id,
        plan: Some(id),
        settled: vec![0, 4],
        is_broken: false,
        types: HostTypes {
            id: DeclaredFormats::unknown().own.id(),
            is_by_hand: false,
            are_in_use: true,
        },
        needs_backup: false,
        splits: true,
        unrestored: vec![1],
    };
    let retirement = Retirement::UnderWay { is_host: true, moving: vec!["wallet/1".into()] };

    let plans = Decoder::new("shards/plan", |bytes| {
        let survey = HostSurvey { responding: hosts().collect(), ..HostSurvey::default() };
        ShardPlan::decode(bytes, SIZE)
            .is_some_and(|plan| plan.next(&survey).0.groups().count() == 5)
    });
    vec![
        plans.sample(plan.clone()),
        Decoder::new("shards/proof", |bytes| decode_message::<ProvedRequest>(bytes).is_ok())
            .sample(encoded(&([7_u8; 32], Some([8_u8; 32]), Bytes::from_static(&[0])))),
        Decoder::new("shards/request", |bytes| decode_message::<HostRequest>(bytes).is_ok())
            .sample(encoded(&HostRequest::Sync { founding: id, hash: id, plan: Some(plan) }))
            .sample(encoded(&HostRequest::Mail { founding: id, request: MailRequest::Hold }))
            .sample(encoded(&HostRequest::Lead { founding: id, group: 3 })),
        Decoder::new("shards/response", |bytes| decode_message::<HostResponse>(bytes).is_ok())
            .sample(encoded(&HostResponse::Status(status.into())))
            .sample(encoded(&HostResponse::Mail(vec![(2, MailStatus::default())])))
            .sample(encoded(&HostResponse::Retiring(retirement))),
        Decoder::new("shards/founding", |bytes| {
            schema::decode_prefix::<StoredFounding>(bytes).is_ok()
        })
        .sample(encoded(&StoredFounding { id, size: SIZE })),
    ]
}
