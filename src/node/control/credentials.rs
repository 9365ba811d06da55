//! Reloads the node's certificates and secret files, and tells when the certificates expire.

use crate::node::Node;
use crate::tls::Expiry;

impl Node {
    /// Reads the certificates and the secret files again. Open connections are not affected. If any file is invalid,
    /// the node keeps all its previous certificates and secrets.
    pub(crate) fn reload_files(&self) {
        let _one_at_a_time = self.changing.lock();
        let mut config = self.config.load().as_ref().clone();
        match config.reload_files() {
            Ok(false) => {}
            Ok(true) => {
                if config.client.password != self.config.load().client.password
                    && !self.users.uses_configured_password()
                {
                    tracing::warn!(
                        "the new client.password_file has no effect, because ACL rules have set the default user's \
                         password; change that with ACL SETUSER or CONFIG SET requirepass"
                    );
                }
                self.apply(config);
                tracing::info!("reloaded the certificate and secret files");
            }
            Err(problem) => {
                tracing::error!(
                    "reload failed, keeping the previous certificates and secrets: {problem}"
                );
            }
        }
    }

    /// When the loaded certificates expire. Empty without TLS.
    pub(crate) fn certificate_expiries(&self) -> Vec<Expiry> {
        let config = self.config.load();
        let credentials = config.tls.credentials.as_ref();
        credentials.map_or_else(Vec::new, |loaded| loaded.expiries.clone())
    }
}
