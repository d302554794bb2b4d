//! `kubectl logs`, from files with lines of `TIME STREAM F|P TEXT`. `P` marks a part of a longer line.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coffer_types::time::Timestamp;
use http::StatusCode;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use tokio::fs::File;
use tokio::io::{AsyncBufReadExt, AsyncSeekExt, BufReader};

use super::{Query, Rejection, Reply, plain_text};
use crate::agent::Agent;
use crate::agent::handle::PodHandle;
use crate::containers::storage::log_file;

/// How often a log file is checked for new lines while a client follows it.
const POLL: Duration = Duration::from_millis(200);
/// The size of the read buffer, and the size at which a chunk of the response is sent.
const CHUNK: usize = 64 * 1024;

/// Streams the log of one of a pod's containers, with the options of `kubectl logs` in `query`.
pub(super) async fn serve(
    agent: &Arc<Agent>,
    handle: Arc<PodHandle>,
    container: &str,
    query: &Query,
) -> Result<Reply, Rejection> {
    let status = handle.container_status(container);
    let pod = handle.pod();
    let subject =
        format!("container {container:?} in pod {:?}", pod.metadata.name.as_deref().unwrap_or_default());
    let attempt = requested_attempt(&status, query, &subject)?;
    let format = Format::of(query, agent.config.clock.now())?;
    let tail = query.parse("tailLines")?;

    let path = log_file(agent, &pod, container, attempt);
    let unreadable = |cause| Rejection::UnreadableLog { subject: subject.clone(), cause };
    let mut file = BufReader::with_capacity(CHUNK, File::open(&path).await.map_err(unreadable)?);
    if let Some(tail) = tail {
        let lines = skip(&mut file, u64::MAX).await.map_err(unreadable)?;
        skip(&mut file, lines.saturating_sub(tail)).await.map_err(unreadable)?;
    }

    let follow =
        query.flag("follow").then(|| FollowedRun { handle, container: container.to_owned(), attempt });
    let reader = Reader { agent: agent.clone(), path, file, line: Vec::new(), format, follow };
    let frames = futures::stream::try_unfold(reader, |mut reader| async move {
        let chunk = reader.next().await?;
        Ok((!chunk.is_empty()).then(|| (Frame::data(Bytes::from(chunk)), reader)))
    });
    Ok(plain_text(StatusCode::OK, String::new()).map(|_| StreamBody::new(frames).boxed_unsync()))
}

/// Chooses the run whose log is served, from the container's status. `subject` names the container in errors.
/// While a container waits for a restart, its last run is also the `previous` one.
fn requested_attempt(status: &serde_json::Value, query: &Query, subject: &str) -> Result<u64, Rejection> {
    let waiting = status["state"]["waiting"]["reason"].as_str();
    let latest = status["restartCount"].as_u64().filter(|_| status["containerID"].is_string());
    match latest {
        None => Err(Rejection::NotStarted {
            subject: subject.to_owned(),
            reason: waiting.unwrap_or("ContainerCreating").to_owned(),
        }),
        Some(latest) if query.flag("previous") && waiting.is_none() => {
            latest.checked_sub(1).ok_or_else(|| Rejection::NoPreviousRun { subject: subject.to_owned() })
        }
        Some(latest) => Ok(latest),
    }
}

/// Positions the file after its first `count` lines, and returns how many lines it has passed.
async fn skip(file: &mut BufReader<File>, count: u64) -> io::Result<u64> {
    file.rewind().await?;

    let mut line = Vec::new();
    let mut skipped = 0;
    while skipped < count && 0 < file.read_until(b'\n', &mut line).await? {
        line.clear();
        skipped += 1;
    }
    Ok(skipped)
}

/// Reads a log file in chunks, and continues in the new file when the log is rotated.
struct Reader {
    agent: Arc<Agent>,
    path: PathBuf,
    file: BufReader<File>,
    /// The start of a line that the runtime is still writing.
    line: Vec<u8>,
    format: Format,
    /// With `follow`, the reader waits for more lines until this run has ended.
    follow: Option<FollowedRun>,
}

/// The run of a container whose log a client follows.
struct FollowedRun {
    handle: Arc<PodHandle>,
    container: String,
    attempt: u64,
}

impl FollowedRun {
    fn is_running(&self) -> bool {
        let status = self.handle.container_status(&self.container);
        status["state"]["running"].is_object() && status["restartCount"] == self.attempt
    }
}

impl Reader {
    /// Returns the next chunk of the response, which is empty at the end of the log.
    async fn next(&mut self) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        loop {
            // The run and the rotation are checked before the read, so that the last lines are not lost.
            let is_running = self.follow.as_ref().is_some_and(FollowedRun::is_running);
            let inode = self.file.get_ref().metadata().await?.ino();
            let is_rotated = self.path.metadata().is_ok_and(|newest| newest.ino() != inode);

            self.read_lines(&mut out).await?;
            let may_grow = is_running || is_rotated;
            if !out.is_empty() || self.format.left == 0 || !may_grow {
                return Ok(out);
            }

            if is_rotated {
                self.file = BufReader::with_capacity(CHUNK, File::open(&self.path).await?);
            } else {
                self.agent.config.clock.sleep(POLL).await;
            }
        }
    }

    /// Appends complete lines to `out` until the chunk is full, `limitBytes` is reached, or the file ends.
    async fn read_lines(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        while out.len() < CHUNK
            && 0 < self.format.left
            && 0 < self.file.read_until(b'\n', &mut self.line).await?
        {
            if self.line.ends_with(b"\n") {
                self.format.append(&self.line, out);
                self.line.clear();
            }
        }
        Ok(())
    }
}

/// Converts the entries of a log file to the output that the request's options select.
struct Format {
    /// Entries before this time, in seconds since the epoch, are skipped.
    since: Option<i64>,
    timestamps: bool,
    /// The bytes that may still be sent.
    left: usize,
    /// Whether the last log entry was only a part of a line, so that the next one gets no timestamp.
    continues: bool,
}

impl Format {
    fn of(query: &Query, now: Timestamp) -> Result<Self, Rejection> {
        let relative = query.parse("sinceSeconds")?.map(|seconds| now.as_second().saturating_sub(seconds));
        Ok(Self {
            since: query.parse("sinceTime")?.map(Timestamp::as_second).or(relative),
            timestamps: query.flag("timestamps"),
            left: query.parse("limitBytes")?.unwrap_or(usize::MAX),
            continues: false,
        })
    }

    /// Appends the output for one entry of the file. A malformed entry is skipped.
    fn append(&mut self, line: &[u8], out: &mut Vec<u8>) {
        let fields: Vec<&[u8]> = line.splitn(4, |byte| *byte == b' ').collect();
        let [time, _, tag, content] = fields[..] else { return };
        let Ok(time) = String::from_utf8_lossy(time).parse::<Timestamp>() else { return };
        if self.since.is_some_and(|since| time.as_second() < since) {
            return;
        }

        let start = out.len();
        if self.timestamps && !self.continues {
            out.extend(format!("{time:.9} ").bytes());
        }
        self.continues = tag.starts_with(b"P");
        out.extend(content.strip_suffix(b"\n").filter(|_| self.continues).unwrap_or(content));

        out.truncate(start.saturating_add(self.left));
        self.left -= out.len() - start;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_lines_are_joined_and_options_applied() {
        let log = "1970-01-01T00:00:01Z stdout P a b\n1970-01-01T00:00:01Z stdout F c\n1970-01-01T00:00:05.5Z stderr F \n";
        for (name, value, expected) in [
            ("", "", "a bc\n\n"),
            ("limitBytes", "4", "a bc"),
            ("sinceTime", "1970-01-01T00:00:02Z", "\n"),
            ("timestamps", "true", "1970-01-01T00:00:01.000000000Z a bc\n1970-01-01T00:00:05.500000000Z \n"),
        ] {
            let mut format =
                Format::of(&Query(vec![(name.into(), value.into())]), Timestamp::default()).unwrap();
            let mut out = Vec::new();
            log.split_inclusive('\n').for_each(|line| format.append(line.as_bytes(), &mut out));
            assert_eq!(String::from_utf8(out).unwrap(), expected);
        }
    }
}
