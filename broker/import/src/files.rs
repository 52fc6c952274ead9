//! Reads files within limits, in any common encoding, and remembers where each line is from.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use security::properties_file::decode_properties;

/// For all files of an import together.
const MIB_MAX: u64 = 32;
const LINES_MAX: usize = 500_000;
const FILES_MAX: usize = 1000;
const LINE_BYTES_MAX: usize = 8192;

/// Why a file cannot be imported, with its name and line.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) fn of(path: &Path, cause: impl Display) -> Self {
        Self(format!("{}: {cause}", path.display()))
    }
}

/// A line that is neither empty nor a comment, without the white space around it.
#[derive(Clone)]
pub(crate) struct Line {
    pub(crate) file: Rc<Path>,
    number: usize,
    pub(crate) text: String,
}

impl Line {
    pub(crate) fn locate(&self, text: impl Display) -> String {
        format!("{}:{}: {text}", self.file.display(), self.number)
    }

    pub(crate) fn error(&self, cause: impl Display) -> Error {
        Error(self.locate(cause))
    }
}

/// A line of a configuration file.
#[derive(Clone)]
pub(crate) struct Setting {
    pub(crate) line: Line,
    pub(crate) key: String,
    pub(crate) value: String,
}

impl Setting {
    fn without_comment(&self) -> &str {
        self.value.split('#').next().unwrap_or_default().trim_end()
    }

    pub(crate) fn flag(&self) -> Result<bool> {
        match &*self.without_comment().to_ascii_lowercase() {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(self.line.error(format!("{} must be true or false", self.key))),
        }
    }

    pub(crate) fn number(&self) -> Result<i64> {
        self.without_comment()
            .parse()
            .map_err(|_| self.line.error(format!("{} must be a whole number", self.key)))
    }

    pub(crate) fn port(&self, text: &str) -> Result<u16> {
        text.parse().map_err(|_| self.line.error(format!("{} needs a port from 0 to 65535", self.key)))
    }

    /// The file or directory that it names. The files are often copies from another machine, so one with that name beside
    /// the configuration file or above it stands in for a missing one.
    pub(crate) fn path(&self) -> Result<PathBuf> {
        let dir = self.line.file.parent().unwrap_or(Path::new(""));
        let name = self.value.rsplit(['/', '\\']).find(|it| !it.is_empty()).unwrap_or(&self.value);
        [dir.join(&self.value), dir.join(name), dir.join("..").join(name)]
            .into_iter()
            .find(|path| path.exists())
            .ok_or_else(|| {
                self.line.error(format!("{} does not exist; copy it beside this file", self.value))
            })
    }
}

/// The first word, and the rest.
pub(crate) fn split_word(text: &str) -> (&str, &str) {
    text.split_once([' ', '\t']).map_or((text, ""), |(word, rest)| (word, rest.trim_ascii_start()))
}

/// Counts what one import reads.
#[derive(Default)]
pub(crate) struct Files {
    seen: BTreeSet<PathBuf>,
    bytes: u64,
    lines: usize,
}

impl Files {
    /// Whether this is the first mention of a file.
    pub(crate) fn is_new(&mut self, path: &Path) -> bool {
        self.seen.insert(identity(path))
    }

    pub(crate) fn read(&mut self, path: &Path) -> Result<Vec<u8>> {
        let (mut bytes, limit) = (Vec::new(), MIB_MAX << 20);
        let read = File::open(path).and_then(|file| file.take(limit + 1).read_to_end(&mut bytes));
        self.bytes += read.map_err(|cause| Error::of(path, cause))? as u64;
        if self.bytes > limit {
            return Err(Error::of(path, format!("the files have more than {MIB_MAX} MiB")));
        }
        Ok(bytes)
    }

    pub(crate) fn read_lines(&mut self, path: &Path) -> Result<Vec<Line>> {
        let bytes = self.read(path)?;
        self.split(path, &decode_properties(&bytes))
    }

    pub(crate) fn split(&mut self, path: &Path, text: &str) -> Result<Vec<Line>> {
        let (file, mut lines) = (Rc::<Path>::from(path), Vec::new());
        for (text, number) in text.trim_end_matches('\x1a').lines().flat_map(|line| line.split('\r')).zip(1..)
        {
            let text = text.trim_start_matches('\u{feff}').trim_ascii();
            if text.is_empty() || text.starts_with('#') {
                continue;
            }
            let line = Line { file: Rc::clone(&file), number, text: text.to_owned() };
            self.lines += 1;
            if self.lines > LINES_MAX || text.len() > LINE_BYTES_MAX {
                return Err(line.error(format!("the limit is {LINES_MAX} lines of {LINE_BYTES_MAX} bytes")));
            }
            let is_invisible =
                |it: &char| (it.is_control() && *it != '\t') || matches!(it, '\u{a0}' | '\u{200b}');
            if let Some(found) = text.chars().find(is_invisible) {
                return Err(line.error(format!("remove the invisible character U+{:04X}", u32::from(found))));
            }
            lines.push(line);
        }
        Ok(lines)
    }
}

/// The same for all paths of one file.
pub(crate) fn identity(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// The file itself, or those in a directory that have one of these extensions, by name.
pub(crate) fn expand(path: &Path, extensions: &[&str]) -> Result<BTreeSet<PathBuf>> {
    if !path.is_dir() {
        return Ok([path.to_owned()].into());
    }
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(path).map_err(|cause| Error::of(path, cause))? {
        let file = entry.map_err(|cause| Error::of(path, cause))?.path();
        if extensions.iter().any(|it| file.extension() == Some(it.as_ref())) {
            files.insert(file);
        }
        if files.len() > FILES_MAX {
            return Err(Error::of(path, format!("it has more than {FILES_MAX} files")));
        }
    }
    Ok(files)
}

/// The path and content of a definitions file, or of each `.json` file in a directory.
///
/// # Errors
/// They cannot be read, or are too large.
pub fn read_definitions(path: &Path) -> Result<Vec<(PathBuf, Vec<u8>)>> {
    let mut files = Files::default();
    expand(path, &["json"])?.into_iter().map(|path| files.read(&path).map(|text| (path, text))).collect()
}
