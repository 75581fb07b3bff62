//! The program of `tests/released/`, after the upgrade steps.

#[path = "../../../released/after.rs"]
#[allow(dead_code)]
mod declarations;
#[path = "../../../released/node.rs"]
mod node;

#[mosaik::main("steps", offline = true, log = "error")]
async fn main(network: mosaik::Network) -> anyhow::Result<()> {
    node::serve(&network).await
}
