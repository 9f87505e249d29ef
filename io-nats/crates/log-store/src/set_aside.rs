//! Keeps the dropped end of a damaged log in separate files for inspection. The number of these files is limited.

use super::compressor::TEMPORARY;
use super::format::Position;
use super::segment_file::SegmentFile;
use super::segments;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

/// Maximum number of files; the oldest are deleted first.
const FILES_MAX: usize = 8;
const SUFFIX: &str = ".dropped";

/// Cuts a log at a position. The returned files contain everything after it, and when this function returns, these
/// bytes are no longer part of the log. A segment is moved completely if the position is inside its header, which has
/// `header_bytes`.
pub(super) fn from(
    directory: &Path,
    present: &[u32],
    from: Position,
    header_bytes: u32,
) -> io::Result<Vec<PathBuf>> {
    let mut number = list(directory)?.last().map_or(0, |(number, _)| number + 1);
    let mut files = Vec::new();
    // In reverse order, so that the log has no gap if the process crashes in between.
    for segment in present.iter().copied().filter(|segment| *segment >= from.segment).rev() {
        let path = segments::path(directory, segment);
        let target = directory.join(format!("{number:010}-segment-{segment:010}{SUFFIX}"));
        if segment > from.segment || from.offset < header_bytes {
            std::fs::rename(&path, &target)?;
        } else {
            let has_moved_bytes = cut(&path, &target, from.offset)?;
            if !has_moved_bytes {
                continue;
            }
        }
        files.push(target);
        number += 1;
    }

    // Only the newest files are kept.
    let existing = list(directory)?;
    for (_, path) in &existing[..existing.len().saturating_sub(FILES_MAX)] {
        std::fs::remove_file(path)?;
        files.retain(|file| file != path);
    }
    File::open(directory)?.sync_all()?;
    Ok(files)
}

/// Moves the end of a file into another file. Returns `false` if there is nothing to move.
fn cut(path: &Path, target: &Path, offset: u32) -> io::Result<bool> {
    if SegmentFile::open(path)?.is_compressed() {
        decompress(path)?;
    }

    let mut file = File::options().read(true).write(true).open(path)?;
    if file.metadata()?.len() <= u64::from(offset) {
        return Ok(false);
    }
    file.seek(SeekFrom::Start(u64::from(offset)))?;
    io::copy(&mut Read::by_ref(&mut file), &mut File::create(target)?)?;
    file.set_len(u64::from(offset))?;
    file.sync_all()?;
    Ok(true)
}

/// Replaces a compressed segment by the plain one.
fn decompress(path: &Path) -> io::Result<()> {
    let temporary = path.with_file_name(TEMPORARY);
    let mut plain = File::create(&temporary)?;
    io::copy(&mut SegmentFile::open(path)?.reader(0), &mut plain)?;
    plain.sync_all()?;
    std::fs::rename(temporary, path)
}

/// The existing files with dropped bytes, oldest first.
fn list(directory: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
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
