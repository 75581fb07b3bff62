//! Two processes attest to each other over QUIC.

use mosaik_tests::{NodeProcess, unique_name};

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn stream_function_group_and_collection_work_until_a_ticket_expires() {
    let (program, network) = (env!("CARGO_BIN_EXE_attested-node"), unique_name());
    let mut writer = NodeProcess::start(program, &[&network]);
    let mut reader = NodeProcess::start(program, &[&network, &writer.ticket().to_string()]);
    writer.send_line("write");
    assert_eq!(writer.line(), "write");
    for command in ["read", "expire"] {
        reader.send_line(command);
        assert_eq!(reader.line(), command);
    }
    writer.send_line("alive");
    assert_eq!(writer.line(), "alive");
}
