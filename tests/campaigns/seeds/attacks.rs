//! Every attack beside an honest pair, in processes of their own: nothing is lost, nothing panics,
//! the memory of the attacked node is bounded, and it counts what it refuses by the reason.
//!
//! The throughput that the pair retains depends on the machine's load, so only the campaign asserts
//! it.

use std::path::Path;

use mosaik_tests::hostile::{Attack, Carrier, withstand};

macro_rules! attacks {
    ($($name:ident: $attack:ident,)*) => {
        $(
            #[test]
            fn $name() {
                harms_nobody(Attack::$attack, Carrier::Quic);
            }
        )*

        const TESTED: &[Attack] = &[$(Attack::$attack),*];
    };
}

attacks! {
    noise_instead_of_a_hello_harms_nobody: HelloGarbage,
    peers_of_another_network_harm_nobody: WrongMac,
    silent_connections_harm_nobody: SilentConnections,
    slow_hellos_harm_nobody: SlowHello,
    noise_in_a_hello_harms_nobody: BodiesGarbage,
    connection_flood_harms_nobody: Crowd,
    noise_on_streams_harms_nobody: StreamGarbage,
    half_open_streams_harm_nobody: HalfOpenStreams,
    noise_between_lanes_harms_nobody: SignalGarbage,
    noise_on_the_bulk_lane_harms_nobody: BulkGarbage,
    noise_on_the_log_lane_harms_nobody: LogGarbage,
    consumers_that_never_read_harm_nobody: NeverReads,
    consumers_that_never_acknowledge_harm_nobody: NeverAcknowledges,
    malformed_consumer_messages_harm_nobody: WordGarbage,
    lying_producers_harm_nobody: LyingProducer,
    producers_that_never_finish_harm_nobody: BegunDatums,
    hostile_acceptors_harm_nobody: HostileAcceptor,
    lies_in_syncs_harm_nobody: SyncLies,
    syncs_out_of_turn_harm_nobody: SyncTurns,
    floods_of_entries_harm_nobody: SyncFlood,
    summaries_of_nonexistent_peers_harm_nobody: SyncPhantoms,
    lies_in_gossip_harm_nobody: GossipLies,
    floods_of_gossip_harm_nobody: GossipFlood,
    hostile_files_and_links_harm_nobody: LocalFiles,
    noise_instead_of_tls_harms_nobody: TlsGarbage,
    silent_tcp_connections_harm_nobody: TcpSilence,
    wrong_tokens_over_tcp_harm_nobody: TcpWrongToken,
    malformed_tcp_records_harm_nobody: RecordGarbage,
    floods_of_tcp_streams_harm_nobody: TcpStreamFlood,
    skipped_tcp_stream_ids_harm_nobody: TcpSkippedStreams,
    tcp_streams_of_the_wrong_direction_harm_nobody: TcpWrongDirection,
    tiny_frames_and_padding_over_tcp_harm_nobody: WastefulRecords,
    unread_tcp_sockets_harm_nobody: TcpNeverReads,
    resumptions_of_tcp_lanes_harm_nobody: TcpResumptions,
    noise_on_kept_streams_harms_nobody: KeptGarbage,
}

#[test]
fn attacks_on_quic_lanes_harm_no_pair_over_tcp() {
    for attack in [Attack::BulkGarbage, Attack::NeverReads, Attack::LyingProducer] {
        harms_nobody(attack, Carrier::Tcp);
    }
}

#[test]
fn every_attack_is_tested() {
    for attack in Attack::ALL {
        assert!(TESTED.contains(attack), "{attack}");
    }
}

fn harms_nobody(attack: Attack, carrier: Carrier) {
    let outcome = withstand(Path::new(env!("CARGO_BIN_EXE_hostile")), attack, carrier)
        .unwrap_or_else(|error| panic!("{attack}: {error:#}"));
    println!("{outcome}\n    refused: {}", outcome.refused);
    let expected = attack.expected();
    assert!(outcome.was_exercised(), "{attack}: {expected:?} was not counted: {outcome:?}");
    assert!(outcome.is_small(), "{attack}: the node took too much memory: {outcome:?}");
}
