//! Generates the client and the server of the gRPC echo service.

fn main() -> std::io::Result<()> {
    tonic_prost_build::compile_protos("proto/echo.proto")
}
