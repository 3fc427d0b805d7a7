//! Compiles the .proto files with protox, so that no `protoc` has to be installed.

const TRAFFIC: &str = "lictor/traffic/v1/traffic.proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let files = protox::compile(
        ["lictor/mesh/v1/saved_state.proto", "lictor/server/v1/server.proto"],
        ["proto"],
    )?;
    tonic_prost_build::configure()
        .bytes(".lictor.server.v1")
        .skip_debug([
            ".lictor.mesh.v1.InlineKeyPair",
            ".lictor.mesh.v1.SavedState",
            ".lictor.mesh.v1.SavedCertificate",
            ".lictor.mesh.v1.KeepRequest",
            ".lictor.server.v1.JoinRequest",
            ".lictor.server.v1.JoinResponse",
        ])
        .compile_fds(files)?;
    // Generate this file again, because a codec applies to all files of one run.
    let mut traffic = protox::compile([TRAFFIC], ["proto"])?;
    traffic.file.retain(|file| file.name() == TRAFFIC);
    tonic_prost_build::configure()
        .extern_path(".lictor.mesh.v1", "crate::mesh::v1")
        .codec_path("crate::traffic::SmallBufferCodec")
        .compile_fds(traffic)?;
    Ok(())
}
