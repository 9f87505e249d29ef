//! Keeps the dropped end of a damaged log in separate files for inspection. The number of these files is limited.
//! They are encrypted if the store is.

use super::directory::Directory;
use super::format::Position;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Maximum number of files; the oldest are deleted first.
const FILES_MAX: usize = 8;
const SUFFIX: &str = ".dropped";

/// Cuts a log at a position. The returned files contain everything after it, and when this function returns, these
/// bytes are no longer part of the log. A segment is moved completely if the position is inside its header, which has
/// `header_bytes`.
pub(super) fn from(
    directory: &Directory,
    present: &[u32],
    from: Position,
    header_bytes: u32,
) -> io::Result<Vec<PathBuf>> {
    let mut number = list(directory.path())?.last().map_or(0, |(number, _)| number + 1);
    let mut files = Vec::new();
    // In reverse order, so that the log has no gap if the process crashes in between.
    for segment in present.iter().copied().filter(|segment| *segment >= from.segment).rev() {
        let target = directory.path().join(format!("{number:010}-segment-{segment:010}{SUFFIX}"));
        if segment > from.segment || from.offset < header_bytes {
            std::fs::rename(directory.segment_path(segment), &target)?;
        } else {
            let has_moved_bytes = cut(directory, from, &target)?;
            if !has_moved_bytes {
                continue;
            }
        }
        files.push(target);
        number += 1;
    }

    // Only the newest files are kept.
    let existing = list(directory.path())?;
    for (_, path) in &existing[..existing.len().saturating_sub(FILES_MAX)] {
        std::fs::remove_file(path)?;
        files.retain(|file| file != path);
    }
    directory.sync()?;
    Ok(files)
}

/// Moves the end of a segment into another file. Returns `false` if there is nothing to move.
fn cut(directory: &Directory, from: Position, target: &Path) -> io::Result<bool> {
    let offset = u64::from(from.offset);
    let segment = directory.open_segment(from.segment)?;
    if segment.bytes()? <= offset {
        return Ok(false);
    }

    let boundary = segment.boundary(offset)?;
    directory.create(target)?.append_all(segment.reader(offset))?;

    let path = directory.segment_path(from.segment);
    match boundary {
        Some(boundary) => {
            let file = File::options().write(true).open(path)?;
            file.set_len(boundary.stored)?;
            file.sync_all()?;
        }
        // A compressed frame or an encrypted piece cannot be cut, so the part that stays is copied.
        None => directory.replace(&path, directory.open_segment(from.segment)?.reader(0).take(offset))?,
    }
    Ok(true)
}

/// The existing files with dropped bytes, oldest first.
pub(super) fn list(directory: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).filter(|name| name.ends_with(SUFFIX));
        let number = name.and_then(|name| name.split_once('-')?.0.parse().ok());
        if let Some(number) = number {
            files.push((number, path));
        }
    }
    files.sort_unstable();
    Ok(files)
}
