//! Gives each node a network namespace, joined by a bridge. A cut drops packets silently and leaves connections open on
//! both sides, as between real machines. Needs root and `ip`.

use std::process::Command;

/// Network namespaces, removed on drop.
pub(crate) struct Hosts {
    prefix: String,
    /// Third byte of all addresses.
    net: u8,
    count: usize,
}

fn ip(words: &str) -> Result<(), String> {
    let done = Command::new("ip").args(words.split_whitespace()).output();
    let done = done.map_err(|error| format!("ip: {error}"))?;
    if done.status.success() {
        Ok(())
    } else {
        let said = String::from_utf8_lossy(&done.stderr);
        Err(format!("ip {words}: {}", said.trim()))
    }
}

impl Hosts {
    /// Returns an error if namespaces are unavailable: without root or `ip`, or in an unprivileged container. Once the
    /// first namespace exists, any further failure fails the test.
    pub(crate) fn new(count: usize) -> Result<Self, String> {
        if !rustix::process::geteuid().is_root() {
            return Err("only root makes network namespaces".to_owned());
        }
        let id = std::process::id();
        let hosts = Self {
            prefix: format!("dyn{id}x{count}"),
            net: ((id as usize + count) % 250) as u8,
            count,
        };
        ip(&format!("netns add {}s", hosts.prefix))?;
        hosts.make().unwrap();
        Ok(hosts)
    }

    fn make(&self) -> Result<(), String> {
        let Self { prefix, net, count } = self;
        // Avoid a one-letter name, which `ip` would read as an abbreviated option.
        ip(&format!("-n {prefix}s link add br0 type bridge"))?;
        ip(&format!("-n {prefix}s link set br0 up"))?;
        // The test process reaches the nodes through its own bridge port.
        ip(&format!(
            "link add {prefix}r type veth peer name r netns {prefix}s"
        ))?;
        ip(&format!("-n {prefix}s link set r master br0 up"))?;
        ip(&format!("addr add 10.77.{net}.254/24 dev {prefix}r"))?;
        ip(&format!("link set {prefix}r up"))?;
        for n in 0..*count {
            let host = self.namespace(n);
            ip(&format!("netns add {host}"))?;
            ip(&format!(
                "-n {prefix}s link add p{n} type veth peer name eth0 netns {host}"
            ))?;
            ip(&format!("-n {prefix}s link set p{n} master br0 up"))?;
            ip(&format!(
                "-n {host} addr add {}/24 dev eth0",
                self.address(n)
            ))?;
            ip(&format!("-n {host} link set eth0 up"))?;
            ip(&format!("-n {host} link set lo up"))?;
        }
        Ok(())
    }

    pub(crate) fn namespace(&self, n: usize) -> String {
        format!("{}n{n}", self.prefix)
    }

    pub(crate) fn address(&self, n: usize) -> String {
        format!("10.77.{}.{}", self.net, n + 1)
    }

    /// Drops the packets from one host to another, by sending them to an unused MAC address.
    pub(crate) fn cut(&self, from: usize, to: usize) {
        let (host, address) = (self.namespace(from), self.address(to));
        let neighbour = format!("{address} lladdr 02:00:00:00:00:99 dev eth0 nud permanent");
        ip(&format!("-n {host} neigh replace {neighbour}")).unwrap();
    }

    pub(crate) fn heal(&self, from: usize, to: usize) {
        let (host, address) = (self.namespace(from), self.address(to));
        ip(&format!("-n {host} neigh del {address} dev eth0")).unwrap();
    }

    fn remove(&self) {
        // Ignore errors: setup may not have created everything.
        let _ = ip(&format!("link del {}r", self.prefix));
        for n in 0..self.count {
            let _ = ip(&format!("netns del {}", self.namespace(n)));
        }
        let _ = ip(&format!("netns del {}s", self.prefix));
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        self.remove();
    }
}
