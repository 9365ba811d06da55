//! Chooses the proxy for an S3 server from the variables that curl and the AWS tools read.

use std::net::IpAddr;

use anyhow::Context as _;
use ureq::{Proxy, ProxyProtocol};

use super::settings::Settings;

/// The address that the client connects to.
#[derive(Clone, Copy)]
pub(super) struct Endpoint<'a> {
    pub(super) uses_tls: bool,
    /// In lower case, and without the brackets of an IPv6 address.
    pub(super) host: &'a str,
    pub(super) port: u16,
}

impl Endpoint<'_> {
    /// A SOCKS proxy is not supported, and counts as none.
    pub(super) fn proxy(self, settings: &Settings<'_>) -> anyhow::Result<Option<Proxy>> {
        let [lower, upper] = if self.uses_tls {
            ["https_proxy", "HTTPS_PROXY"]
        } else {
            ["http_proxy", "HTTP_PROXY"]
        };
        let exceptions = settings.get(&["no_proxy", "NO_PROXY"]).unwrap_or_default();
        let exceptions = exceptions.to_ascii_lowercase();
        // For a proxy, these names mean another machine.
        let is_direct = matches!(self.host, "localhost" | "127.0.0.1" | "::1")
            || exceptions.split([',', ' ']).any(|it| self.matches(it));
        let url = settings.get(&[lower, upper, "all_proxy", "ALL_PROXY"]);
        let proxy = url.filter(|_| !is_direct).map(|it| Proxy::new(&it));
        // The URL may hold a password.
        let invalid = || format!("{upper} must be http[s]://[USER:PASSWORD@]HOST[:PORT]");
        let proxy = proxy.transpose().with_context(invalid)?;
        Ok(proxy.filter(|it| matches!(it.protocol(), ProxyProtocol::Http | ProxyProtocol::Https)))
    }

    /// Whether an entry of `NO_PROXY` covers this endpoint.
    fn matches(self, entry: &str) -> bool {
        if let Some(prefix) = entry.strip_suffix('*') {
            return self.host.starts_with(prefix);
        }
        let entry = match entry.rsplit_once(':') {
            Some((host, port)) if entry.starts_with('[') == host.ends_with(']') => {
                let has_port = host.ends_with(']') || !host.contains(':');
                if has_port && port.parse() != Ok(self.port) {
                    return false;
                }
                if has_port { host } else { entry }
            }
            _ => entry,
        };
        if let Ok(address) = self.host.parse() {
            return is_in_network(address, entry.trim_matches(['[', ']']));
        }
        let domain = entry.trim_start_matches('*').trim_matches('.');
        let rest = self.host.trim_end_matches('.').strip_suffix(domain);
        !domain.is_empty() && rest.is_some_and(|it| it.is_empty() || it.ends_with('.'))
    }
}

/// `network` is an address, or one with the length of a prefix.
fn is_in_network(address: IpAddr, network: &str) -> bool {
    let (first, length) = network.split_once('/').unwrap_or((network, "128"));
    let equal_bits = match (address, first.parse()) {
        _ if first.parse() == Ok(address) => return true,
        (IpAddr::V4(one), Ok(IpAddr::V4(other))) => {
            (one.to_bits() ^ other.to_bits()).leading_zeros()
        }
        (IpAddr::V6(one), Ok(IpAddr::V6(other))) => {
            (one.to_bits() ^ other.to_bits()).leading_zeros()
        }
        _ => return false,
    };
    length.parse().is_ok_and(|it: u32| equal_bits >= it)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(uses_tls: bool, host: &str, variables: &[(&str, &str)]) -> Option<String> {
        let lookup = |name: &str| {
            let found = variables.iter().find(|it| it.0 == name);
            found.map(|it| it.1.to_owned())
        };
        let endpoint = Endpoint {
            uses_tls,
            host,
            port: 9000,
        };
        let proxy = endpoint.proxy(&Settings(&lookup)).unwrap();
        proxy.map(|it| it.host().to_owned())
    }

    #[test]
    fn the_scheme_selects_the_variable() {
        let (secure, plain) = (("HTTPS_PROXY", "secure:1"), ("http_proxy", "plain:1"));
        let all = ("ALL_PROXY", "http://all:1");
        for (uses_tls, variables, wanted) in [
            (false, &[secure][..], None),
            (true, &[plain], None),
            (false, &[secure, plain, all], Some("plain")),
            (true, &[secure, plain, all], Some("secure")),
            (true, &[plain, all], Some("all")),
            (true, &[("ALL_PROXY", "socks5://all:1")], None),
        ] {
            assert_eq!(proxy(uses_tls, "s3.test", variables).as_deref(), wanted);
        }
    }

    #[test]
    fn an_exception_covers_subdomains_and_networks() {
        for (host, exceptions, is_direct) in [
            ("b.s3.corp.test", "other, Corp.test", true),
            ("corp.test", ".corp.test", true),
            ("s3.corp.test", "*.corp.test:9000", true),
            ("s3.corp.test", "corp.test:443", false),
            ("mycorp.test", "corp.test,,", false),
            ("s3.test", "*", true),
            ("10.1.2.3", "10.0.0.0/8", true),
            ("10.1.2.3", "10.1.2.3:9000", true),
            ("10.1.2.3", "10.1.*", true),
            ("10.1.2.3", "10.1.3.0/24,10.1.2.2,2.3,::/0", false),
            ("fd00::1", "fd00::/8", true),
            ("fd00::1", "fd00::1", true),
            ("fd00::1", "[fd00::1]", true),
            ("fd00::1", "[fd00::1]:9000", true),
            ("fd00::1", "[fd00::1]:1,fe00::/8", false),
        ] {
            let variables = [("HTTPS_PROXY", "proxy:1"), ("NO_PROXY", exceptions)];
            let proxy = proxy(true, host, &variables);
            assert_eq!(proxy.is_none(), is_direct, "{host}: {exceptions}");
        }
    }
}
