//! Makes a running server take a snapshot, and downloads it over the client port, for
//! `roo backup save`.

use std::io::Write;
use std::time::Duration;

use crc32fast::Hasher;
use roo_command::failure::{Exit, Failure};
use roo_command::terminal;
use roo_status::responses::{SnapshotBegun, SnapshotInfo, SnapshotPart};

use super::link::ServerLink;

/// How long to wait before asking again whether the server has written the snapshot.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Takes a new snapshot of the server's data, writes it to `out` as the server stores it, and
/// verifies that it arrived unchanged. `progress` gets the number of bytes so far.
///
/// # Errors
/// If the server refuses or can't write a snapshot, the connection is lost, or `out` fails.
pub(crate) async fn save(
    link: &ServerLink,
    out: &mut dyn Write,
    mut progress: impl FnMut(u64, &SnapshotInfo),
) -> Result<SnapshotInfo, Failure> {
    let SnapshotBegun { id } = link.send_command("snapshot_begin", &[]).await?;
    let (id, mut offset, mut crc32) = (id.to_string(), 0, Hasher::new());
    loop {
        let arguments = [("id", id.as_str()), ("offset", &offset.to_string())];
        let answer = match link.client.admin("snapshot_read", &arguments).await {
            Ok(answer) => answer,
            Err(error) => return Err(link.explain_error("snapshot_read", &error).await),
        };
        let part: SnapshotPart = link.parse_answer(&answer.json)?;
        let Some(info) = part.snapshot else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        out.write_all(&answer.data)
            .map_err(|error| terminal::output_failure(&error))?;
        crc32.update(&answer.data);
        offset += answer.data.len() as u64;
        progress(offset, &info);
        let Some(expected) = part.crc32 else {
            continue;
        };
        if expected != crc32.finalize() || offset != info.bytes {
            let text = "the snapshot was damaged in transit: try again";
            return Err(Failure::new(Exit::Failed, text));
        }
        return Ok(info);
    }
}
