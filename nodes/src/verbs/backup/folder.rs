//! The folder of a backup.
//!
//! ```text
//! backup.json            what the backup contains, with checksums; written last, so an interrupted backup has none
//! stores/NAME            the rows of one node
//! streams/NAME           the archive of one stream, as the NATS server sends it
//! ```

use super::BackupError;
use crate::verbs::checksum::sha256;
use cloudlysis_core::wire::stream::{INCARNATION_METADATA, PlatformStream};
use cloudlysis_io_nats::archive::Description;
use serde::{Deserialize, Serialize};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Seek, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

const CONTENTS: &str = "backup.json";
pub(super) const FORMAT: u32 = 1;
pub(super) const STORES: &str = "stores";
pub(super) const STREAMS: &str = "streams";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Contents {
    pub(super) format: u32,
    pub(super) application: String,
    pub(super) started_at: String,
    /// It may lack runners.
    #[serde(default)]
    pub(super) partial: bool,
    /// The stores of its runners and its streams are of one moment.
    #[serde(default)]
    pub(super) exact: bool,
    pub(super) stores: Vec<SavedStore>,
    pub(super) streams: Vec<SavedStream>,
}

impl Contents {
    fn events(&self) -> Option<&Description> {
        self.streams
            .iter()
            .map(|saved| &saved.description)
            .find(|saved| saved.is(PlatformStream::AggregateEvents))
    }

    /// The last sequence of the events, if the backup is exact.
    pub(super) fn exact_end(&self) -> Option<u64> {
        self.events().filter(|_| self.exact).map(Description::last_seq)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedFile {
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) sha256: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedStore {
    #[serde(flatten)]
    pub(super) file: SavedFile,
    /// `aggregate`, `projection` or `runner`.
    pub(super) node: String,
    /// The release of the node.
    pub(super) version: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedStream {
    #[serde(flatten)]
    pub(super) file: SavedFile,
    #[serde(flatten)]
    pub(super) description: Description,
}

/// Returns a function that adds this path to an error.
pub(super) fn file_error(path: &Path) -> impl FnOnce(io::Error) -> BackupError + use<> {
    let path = path.to_owned();
    |source| BackupError::File { path, source }
}

/// Whether a folder has a backup that was not interrupted.
pub(in crate::verbs) fn is_complete(folder: &Path) -> bool {
    folder.join(CONTENTS).exists()
}

/// The id of the event stream in a backup. A new installation has another one, and a restored one has the same.
pub(in crate::verbs) fn origin(folder: &Path) -> Option<String> {
    let contents = Folder(folder.to_owned()).contents().ok()?;
    contents.events()?.metadata(INCARNATION_METADATA).map(str::to_owned)
}

pub(super) fn sync(directory: &Path) -> Result<(), BackupError> {
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(file_error(directory))
}

/// The size and the SHA-256 of a file. Afterwards it can be read from its start.
fn checksum(file: &mut File) -> io::Result<(u64, String)> {
    file.rewind()?;
    let checksum = sha256(&*file)?;
    file.rewind()?;
    Ok(checksum)
}

/// A file that is being written.
pub(super) struct NewFile {
    name: String,
    pub(super) path: PathBuf,
    pub(super) file: File,
}

impl NewFile {
    /// Syncs it, and returns its entry for `backup.json`. It blocks.
    pub(super) fn finish(mut self) -> Result<SavedFile, BackupError> {
        let synced = self.file.sync_all().and_then(|()| checksum(&mut self.file));
        let (bytes, sha256) = synced.map_err(file_error(&self.path))?;
        Ok(SavedFile { name: self.name, bytes, sha256 })
    }
}

#[derive(Debug)]
pub(super) struct Folder(pub(super) PathBuf);

impl Folder {
    /// Creates the folder of a new backup. Only the owner can read it, because it contains the data of all tenants.
    pub(super) fn create(path: &Path) -> Result<Self, BackupError> {
        if fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(BackupError::NotEmpty(path.to_owned()));
        }

        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(file_error(path))?;
        // Of two backups into one folder, the second one fails here, before it could remove files of the first.
        for part in [STORES, STREAMS] {
            DirBuilder::new().mode(0o700).create(path.join(part)).map_err(file_error(path))?;
        }
        Ok(Self(path.to_owned()))
    }

    /// Removes what a failed backup has written, so that the verb can be repeated.
    pub(super) fn clear(&self) {
        drop(fs::remove_file(self.0.join(CONTENTS)));
        for part in [STORES, STREAMS] {
            drop(fs::remove_dir_all(self.0.join(part)));
        }
    }

    /// The path of a store or a stream. Its name comes from a node or from a file, and must not lead out of the folder.
    fn path(&self, part: &str, name: &str) -> Result<PathBuf, BackupError> {
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
        {
            return Err(BackupError::Damaged {
                path: self.0.join(CONTENTS),
                detail: format!("`{name}` is not a name"),
            });
        }
        Ok(self.0.join(part).join(name))
    }

    pub(super) fn add(&self, part: &str, name: &str) -> Result<NewFile, BackupError> {
        let path = self.path(part, name)?;
        let file = File::create_new(&path).map_err(file_error(&path))?;
        Ok(NewFile { name: name.to_owned(), path, file })
    }

    /// Writes `backup.json`. It marks the backup as complete, so all other files are made durable first.
    pub(super) fn finish(&self, contents: &Contents) -> Result<(), BackupError> {
        [STORES, STREAMS].into_iter().try_for_each(|part| sync(&self.0.join(part)))?;

        let path = self.0.join(CONTENTS);
        let text = serde_json::to_vec_pretty(contents).expect("plain data serialises");
        File::create_new(&path)
            .and_then(|mut file| file.write_all(&text).and_then(|()| file.sync_all()))
            .map_err(file_error(&path))?;
        sync(&self.0)
    }

    /// Reads `backup.json`, and checks that it has a known format and lists all platform streams.
    pub(super) fn contents(&self) -> Result<Contents, BackupError> {
        #[derive(Deserialize)]
        struct Format {
            format: u32,
        }

        let path = self.0.join(CONTENTS);
        let text = match fs::read(&path) {
            // Without permission, a folder that exists can look as if it did not.
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied && !self.0.is_dir() => {
                return Err(BackupError::NoFolder(self.0.clone()));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(BackupError::NoBackup(self.0.clone()));
            }
            text => text.map_err(file_error(&path))?,
        };

        let damaged = |detail| BackupError::Damaged { path: path.clone(), detail };

        // The format is read alone, because the rest of a later format may not be readable.
        if let Ok(Format { format }) = serde_json::from_slice(&text)
            && format != FORMAT
        {
            return Err(damaged(format!("format {format} needs a later release")));
        }
        let contents: Contents = serde_json::from_slice(&text).map_err(|error| damaged(error.to_string()))?;

        let has =
            |stream: &PlatformStream| contents.streams.iter().any(|saved| saved.description.is(*stream));
        match PlatformStream::ALL.into_iter().find(|stream| !has(stream)) {
            Some(name) => Err(damaged(format!("it lacks the stream {name}"))),
            None => Ok(contents),
        }
    }

    /// Opens a file after it has compared the checksum.
    pub(super) fn open(&self, part: &str, saved: &SavedFile) -> Result<File, BackupError> {
        let path = self.path(part, &saved.name)?;
        let mut file = File::open(&path).map_err(file_error(&path))?;
        let detail = match checksum(&mut file).map_err(file_error(&path))? {
            (bytes, _) if bytes != saved.bytes => format!("it has {bytes} bytes instead of {}", saved.bytes),
            (_, sha256) if sha256 != saved.sha256 => "its checksum is wrong".to_owned(),
            _ => return Ok(file),
        };
        Err(BackupError::Damaged { path, detail })
    }
}
