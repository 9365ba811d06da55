//! Makes a throwaway CA and one certificate for loopback addresses, for the demo. The CA's key is never stored.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose,
};

/// The paths of the PEM files.
#[derive(Debug)]
pub(crate) struct Generated {
    pub(crate) ca: PathBuf,
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
}

impl Generated {
    /// Writes `ca.crt`, `node.crt` and `node.key`. Fails if one of them exists.
    pub(crate) fn in_directory(directory: &Path) -> io::Result<Self> {
        let [ca, cert, key] = generate().map_err(io::Error::other)?;
        let write = |name: &str, label: &str, der: &[u8]| {
            let path = directory.join(name);
            let mut options = OpenOptions::new();
            let mut file = options
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&path)?;
            file.write_all(pem(label, der).as_bytes()).map(|()| path)
        };
        Ok(Self {
            ca: write("ca.crt", "CERTIFICATE", &ca)?,
            cert: write("node.crt", "CERTIFICATE", &cert)?,
            key: write("node.key", "PRIVATE KEY", &key)?,
        })
    }
}

/// The CA's certificate, the node's certificate and the node's key, in DER.
fn generate() -> Result<[Vec<u8>; 3], rcgen::Error> {
    let mut ca = CertificateParams::default();
    ca.distinguished_name
        .push(DnType::CommonName, "dynamo demo CA");
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;
    let mut node = CertificateParams::new(["localhost", "127.0.0.1", "::1"].map(str::to_owned))?;
    node.distinguished_name
        .push(DnType::CommonName, "dynamo demo");
    // Python's default context rejects a certificate without it.
    node.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    let node = node.signed_by(&key, &ca)?;
    Ok([ca.der().to_vec(), node.der().to_vec(), key.serialize_der()])
}

pub(super) fn pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(48).map(|line| STANDARD.encode(line)).collect();
    let body = lines.join("\n");
    format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n")
}
