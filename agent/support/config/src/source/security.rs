//! Keys of the `security` block.

use serde::{Deserialize, Serialize};

use super::keys;

section! {
    /// Exceptions to the [security rules](../operations/teams.md).
    SecuritySource {
        /// Lets this server send private keys, and exchange data with other datacenters, without
        /// TLS. Use it only on a network that is encrypted in another way.
        allow_plaintext: Option<bool> {
            default: "false", bounds: "servers only", reload: Live, example: "true"
        },
        /// Services besides `mesh-gateway` that may register as mesh gateways without `mesh:write`.
        /// Set it on the primary's servers. `[]` empties the stored list.
        mesh_gateways: Option<Vec<String>> {
            default: "the stored list; none in a server pod", bounds: "up to 1,024 service names",
            reload: Live, example: r#"["border-east","border-west"]"#
        },
        /// All security rules always apply. `security.allow_plaintext` and the other named exceptions
        /// replace the profile `consul`.
        profile: Option<String> { ignored, example: r#""strict""# },
        /// No security rule can be turned off. `security.allow_plaintext` and the other named
        /// exceptions replace this list.
        except: Vec<String> { ignored, example: r#"["plaintext-keys"]"# },
    }
}
