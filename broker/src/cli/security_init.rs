//! `millrace security init`: certificates, settings and an administrator for a new cluster.

use std::fs::{DirBuilder, File};
use std::io::Write;
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use security::Authority;

use super::security_renewal::{AddHostArgs, RenewArgs};
use crate::config::AUTHORIZER;
use crate::logging::{self, Escaped};

pub(super) const CA_NAME: &str = "Millrace CA";

/// The most nodes that the settings name as controllers.
const VOTERS_MAX: usize = 5;

/// `millrace security`.
#[derive(Debug, Args)]
pub struct SecurityArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Write a certificate authority, a certificate and a settings file for each host, and the settings of an administrator.
    Init(InitArgs),
    /// Replace the certificates that `init` has written. Running brokers load them without a restart.
    Renew(RenewArgs),
    /// Write a certificate and a settings file for one more broker, beside those that `init` has written.
    AddHost(AddHostArgs),
}

#[derive(Debug, Args)]
struct InitArgs {
    /// The host name or IP address of each broker, as clients and other brokers reach it.
    #[arg(required = true, value_name = "HOST", value_delimiter = ',')]
    hosts: Vec<String>,
    /// The directory to create. It must not exist.
    #[arg(long, value_name = "DIR", default_value = "millrace-security")]
    out: PathBuf,
    /// Where each host will have the files of its subdirectory, such as /etc/millrace. By default they stay where they are written.
    #[arg(long, value_name = "DIR")]
    install_dir: Option<PathBuf>,
    /// The port for clients. Brokers and controllers use the next two.
    #[arg(long, default_value_t = 9092, value_parser = clap::value_parser!(u16).range(1..=65_533))]
    port: u16,
    /// Also serve AMQP over TLS on this port, usually 5671.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    amqp_port: Option<u16>,
    /// Also serve the console and the management API over TLS on this port, usually 15671.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    management_port: Option<u16>,
    /// Also serve MQTT over TLS on this port, usually 8883.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    mqtt_port: Option<u16>,
    /// How many days the certificates are valid.
    #[arg(long, default_value_t = 3_650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

impl SecurityArgs {
    /// Run the command.
    ///
    /// # Errors
    /// A host is invalid, or a file cannot be written.
    pub fn run(&self) -> anyhow::Result<()> {
        let done = match &self.verb {
            Verb::Init(args) => args.run(),
            Verb::Renew(args) => args.run(),
            Verb::AddHost(args) => args.run(),
        };
        done.map_err(|error| anyhow::anyhow!("{}", Escaped(format_args!("{error:#}"))))
    }
}

impl InitArgs {
    fn run(&self) -> anyhow::Result<()> {
        for (at, host) in self.hosts.iter().enumerate() {
            check_host(host)?;
            ensure!(
                !self.hosts[..at].iter().any(|other| other.eq_ignore_ascii_case(host)),
                "{host} is named twice"
            );
        }
        let (out, password) = (std::path::absolute(&self.out)?, security::random_text());
        let authority = Authority::new(CA_NAME, self.days)?;
        create_dir(&out)?;
        write(&out.join("ca.pem"), 0o644, &authority.own.certificate)?;
        write(&out.join("ca.key"), 0o600, &authority.own.key)?;
        write(
            &out.join("admin.properties"),
            0o600,
            &self.admin_settings(&authority.own.certificate, &password),
        )?;
        let mut report =
            format!("Wrote {}. Keep ca.key and admin.properties secret.\n", Escaped(out.display()));
        report += "Copy each host's directory to that host only, and start the brokers:\n";
        for (id, host) in (1..).zip(&self.hosts) {
            let (dir, issued) = (out.join(host), authority.issue("broker", &[host], self.days)?);
            let installed = std::path::absolute(self.install_dir.as_ref().unwrap_or(&dir))?;
            create_dir(&dir)?;
            write(&dir.join("ca.pem"), 0o644, &authority.own.certificate)?;
            write(&dir.join("broker.pem"), 0o600, &(issued.key + &issued.certificate))?;
            write(
                &dir.join("server.properties"),
                0o600,
                &self.broker_settings(id, host, &installed, &password),
            )?;
            report += &format!(
                "  on {host}: millrace serve --config {}\n",
                Escaped(installed.join("server.properties").display())
            );
        }
        report += &format!(
            "Then add a user:\n  millrace user set NAME --command-config {}\n",
            Escaped(out.join("admin.properties").display())
        );
        Ok(logging::print(&report)?)
    }

    fn broker_settings(&self, id: usize, host: &str, dir: &Path, password: &str) -> String {
        let voters = (1..)
            .zip(&self.hosts)
            .take(VOTERS_MAX)
            .map(|(id, host)| format!("{id}@{}", address(host, self.port + 2)));
        let (roles, count) = if id <= VOTERS_MAX { ("broker,controller", 3) } else { ("broker", 2) };
        let listeners = |host: &str| {
            let named =
                ["CLIENT", "BROKER", "CONTROLLER"].into_iter().zip(self.port..=self.port + 2).take(count);
            named
                .map(|(name, port)| format!("{name}://{}", address(host, port)))
                .collect::<Vec<_>>()
                .join(",")
        };
        let file = |name| path_value(&dir.join(name));
        let replicas = self.hosts.len().min(3);
        let bound = bound_host(host);
        let for_queues =
            [("amqp", self.amqp_port), ("management", self.management_port), ("mqtt", self.mqtt_port)]
                .into_iter();
        let for_queues = for_queues.filter_map(|(name, port)| {
            Some(format!("millrace.{name}.tls.listen={}\n", address(bound, port?)))
        });
        [
            format!("node.id={id}"),
            format!("process.roles={roles}"),
            format!("controller.quorum.voters={}", voters.collect::<Vec<_>>().join(",")),
            format!("default.replication.factor={replicas}"),
            format!("min.insync.replicas={}\n", replicas.div_ceil(2)),
            format!("{}listeners={}", String::from_iter(for_queues), listeners(bound)),
            format!("advertised.listeners={}", listeners(host)),
            "listener.security.protocol.map=CLIENT:SASL_SSL,BROKER:SSL,CONTROLLER:SSL".to_owned(),
            "inter.broker.listener.name=BROKER\ncontroller.listener.names=CONTROLLER\n".to_owned(),
            "# Nodes authenticate with their certificates, as User:CN=broker.".to_owned(),
            format!("ssl.keystore.type=PEM\nssl.keystore.location={}", file("broker.pem")),
            format!("ssl.truststore.type=PEM\nssl.truststore.location={}", file("ca.pem")),
            "ssl.client.auth=required\n".to_owned(),
            "# Users log in with SCRAM, and the administrator with PLAIN.".to_owned(),
            "listener.name.client.sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256,PLAIN".to_owned(),
            format!("listener.name.client.plain.sasl.jaas.config={PLAIN_MODULE} required user_admin=\"{password}\";\n"),
            format!("authorizer.class.name={AUTHORIZER}"),
            "super.users=User:admin;User:CN=broker\n".to_owned(),
        ]
        .join("\n")
    }

    fn admin_settings(&self, certificate: &str, password: &str) -> String {
        let servers: Vec<String> = self.hosts.iter().map(|host| address(host, self.port)).collect();
        let management = self
            .management_port
            .map(|port| format!("\nmanagement.url=https://{}", address(&self.hosts[0], port)));
        [
            format!("bootstrap.servers={}{}", servers.join(","), management.unwrap_or_default()),
            "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN".to_owned(),
            format!("sasl.jaas.config={PLAIN_MODULE} required username=\"admin\" password=\"{password}\";"),
            format!("ssl.truststore.type=PEM\nssl.truststore.certificates={}\n", as_value(certificate)),
        ]
        .join("\n")
    }
}

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

pub(super) fn check_host(host: &str) -> anyhow::Result<()> {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let is_valid =
        host.parse().map_or_else(|_| host.split('.').all(is_label), |ip: IpAddr| !ip.is_unspecified());
    ensure!(is_valid, "{host} is not a host name or the IP address of a host; write it without a port");
    Ok(())
}

/// The host to listen on. A name may resolve to an address that the machine does not have, as behind NAT.
pub(super) fn bound_host(host: &str) -> &str {
    if host.parse::<IpAddr>().is_ok() { host } else { "" }
}

/// PEM as the value of a setting.
pub(super) fn as_value(certificate: &str) -> String {
    certificate.trim_end().replace('\n', " \\\n  ")
}

pub(super) fn path_value(path: &Path) -> String {
    path.display().to_string().replace('\\', "\\\\").replace('\n', "\\n")
}

pub(super) fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(super) fn create_dir(path: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(!path.exists(), "{} exists already; name a new directory with --out", path.display());
    DirBuilder::new().mode(0o700).create(path).with_context(|| format!("cannot create {}", path.display()))
}

pub(super) fn write(path: &Path, mode: u32, text: &str) -> anyhow::Result<()> {
    let file = File::options().write(true).create_new(true).mode(mode).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
        .with_context(|| format!("cannot write {}", path.display()))
}
