//! Disk operations as data: what is asked of the disk, and what comes back.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use super::fault::OpKind;
use super::state::Boot;
use super::trace::{NotedPath, digest};
use crate::buffer::{AlignedBuf, ChunkSlice};
use crate::effects::{DirEntry, DiskSpace, OpenOptions, WriteMode};

/// The number of a file's content on its disk.
pub(super) type InodeId = usize;

/// What is asked of a disk.
pub(super) enum Op {
    Open {
        options: OpenOptions,
    },
    CreateDirAll,
    CreateDir,
    Rename {
        to: Arc<Path>,
    },
    RemoveFile,
    RemoveDirAll,
    SyncDir,
    ListDir,
    ReadFile {
        size_max: u64,
    },
    /// An empty file, whether or not there was one of the name.
    Create,
    /// Gives a file another name; not durable.
    Move {
        to: Arc<Path>,
    },
    Space,
    Read {
        inode: InodeId,
        buffer: AlignedBuf,
        offset: u64,
        length: usize,
    },
    ReadRange {
        inode: InodeId,
        offset: u64,
        length: usize,
    },
    Write {
        inode: InodeId,
        content: WriteContent,
        offset: u64,
        mode: WriteMode,
    },
    Sync {
        inode: InodeId,
    },
    Prewrite {
        inode: InodeId,
        from: u64,
        to: u64,
        /// It does not reach the device, and is not durable.
        only_reserves: bool,
    },
    Truncate {
        inode: InodeId,
        length: u64,
    },
    Length {
        inode: InodeId,
    },
}

impl Op {
    pub(super) const fn kind(&self) -> OpKind {
        match self {
            Self::Read { .. } | Self::ReadRange { .. } | Self::ReadFile { .. } => OpKind::Read,
            Self::Write { .. } | Self::Prewrite { .. } => OpKind::Write,
            Self::Sync { .. } | Self::SyncDir => OpKind::Sync,
            _ => OpKind::Meta,
        }
    }

    /// Whether a power cut during this operation can leave something behind.
    pub(super) const fn changes(&self) -> bool {
        !matches!(
            self,
            Self::Read { .. }
                | Self::ReadRange { .. }
                | Self::ReadFile { .. }
                | Self::ListDir
                | Self::Space
                | Self::Length { .. }
                | Self::Open { options: OpenOptions { create: false, .. } }
        )
    }

    /// What the trace says about it.
    pub(super) fn outline(&self) -> Outline {
        let (name, range) = match self {
            Self::Open { options: OpenOptions { create: true, .. } } => ("open or create", None),
            Self::Open { options: OpenOptions { write: true, .. } } => ("open to write", None),
            Self::Open { .. } => ("open", None),
            Self::CreateDirAll => ("create_dir_all", None),
            Self::CreateDir => ("create_dir", None),
            Self::Rename { .. } => ("rename", None),
            Self::RemoveFile => ("remove_file", None),
            Self::RemoveDirAll => ("remove_dir_all", None),
            Self::SyncDir => ("sync_dir", None),
            Self::ListDir => ("list_dir", None),
            Self::ReadFile { .. } => ("read_file", None),
            Self::Create => ("create", None),
            Self::Move { .. } => ("move", None),
            Self::Space => ("space", None),
            Self::Read { offset, length, .. } | Self::ReadRange { offset, length, .. } => {
                ("read", Some((*offset, offset + *length as u64)))
            }
            Self::Write { content, offset, mode, .. } => {
                let name = if *mode == WriteMode::Durable { "write durably" } else { "write" };
                (name, Some((*offset, offset + content.len() as u64)))
            }
            Self::Sync { .. } => ("sync", None),
            Self::Prewrite { from, to, .. } => ("prewrite", Some((*from, *to))),
            Self::Truncate { length, .. } => ("truncate", Some((*length, *length))),
            Self::Length { .. } => ("length", None),
        };
        let to = match self {
            Self::Rename { to } | Self::Move { to } => Some(NotedPath(Arc::clone(to))),
            _ => None,
        };
        Outline { name, range, to }
    }

    /// What the trace has of the bytes to be written, which the disk fetches now.
    pub(super) fn digest(&mut self) -> u64 {
        let Self::Write { content, .. } = self else { return 0 };
        digest(content.fetched())
    }

    /// The answer that says `error`.
    pub(super) fn refuse(self, error: io::Error) -> Answer {
        match self {
            Self::Open { .. } | Self::Create => Answer::Inode(Err(error)),
            Self::ListDir => Answer::Entries(Err(error)),
            Self::ReadFile { .. } | Self::ReadRange { .. } => Answer::Content(Err(error)),
            Self::Space => Answer::Space(Err(error)),
            Self::Read { buffer, .. } => Answer::Read(Err(error), buffer),
            Self::Length { .. } => Answer::Length(Err(error)),
            _ => Answer::Done(Err(error)),
        }
    }
}

/// An operation without its buffers.
#[derive(Debug, Clone, Hash)]
pub(super) struct Outline {
    name: &'static str,
    range: Option<(u64, u64)>,
    to: Option<NotedPath>,
}

impl fmt::Display for Outline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)?;
        if let Some((from, to)) = self.range {
            write!(f, " {from}..{to}")?;
        }
        self.to.iter().try_for_each(|to| write!(f, " to {to}"))
    }
}

/// What a disk answers; the variant follows from the operation.
pub(super) enum Answer {
    Done(io::Result<()>),
    Inode(io::Result<InodeId>),
    Entries(io::Result<Vec<DirEntry>>),
    Content(io::Result<Vec<u8>>),
    Space(io::Result<DiskSpace>),
    Length(io::Result<u64>),
    Read(io::Result<usize>, AlignedBuf),
}

impl Answer {
    pub(super) fn error(&self) -> Option<&io::Error> {
        match self {
            Self::Done(result) => result.as_ref().err(),
            Self::Inode(result) => result.as_ref().err(),
            Self::Entries(result) => result.as_ref().err(),
            Self::Content(result) => result.as_ref().err(),
            Self::Space(result) => result.as_ref().err(),
            Self::Length(result) => result.as_ref().err(),
            Self::Read(result, _) => result.as_ref().err(),
        }
    }
}

/// An operation under way.
pub(super) struct Pending {
    pub(super) boot: Boot,
    pub(super) path: Arc<Path>,
    pub(super) op: Op,
}

/// The bytes of a write. The device may fetch them at any moment while the write is under way, and the
/// padding behind the appended bytes may change meanwhile: half of the writes take them early, half late.
pub(super) enum WriteContent {
    Early(Vec<u8>),
    Late(Vec<ChunkSlice>),
}

impl WriteContent {
    pub(super) fn new(slices: Vec<ChunkSlice>, late: bool) -> Self {
        if late { Self::Late(slices) } else { Self::Early(fetch(&slices)) }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Early(bytes) => bytes.len(),
            Self::Late(slices) => slices.iter().map(ChunkSlice::write_len).sum(),
        }
    }

    /// The bytes as they are now; they do not change any more.
    pub(super) fn fetched(&mut self) -> &[u8] {
        if let Self::Late(slices) = self {
            *self = Self::Early(fetch(slices));
        }
        match self {
            Self::Early(bytes) => bytes,
            Self::Late(_) => unreachable!("they were just fetched"),
        }
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        match self {
            Self::Early(bytes) => bytes,
            Self::Late(slices) => fetch(&slices),
        }
    }
}

fn fetch(slices: &[ChunkSlice]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(slices.iter().map(ChunkSlice::write_len).sum());
    for slice in slices {
        // SAFETY: the slice's region has `write_len` initialised bytes from `as_ptr` on and is kept alive by the slice; the
        // simulator is single-threaded, so that nobody appends to the chunk meanwhile.
        bytes.extend_from_slice(unsafe { std::slice::from_raw_parts(slice.as_ptr(), slice.write_len()) });
    }
    bytes
}
