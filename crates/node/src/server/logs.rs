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

use super::{Query, Rejection, Reply, text};
use crate::agent::Agent;
use crate::agent::handle::PodHandle;
use crate::containers::storage::log_file;

/// How often a followed file is checked.
const POLL: Duration = Duration::from_millis(200);
const CHUNK: usize = 64 * 1024;

pub(super) async fn serve(
    agent: &Arc<Agent>,
    handle: Arc<PodHandle>,
    container: &str,
    query: &Query,
) -> Result<Reply, Rejection> {
    let (status, pod) = (handle.container_status(container), handle.pod());
    let named =
        format!("container {container:?} in pod {:?}", pod.metadata.name.as_deref().unwrap_or_default());
    let waiting = status["state"]["waiting"]["reason"].as_str();
    let latest = status["restartCount"].as_u64().filter(|_| status["containerID"].is_string());
    let attempt = match latest {
        None => Err(format!("{named} is waiting to start: {}", waiting.unwrap_or("ContainerCreating"))),
        Some(latest) if query.flag("previous") && waiting.is_none() => {
            latest.checked_sub(1).ok_or_else(|| format!("previous terminated {named} not found"))
        }
        Some(latest) => Ok(latest),
    };
    let attempt = attempt.map_err(|message| (StatusCode::BAD_REQUEST, message))?;
    let (format, tail) = (Format::of(query, agent.config.clock.now())?, query.parse("tailLines")?);
    let path = log_file(agent, &pod, container, attempt);
    let unreadable =
        |error| (StatusCode::INTERNAL_SERVER_ERROR, format!("cannot read the log of {named}: {error}"));
    let mut file = BufReader::with_capacity(CHUNK, File::open(&path).await.map_err(unreadable)?);
    if let Some(tail) = tail {
        let lines = skip(&mut file, u64::MAX).await.map_err(unreadable)?;
        skip(&mut file, lines.saturating_sub(tail)).await.map_err(unreadable)?;
    }
    let follow = query.flag("follow").then(|| (handle, container.to_owned(), attempt));
    let reader = Reader { agent: agent.clone(), path, file, line: Vec::new(), format, follow };
    let frames = futures::stream::try_unfold(reader, |mut reader| async move {
        let chunk = reader.next().await?;
        Ok((!chunk.is_empty()).then(|| (Frame::data(Bytes::from(chunk)), reader)))
    });
    Ok(text((StatusCode::OK, String::new())).map(|_| StreamBody::new(frames).boxed_unsync()))
}

/// Moves past the first `count` lines, and returns how many there were.
async fn skip(file: &mut BufReader<File>, count: u64) -> io::Result<u64> {
    file.rewind().await?;
    let (mut line, mut skipped) = (Vec::new(), 0);
    while skipped < count && 0 < file.read_until(b'\n', &mut line).await? {
        line.clear();
        skipped += 1;
    }
    Ok(skipped)
}

struct Reader {
    agent: Arc<Agent>,
    path: PathBuf,
    file: BufReader<File>,
    /// The start of a line that the runtime is still writing.
    line: Vec<u8>,
    format: Format,
    /// The pod, container and attempt whose end to wait for.
    follow: Option<(Arc<PodHandle>, String, u64)>,
}

impl Reader {
    /// The next chunk; empty at the end.
    async fn next(&mut self) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        loop {
            // Both are checked before the read, so that the last lines are not lost.
            let runs = self.follow.as_ref().is_some_and(|(handle, container, attempt)| {
                let status = handle.container_status(container);
                status["state"]["running"].is_object() && status["restartCount"] == *attempt
            });
            let inode = self.file.get_ref().metadata().await?.ino();
            let rotated = self.path.metadata().is_ok_and(|newest| newest.ino() != inode);
            while out.len() < CHUNK
                && 0 < self.format.left
                && 0 < self.file.read_until(b'\n', &mut self.line).await?
            {
                if self.line.ends_with(b"\n") {
                    self.format.append(&self.line, &mut out);
                    self.line.clear();
                }
            }
            if !out.is_empty() || self.format.left == 0 || !(runs || rotated) {
                return Ok(out);
            } else if rotated {
                self.file = BufReader::with_capacity(CHUNK, File::open(&self.path).await?);
            } else {
                self.agent.config.clock.sleep(POLL).await;
            }
        }
    }
}

struct Format {
    /// In seconds since the epoch.
    since: Option<i64>,
    timestamps: bool,
    /// The bytes that may still be sent.
    left: usize,
    /// Whether the last entry was a part of a line.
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
