//! Certificates and keys. The settings that turn TLS on are in the sections of their ports.

use super::PLAIN;
use crate::config::ClientAuth;
use crate::config::settings::Setting;
use crate::config::value::{no_optional_yes, word_of};

const CLIENT_AUTH: [(&str, ClientAuth); 3] = [
    ("no", ClientAuth::No),
    ("optional", ClientAuth::Optional),
    ("yes", ClientAuth::Yes),
];

pub(super) const ROWS: &[Setting] = &[
    Setting {
        name: "tls.cert_file",
        aliases: &["tls-cert-file"],
        default: "\"\"",
        doc: "PEM file with the node's certificate, followed by any intermediate certificates. For peer.tls, an \
              extendedKeyUsage must allow both serverAuth and clientAuth. SIGHUP, or CONFIG SET \
              of any setting of this section, reads all three files again.",
        mutable: true,
        get: |c| c.tls.cert_file.clone(),
        put: |c, text| {
            text.clone_into(&mut c.tls.cert_file);
            Some(())
        },
        ..PLAIN
    },
    Setting {
        name: "tls.key_file",
        aliases: &["tls-key-file"],
        default: "\"\"",
        doc: "PEM file with the certificate's private key, without a passphrase: PKCS#8, PKCS#1 or SEC1, and RSA of \
              2048 to 4096 bits, P-256, P-384 or Ed25519. It may be the same file as tls.cert_file.",
        mutable: true,
        get: |c| c.tls.key_file.clone(),
        put: |c, text| {
            text.clone_into(&mut c.tls.key_file);
            Some(())
        },
        ..PLAIN
    },
    Setting {
        name: "tls.ca_file",
        aliases: &["tls-ca-cert-file"],
        default: "\"\"",
        doc: "PEM file with the CAs that sign the certificates of nodes and clients. Required for peer.tls and \
              tls.auth_clients.",
        mutable: true,
        get: |c| c.tls.ca_file.clone(),
        put: |c, text| {
            text.clone_into(&mut c.tls.ca_file);
            Some(())
        },
        ..PLAIN
    },
    Setting {
        name: "tls.auth_clients",
        aliases: &["tls-auth-clients"],
        default: "\"no\"",
        allowed: "no, optional or yes",
        doc: "Whether clients of client.tls_port need a certificate. With optional, one that they send must be valid. \
              Redis's default is yes.",
        mutable: true,
        get: |c| word_of(&c.tls.auth_clients, &CLIENT_AUTH),
        put: |c, text| no_optional_yes(text, &CLIENT_AUTH).map(|auth| c.tls.auth_clients = auth),
        ..PLAIN
    },
];
