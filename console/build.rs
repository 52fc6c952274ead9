//! Compresses the files in `web`, and writes the table that `src/assets.rs` includes.

use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::{env, fs};

use flate2::Compression;
use flate2::write::GzEncoder;

/// Files of other types are not served.
fn content_type(path: &Path) -> Option<&'static str> {
    Some(match path.extension()?.to_str()? {
        "css" => "text/css; charset=utf-8",
        "html" => "text/html; charset=utf-8",
        "js" | "mjs" => "text/javascript; charset=utf-8",
        "png" => "image/png",
        "svg" => "image/svg+xml",
        "txt" => "text/plain; charset=utf-8",
        _ => return None,
    })
}

fn find_files(directory: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        if entry.file_type()?.is_dir() {
            find_files(&entry.path(), files)?;
        } else {
            files.push(entry.path());
        }
    }
    Ok(())
}

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=web");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let (mut files, mut rows) = (Vec::new(), String::new());
    find_files(Path::new("web"), &mut files)?;
    files.sort();
    for (index, file) in files.iter().enumerate() {
        let Some(content_type) = content_type(file) else { continue };
        let (content, compressed) = (fs::read(file)?, out.join(format!("{index}.gz")));
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&content)?;
        fs::write(&compressed, encoder.finish()?)?;
        let mut hasher = DefaultHasher::new();
        hasher.write(&content);
        let etag = format!("W/\"{:016x}\"", hasher.finish());
        let path = file.strip_prefix("web").map_err(io::Error::other)?;
        rows += &format!(
            "Asset {{ path: {path:?}, content_type: {content_type:?}, etag: {etag:?}, gzip: include_bytes!({compressed:?}) }},\n"
        );
    }
    fs::write(out.join("assets.rs"), format!("&[\n{rows}]\n"))
}
