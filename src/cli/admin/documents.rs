//! Whether a server has the JSON commands, and the warning for data that comes from one without them.

use super::progress::note;
use crate::cli::client::Client;
use crate::resp::ErrorCode;

/// Asks as Dapr does. A server checks the number of arguments before it checks the user's permissions.
pub(super) fn has_json(client: &mut Client) -> anyhow::Result<bool> {
    Ok(client.call(&["JSON.GET"])?.code() != Some(ErrorCode::UnknownCommand))
}

/// Warns that a cluster with the JSON commands has got the keys of a `source` without them.
pub(super) fn warn_of_dapr(source: &str) {
    note(&format!(
        "warning: the {source} has no JSON, but this cluster has the JSON commands. Dapr changes its stored format \
         when it sees them, and then cannot read its old keys. If Dapr uses these keys, run \
         `CONFIG SET cluster.documents no` before it connects"
    ));
}
