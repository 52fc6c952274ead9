//! `millrace security renew` and `add-host`, which work on the directory that `millrace security init` has written.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, ensure};
use clap::Args;
use security::properties_file::{Property, decode_properties, parse_properties};
use security::tls::CertificateInfo;
use security::{Authority, Issued};

use super::security_init::{
    CA_NAME, address, as_value, bound_host, check_host, create_dir, path_value, write,
};
use crate::logging::{self, Escaped};

#[derive(Debug, Args)]
struct Directory {
    /// The directory that `millrace security init` has written.
    #[arg(long, value_name = "DIR", default_value = "millrace-security")]
    dir: PathBuf,
    /// How many days the new certificates are valid.
    #[arg(long, default_value_t = 3_650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

#[derive(Debug, Args)]
pub(super) struct RenewArgs {
    /// The hosts whose certificates to renew. By default, all.
    #[arg(value_name = "HOST", value_delimiter = ',')]
    hosts: Vec<String>,
    /// Also make the certificate valid for this host name or address. It needs exactly one HOST.
    #[arg(long, value_name = "NAME")]
    add_name: Vec<String>,
    #[command(flatten)]
    directory: Directory,
}

#[derive(Debug, Args)]
pub(super) struct AddHostArgs {
    /// The host name or IP address of the new broker, as clients and other brokers reach it.
    host: String,
    /// Its node id. By default, one more than the highest in the directory.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    node_id: Option<i32>,
    #[command(flatten)]
    directory: Directory,
}

impl RenewArgs {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let Directory { dir, days } = &self.directory;
        let (authority, all) = (self.directory.authority()?, self.directory.hosts()?);
        ensure!(self.add_name.is_empty() || self.hosts.len() == 1, "--add-name needs exactly one HOST");
        self.add_name.iter().try_for_each(|name| check_host(name))?;
        if let Some(unknown) = self.hosts.iter().find(|host| !all.contains(host)) {
            anyhow::bail!("{} has no host {unknown}; it has {}", dir.display(), all.join(", "));
        }
        // Nothing is written until every certificate has been made.
        let mut renewed = Vec::new();
        for host in if self.hosts.is_empty() { &all } else { &self.hosts } {
            let path = dir.join(host).join("broker.pem");
            let old = info(&read(&path)?, &path)?;
            let name = old.subject.strip_prefix("CN=").filter(|name| !name.contains(['=', '\\']));
            let name =
                name.with_context(|| format!("{} was not made by millrace security", path.display()))?;
            let added = self.add_name.iter().filter(|name| !old.hosts.contains(name));
            let names: Vec<&str> = old.hosts.iter().chain(added).map(String::as_str).collect();
            renewed.push((path, authority.issue(name, &names, *days)?));
        }
        let mut report = String::new();
        for (path, issued) in &renewed {
            replace(path, &format!("{}{}", issued.key, issued.certificate))?;
            report += &format!("Wrote {}, valid until {}.\n", Escaped(path.display()), expiry(issued)?.1);
        }
        report += "Copy each broker.pem to its host. The broker loads it within two seconds.\n";
        report += &self.extend_authority(&authority, &renewed[0].1, &all)?;
        Ok(logging::print(&report)?)
    }

    /// Give the CA a new certificate if it would expire before `issued`, and return what the operator must do about it.
    fn extend_authority(
        &self,
        authority: &Authority,
        issued: &Issued,
        hosts: &[String],
    ) -> anyhow::Result<String> {
        let (Directory { dir, days }, old) = (&self.directory, &authority.own.certificate);
        let (old_end, old_date) = expiry(&authority.own)?;
        if old_end >= expiry(issued)?.0 {
            return Ok(String::new());
        }
        if info(old, &dir.join("ca.pem"))?.subject != format!("CN={CA_NAME}") {
            return Ok(format!(
                "The CA expires first, on {old_date}. Renew it with the tool that made it.\n"
            ));
        }
        let new = authority.extended(CA_NAME, *days)?.own.certificate;
        let copies = hosts.iter().map(|host| dir.join(host).join("ca.pem"));
        for path in copies.chain([dir.join("admin.properties"), dir.join("ca.pem")]) {
            // A file may have been moved to where it is used, or may have gained other CAs.
            let Ok(text) = fs::read_to_string(&path) else { continue };
            replace(&path, &text.replace(old, &new).replace(&as_value(old), &as_value(&new)))?;
        }
        Ok(format!(
            "ca.pem was extended too, with the same key. The old one works until {old_date}: give the new one to brokers and clients before then.\n"
        ))
    }
}

impl AddHostArgs {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let (Self { host, directory, .. }, root) = (self, std::path::absolute(&self.directory.dir)?);
        check_host(host)?;
        let (authority, mut known) = (directory.authority()?, Vec::new());
        for other in directory.hosts()? {
            ensure!(
                !other.eq_ignore_ascii_case(host),
                "{host} exists already; use `millrace security renew`"
            );
            known.push(Settings::read(root.join(other))?);
        }
        let model = known.iter().max_by_key(|it| it.node_id).context("the directory has no host")?;
        let id = self.node_id.unwrap_or(model.node_id.saturating_add(1));
        ensure!(known.iter().all(|it| it.node_id != id), "another host has the node id {id}");
        let (dir, issued) = (root.join(host), authority.issue("broker", &[host], directory.days)?);
        let settings = model.for_host(host, id, &dir);
        create_dir(&dir)?;
        write(&dir.join("ca.pem"), 0o644, &authority.own.certificate)?;
        write(&dir.join("broker.pem"), 0o600, &(issued.key + &issued.certificate))?;
        write(&dir.join("server.properties"), 0o600, &settings)?;
        Ok(logging::print(&format!(
            "Wrote {} for node {id}, with the settings of node {}.\nCopy it to {host} only, and start the broker with its server.properties. It joins the running cluster.\n",
            Escaped(dir.display()),
            model.node_id
        ))?)
    }
}

/// The settings file of a host.
struct Settings {
    dir: PathBuf,
    node_id: i32,
    text: String,
    properties: Vec<Property>,
}

impl Settings {
    fn read(dir: PathBuf) -> anyhow::Result<Self> {
        let path = dir.join("server.properties");
        let text = read(&path)?;
        let properties = parse_properties(&path.display().to_string(), &text)?;
        let node_id =
            properties.iter().rfind(|it| it.key == "node.id").and_then(|it| it.value.trim().parse().ok());
        let node_id = node_id.with_context(|| format!("{} has no node.id", path.display()))?;
        Ok(Self { dir, node_id, text, properties })
    }

    /// The same settings for a broker at `host` that is no controller. Comments and the operator's additions stay.
    fn for_host(&self, host: &str, id: i32, dir: &Path) -> String {
        let moved = |old: &str, host: &str| Some(address(host, old.rsplit_once(':')?.1.trim().parse().ok()?));
        let listeners = |list: &str, host: &str| {
            let named = list.split(',').filter_map(|it| it.trim().split_once("://"));
            let own = named.filter(|(name, _)| *name != "CONTROLLER");
            own.map(|(name, old)| Some(format!("{name}://{}", moved(old, host)?))).collect::<Option<Vec<_>>>()
        };
        let changed = |Property { key, value, .. }: &Property| match key.as_str() {
            "node.id" => Some(id.to_string()),
            "process.roles" => Some("broker".to_owned()),
            "listeners" => Some(listeners(value, bound_host(host))?.join(",")),
            "advertised.listeners" => Some(listeners(value, host)?.join(",")),
            _ if key.ends_with(".tls.listen") => moved(value, bound_host(host)),
            _ => Path::new(value).strip_prefix(&self.dir).ok().map(|file| path_value(&dir.join(file))),
        };
        let mut lines: Vec<String> = self.text.lines().map(str::to_owned).collect();
        for property in self.properties.iter().rev() {
            let Some(value) = changed(property) else { continue };
            let first = property.line - 1;
            let is_continued = |line: &&String| (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
            let last = (first + lines[first..].iter().take_while(is_continued).count()).min(lines.len() - 1);
            lines.splice(first..=last, [format!("{}={value}", property.key)]);
        }
        lines.join("\n") + "\n"
    }
}

impl Directory {
    fn authority(&self) -> anyhow::Result<Authority> {
        let [certificate, key] = ["ca.pem", "ca.key"].map(|name| read(&self.dir.join(name)));
        let advice = "name the directory that `millrace security init` has written with --dir";
        let opened = Authority::open(certificate.context(advice)?, key.context(advice)?);
        opened.with_context(|| self.dir.display().to_string())
    }

    /// The names of the subdirectories that have a broker's certificate. There is at least one.
    fn hosts(&self) -> anyhow::Result<Vec<String>> {
        let entries =
            fs::read_dir(&self.dir).with_context(|| format!("cannot read {}", self.dir.display()))?;
        let with_store = entries.flatten().filter(|entry| entry.path().join("broker.pem").exists());
        let mut hosts: Vec<String> =
            with_store.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        hosts.sort();
        ensure!(!hosts.is_empty(), "{} has no subdirectory with a broker.pem", self.dir.display());
        Ok(hosts)
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    Ok(decode_properties(&fs::read(path).with_context(|| format!("cannot read {}", path.display()))?))
}

fn info(pem: &str, path: &Path) -> anyhow::Result<CertificateInfo> {
    CertificateInfo::first_in(pem).with_context(|| format!("{} has no certificate", path.display()))
}

/// When a certificate expires, in seconds since 1970 and as text.
fn expiry(issued: &Issued) -> anyhow::Result<(i64, String)> {
    let end =
        CertificateInfo::first_in(&issued.certificate).context("a certificate is damaged")?.valid_unix_s.1;
    let date = humantime::format_rfc3339(UNIX_EPOCH + Duration::from_secs(end.try_into().unwrap_or(0)));
    Ok((end, date.to_string()))
}

/// Replace a file in one step, because a broker may be reading it. It keeps its mode and its owner.
fn replace(path: &Path, text: &str) -> anyhow::Result<()> {
    let (old, next) = (fs::metadata(path)?, path.with_extension(format!("new-{}", std::process::id())));
    write(&next, old.mode() & 0o777, text)?;
    // Only root can give a file away, and only root needs to.
    let _kept_ours = std::os::unix::fs::chown(&next, Some(old.uid()), Some(old.gid()));
    fs::rename(&next, path).with_context(|| format!("cannot replace {}", path.display()))
}
