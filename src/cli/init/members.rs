//! Adds a node to the files of a folder, or removes one.

use anyhow::{Context as _, ensure};

use super::address::{Address, Machines};
use super::folder::{ADMIN, AUTHORITY, BACKUP, Folder, HAPROXY, Node};
use super::plan::DATA_DIRECTORY;
use super::tls::Certificates;
use super::{balancer, jobs};

/// The port for cluster clients. Nodes that share a machine have theirs at a distance from the client port.
const CLUSTER_PORT: u16 = 7_000;
const CLUSTER_OFFSET: u16 = 4_000;

/// Gives a node the port `wanted` for cluster clients, or else another that is free on its machine.
fn open_cluster_port(folder: &mut Folder, address: &Address, wanted: u16) -> anyhow::Result<()> {
    let (nodes, mut node) = (folder.nodes()?, folder.find(&address.to_string())?);
    node.config.client.cluster_port = 0;
    let is_shared = Machines::parse(&folder.addresses()?)?.is_shared(address);
    let first = (!is_shared).then_some(wanted);
    let mut ports = first
        .into_iter()
        .chain(address.port() + CLUSTER_OFFSET..u16::MAX);
    let port = ports.find(|it| !node.ports().contains(it) && !node.is_taken(*it, &nodes));
    folder.set(&node, "client.cluster_port", &port.unwrap_or(0).to_string())
}

/// Gives the nodes of a new sharded cluster their port for cluster clients, if they have none.
pub(super) fn open_cluster_ports(folder: &mut Folder) -> anyhow::Result<()> {
    let nodes = folder.nodes()?;
    let mut closed = nodes.iter().filter(|it| it.config.client.cluster_port == 0);
    closed.try_for_each(|it| open_cluster_port(folder, &it.address, CLUSTER_PORT))
}

/// Gives a new node a copy of the template's files, with its edits.
pub(super) fn add(
    folder: &mut Folder,
    template: &Node,
    address: &Address,
    certificates: &Certificates,
) -> anyhow::Result<Node> {
    let mut addresses = folder.addresses()?;
    ensure!(
        !addresses.contains(&address.to_string()),
        "{address} is in the cluster already"
    );
    addresses.push(address.to_string());
    let (machines, nodes) = (Machines::parse(&addresses)?, folder.nodes()?);
    let numbers = nodes
        .iter()
        .filter_map(|it| it.name().strip_prefix('n')?.parse::<u32>().ok());
    let name = format!("n{}", u64::from(numbers.max().unwrap_or(0)) + 1);
    let node = Node {
        directory: machines.folder(address),
        address: address.clone(),
        config: template.config.clone(),
    };
    let is_taken = nodes.iter().any(|it| it.directory == node.directory);
    ensure!(
        !is_taken,
        "the directory {} has another node's files",
        node.directory
    );
    for (path, text) in folder.files.clone() {
        if let Some(name) = path.strip_prefix(&template.file("")) {
            folder.put(&node.file(name), text);
        }
    }
    let config = &template.config;
    let port = if config.client.port == 0 {
        "client.tls_port"
    } else {
        "client.port"
    };
    folder.set(&node, port, &address.port().to_string())?;
    folder.set(&node, "node.name", &name)?;
    folder.set(&node, "peer.advertise", &address.host)?;
    folder.set(&node, "client.advertise", "")?;
    if machines.is_shared(address) {
        folder.set(&node, "node.data_dir", &format!("{DATA_DIRECTORY}/{name}"))?;
    }
    let clients = config.client.bind.join(" ");
    for [setting, hosts] in [
        ["client.bind", &clients],
        ["peer.bind", &config.peer.bind],
        ["http.bind", &config.http.bind],
    ] {
        let hosts = hosts.split(' ').map(|it| {
            if it == template.address.host {
                &address.host
            } else {
                it
            }
        });
        folder.set(&node, setting, &hosts.collect::<Vec<_>>().join(" "))?;
    }
    if config.client.cluster_port != 0 {
        open_cluster_port(folder, address, config.client.cluster_port)?;
    }
    if config.uses_tls() {
        ensure!(
            folder.has(AUTHORITY) || matches!(certificates, Certificates::Given(_)),
            "the cluster uses TLS, so name the new node's certificate with --with-tls=DIR"
        );
        certificates.give_to_node(folder, &node)?;
    }
    let node = folder.find(&address.to_string())?;
    let http_port = node
        .config
        .http_port()
        .context("the node has no HTTP port")?;
    folder.edit(&node.file(BACKUP), |text| {
        jobs::with_option(text, "--addr", &address.to_string())
    })?;
    folder.edit(HAPROXY, |text| {
        balancer::with_node(text, address, http_port)
    })?;
    list_nodes(folder)?;
    Ok(node)
}

pub(super) fn remove(folder: &mut Folder, node: &Node) -> anyhow::Result<()> {
    folder
        .files
        .retain(|path, _| !path.starts_with(&node.file("")));
    folder.edit(HAPROXY, |text| balancer::without_node(text, &node.address))?;
    list_nodes(folder)
}

/// Makes the seeds and the operator's script name the present nodes.
fn list_nodes(folder: &mut Folder) -> anyhow::Result<()> {
    let seeds: Vec<String> = folder
        .nodes()?
        .iter()
        .map(|it| it.config.peer_address())
        .collect();
    folder.set_on_all("peer.seeds", &seeds.join(" "))?;
    let addresses = folder.addresses()?;
    folder.edit(ADMIN, |text| jobs::with_admin_nodes(text, &addresses))
}
