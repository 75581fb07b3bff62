//! The decoders of the messages between members and their clients or tailing readers.

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::protocol::{
    CLIENT_PROOF, ClientGreeting, ClientRequest, ClientResponse, MemberGreeting, ReadBatch,
    ReadFloor, ReadTypes, RecallRequest, ServingStatus,
};
use crate::{
    groups::{
        GroupKey, KeyProof, Reply,
        compat::FeatureLevel,
        consensus::raft::{LogMark, LogPage},
        replica::{
            encoding::{response::MachineResponse, session_id::SessionId},
            format::DeclaredFormats,
            outbox::command::{OutboxAddress, OutboxCommand, OutboxOperation},
            state::{ApplyOutcome, ApplyOutcomeKind, LogPayload},
        },
        services::readers::protocol::{
            EntryPosition, TailEnvelope, TailRequest, TailResponse, TailStart,
        },
        types::{
            ids::IncarnationId,
            index::{Index, Term},
        },
    },
    schema,
    test_hooks::decoder::Decoder,
    tickets::Ticket,
    transport::decode_message,
};

pub(crate) fn decoders() -> Vec<Decoder> {
    let peer = iroh::SecretKey::from_bytes(&[7; 32]).public();
    let format = DeclaredFormats::unknown().own;
    let proof = Some(KeyProof::new(CLIENT_PROOF, &GroupKey::from_secret("key"), &peer, &peer));
    let incarnation = IncarnationId::new(7, [7; 16]);
    let id = format.id();

    let status = ServingStatus {
        refusal: Some(crate::groups::MemberRefusal::AwaitsRestore),
        founding: Some(crate::groups::member::founding::GroupFounding {
            root: incarnation,
            is_restored: true,
            is_on_disk: true,
            merged: vec![incarnation],
        }),
        leader: peer,
        term: Term(7),
        incarnation,
        is_strict: true,
        can_read: true,
        generation: 1,
        format: Some(format.encode()),
        read_types: Some(ReadTypes::Collection(id)),
    };

    let requests = [
        ClientRequest::Reads(ReadBatch {
            types: ReadTypes::Collection(id),
            floor: Some(ReadFloor { incarnation, index: Index(7) }),
            reads: vec![Bytes::from_static(&[0, 7]); 2],
        }),
        ClientRequest::Recall(RecallRequest {
            incarnation,
            index: Index(7),
            session: SessionId(7),
            first: 1,
            last: 7,
        }),
        ClientRequest::Run { incarnation, nonce: 7, run: Bytes::from_static(&[7; 40]) },
        ClientRequest::Forwarded {
            client: peer,
            request: Bytes::from_static(&[7; 40]),
            tickets: vec![Ticket::new("class".into(), Bytes::new())],
        },
        ClientRequest::Read { format: id, command: Bytes::from_static(&[0, 7]) },
    ];

    let applied = ApplyOutcomeKind::Executed(MachineResponse::Applied(Reply::new(&[7; 30])));
    let outcome = (ApplyOutcome::new(SessionId(7), 1, Index(7), applied), Some(id));
    let done =
        OutboxOperation::Done { name: "mailer".into(), holder: 7, offset: Default::default() };

    let from = EntryPosition { incarnation, index: 7 };
    let tail_requests = [
        TailRequest::Snapshot { hash: [7; 32], offset: 7 },
        TailRequest::Entries { from, is_current: true },
    ];

    let formats = [format.encode(), format.encode()];
    let payloads = vec![(Term(7), LogPayload(Bytes::from_static(&[7; 40])))];
    let page = LogPage { payloads, next: 8, is_last: true };
    let tail_responses = [
        TailResponse::Start(TailStart {
            next: from,
            hash: [7; 32],
            len: 7,
            formats,
            generation: 1,
        }),
        TailResponse::Entries { page, leader: peer, term: Term(7), timing: None },
    ];

    vec![
        messages(
            "groups/tail-request",
            &tail_requests.map(|request| TailEnvelope {
                request,
                reads_hashed_keys: true,
                level: Some(FeatureLevel::CURRENT),
                mark: Some(LogMark { index: Index(7), time_us: 7 }),
            }),
        ),
        messages("groups/tail-response", &tail_responses),
        messages(
            "groups/client-greeting",
            &[ClientGreeting {
                proof,
                format: Some(id),
                newer_proof: proof,
                level: Some(FeatureLevel::CURRENT),
            }],
        ),
        messages("groups/member-greeting", &[MemberGreeting::Admitted(proof, Some(status))]),
        messages("groups/client-request", &requests),
        messages(
            "groups/client-response",
            &[
                ClientResponse::Outcomes(Index(7), vec![outcome]),
                ClientResponse::Reads(
                    incarnation,
                    vec![None, Some((Index(7), Bytes::from_static(&[7])))],
                ),
            ],
        ),
        Decoder::new("groups/outbox-command", |bytes| OutboxCommand::decode(bytes).is_some())
            .sample(OutboxAddress::of_field("sold").command(&done)),
    ]
}

fn messages<T: Serialize + DeserializeOwned + 'static>(
    name: &'static str,
    samples: &[T],
) -> Decoder {
    let mut decoder = Decoder::new(name, |bytes| decode_message::<T>(bytes).is_ok());
    decoder.samples.extend(samples.iter().flat_map(schema::encode).map(Vec::from));
    decoder
}
