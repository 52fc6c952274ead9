//! The small files in which the first start keeps what it takes over.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::Context;

use crate::config::{Settings, decode_properties, parse_properties};

/// More than the checkpoint file of a directory with 100,000 partitions.
const TEXT_BYTES_MAX: u64 = 64 << 20;

const HEADER: &str = "\
# These settings were changed at run time in Apache Kafka. They override those that Millrace is started with.
# Move them to your configuration, and delete this file.
";

pub(super) fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(TEXT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(decode_properties(&bytes))
}

/// The settings in a properties file, or none if there is no such file.
pub(super) fn read_settings(path: &Path) -> anyhow::Result<Settings> {
    let name = path.display().to_string();
    let text = match read_text(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Settings::new()),
        read => read.with_context(|| format!("cannot read {name}"))?,
    };
    Ok(parse_properties(&name, &text)?.into_iter().map(|it| (it.key, it.value)).collect())
}

pub(super) fn format_settings(settings: &Settings) -> String {
    let line = |(key, value): (&String, &String)| escaped(key, "=: #!") + "=" + &escaped(value, "") + "\n";
    std::iter::once(HEADER.to_owned()).chain(settings.iter().map(line)).collect()
}

fn escaped(text: &str, special: &str) -> String {
    let escape = |(at, sign): (usize, char)| match sign {
        '\n' => "\\n".to_owned(),
        _ if sign.is_control() => format!("\\u{:04x}", u32::from(sign)),
        _ if sign == '\\' || special.contains(sign) || (at == 0 && sign == ' ') => format!("\\{sign}"),
        _ => sign.to_string(),
    };
    text.char_indices().map(escape).collect()
}

/// Replace a file atomically and durably, or remove it if there is no `content`. Only the owner can read it.
pub(super) fn replace(dir: &Path, name: &str, content: Option<&[u8]>) -> io::Result<()> {
    let (path, temporary) = (dir.join(name), dir.join(format!("{name}.tmp")));
    match content {
        Some(content) => {
            let mut file =
                File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
            file.write_all(content)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)?;
        }
        None if path.exists() => fs::remove_file(&path)?,
        None => return Ok(()),
    }
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_reads_back() {
        let values =
            ["-----BEGIN KEY-----\r\nabc=", " leading\tspace", "back\\slash\\", "user_a=\"#ä\";", ""];
        let settings: Settings =
            values.iter().enumerate().map(|(at, it)| (format!("a:b {at}"), (*it).to_owned())).collect();
        let read = parse_properties("file", &format_settings(&settings)).unwrap();
        assert_eq!(read.into_iter().map(|it| (it.key, it.value)).collect::<Settings>(), settings);
    }
}
