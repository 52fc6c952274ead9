//! The flags of `serve` and how they become settings.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::listen_flags;
use crate::config::{BrokerConfig, ConfigError, Environment, StaticSettings};
use crate::logging::LogFormat;

/// What `serve` takes. The flags that stand for a key win over `--set`, which wins over environment variables, which win over `--config`.
#[derive(Debug, Clone, Default, Args)]
pub struct ServeArgs {
    /// Directory for the data [default: ./millrace-data]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address to listen on; repeat it with names for several listeners [default: 127.0.0.1:9092]
    #[arg(long, value_name = "[NAME://]HOST:PORT")]
    pub listen: Vec<String>,
    /// Address that clients use to reach a listener [default: the address they connected to]
    #[arg(long, value_name = "[NAME://]HOST:PORT")]
    pub advertise: Vec<String>,
    /// Brokers of the cluster to join. New brokers with the same list form a cluster once all are running [default port: 9092]
    #[arg(long, value_name = "HOST[:PORT]", value_delimiter = ',', value_parser = member_address)]
    pub join: Vec<(String, u16)>,
    /// Address for metrics and health checks over HTTP; off or empty disables it [default: 127.0.0.1:9644]
    #[arg(long, value_name = "HOST:PORT")]
    pub admin_listen: Option<String>,
    /// CPU cores to use, one shard on each, such as 0,2-5 [default: all]
    #[arg(long, value_name = "LIST")]
    pub cores: Option<String>,
    /// Settings file in the format of Kafka's server.properties. KAFKA_*, KAFKA_CFG_* and MILLRACE_* variables override it
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Override one setting; can be repeated. `millrace config` lists all settings
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Log format
    #[arg(long, value_enum, default_value_t)]
    pub log_format: LogFormat,
    /// Log level, or levels per target such as warn,millrace=debug
    #[arg(long, value_name = "FILTER")]
    pub log_level: Option<String>,
}

/// Where a broker is: a host, or an IPv6 address in brackets, and perhaps a port.
fn member_address(text: &str) -> Result<(String, u16), String> {
    let text = text.trim();
    let is_port = |port: &str| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if is_port(port) && (!host.contains(':') || host.ends_with(']')) => (host, port),
        _ => (text, "9092"),
    };
    let port =
        port.parse().ok().filter(|port| *port > 0).ok_or_else(|| format!("{port} is not a valid port"))?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if host.is_empty() { Err("a host is missing".to_owned()) } else { Ok((host.to_owned(), port)) }
}

impl ServeArgs {
    /// Take the flags that are not settings from their variables, unless they are given: `MILLRACE_CONFIG`, `MILLRACE_JOIN`,
    /// `MILLRACE_LOG_LEVEL` and `MILLRACE_LOG_FORMAT`.
    ///
    /// # Errors
    /// A variable has an invalid value.
    pub fn read_variables(&mut self) -> Result<(), String> {
        self.read_variables_of(&Environment::of_process())
    }

    fn read_variables_of(&mut self, environment: &Environment) -> Result<(), String> {
        let variable = |name| environment.get(name).map(str::trim).filter(|text| !text.is_empty());
        self.config = self.config.take().or(variable("MILLRACE_CONFIG").map(PathBuf::from));
        self.log_level = self.log_level.take().or(variable("MILLRACE_LOG_LEVEL").map(str::to_owned));
        if let Some(text) =
            variable("MILLRACE_LOG_FORMAT").filter(|_| self.log_format == LogFormat::default())
        {
            let invalid = |_| format!("variable MILLRACE_LOG_FORMAT: '{text}' is neither text nor json");
            self.log_format = LogFormat::from_str(text, true).map_err(invalid)?;
        }
        if let Some(list) = variable("MILLRACE_JOIN").filter(|_| self.join.is_empty()) {
            let parsed: Result<_, _> = list.split(',').map(member_address).collect();
            self.join = parsed.map_err(|problem| format!("variable MILLRACE_JOIN: {problem}"))?;
        }
        Ok(())
    }

    /// The settings of the file, of the environment, of `--set` and of the flags, checked.
    ///
    /// # Errors
    /// The first mistake.
    pub fn broker_config(&self) -> Result<BrokerConfig, ConfigError> {
        self.settings().build()
    }

    /// The settings of the file, of the environment, of `--set` and of the flags, with the mistakes in them.
    #[must_use]
    pub fn settings(&self) -> StaticSettings {
        self.settings_in(&Environment::of_process())
    }

    fn settings_in(&self, environment: &Environment) -> StaticSettings {
        let mut settings = StaticSettings::in_environment(environment.clone());
        if let Some(path) = &self.config {
            settings.add_file(path);
        }
        settings.add_variables();
        let variable = |name| environment.get(name).filter(|text| !text.trim().is_empty());
        if let Some(directory) = variable("MILLRACE_DATA_DIR") {
            settings.add("log.dirs", directory, "variable MILLRACE_DATA_DIR");
        }
        let list = |name| {
            Vec::from_iter(
                variable(name)
                    .into_iter()
                    .flat_map(|text| text.split(','))
                    .map(|item| item.trim().to_owned()),
            )
        };
        listen_flags::add_listeners(&list("MILLRACE_LISTEN"), "variable MILLRACE_LISTEN", &mut settings);
        listen_flags::add_advertised(
            &list("MILLRACE_ADVERTISE"),
            "variable MILLRACE_ADVERTISE",
            &mut settings,
        );
        for assignment in &self.set {
            settings.add_assignment(assignment);
        }
        if let Some(directory) = &self.data_dir {
            settings.add("log.dirs", &directory.to_string_lossy(), "--data-dir");
        }
        listen_flags::add_listeners(&self.listen, "--listen", &mut settings);
        listen_flags::add_advertised(&self.advertise, "--advertise", &mut settings);
        if let Some(address) = &self.admin_listen {
            settings.add("millrace.admin.listen", address, "--admin-listen");
        }
        if let Some(cores) = &self.cores {
            settings.add("millrace.cores", cores, "--cores");
        }
        settings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_have_variables_and_win_over_them() {
        let environment = Environment::of(&[
            ("MILLRACE_DATA_DIR", "/variable"),
            ("MILLRACE_LISTEN", "IN://:1, OUT://:2"),
            ("MILLRACE_JOIN", "a, b:1"),
            ("MILLRACE_LOG_FORMAT", "json"),
            ("KAFKA_NUM_PARTITIONS", "3"),
        ]);
        let mut args = ServeArgs::default();
        args.read_variables_of(&environment).unwrap();
        assert_eq!(args.join, [("a".to_owned(), 9092), ("b".to_owned(), 1)]);
        assert_eq!(args.log_format, LogFormat::Json);
        let shown = |args: &ServeArgs| {
            let settings = args.settings_in(&environment);
            assert_eq!(settings.warnings(), [""; 0]);
            ["log.dirs", "listeners", "num.partitions"].map(|key| settings.text(key).to_owned())
        };
        assert_eq!(shown(&args), ["/variable", "IN://:1,OUT://:2", "3"]);
        (args.data_dir, args.set) = (Some("/flag".into()), vec!["num.partitions=4".to_owned()]);
        assert_eq!(shown(&args), ["/flag", "IN://:1,OUT://:2", "4"]);
        let invalid = ServeArgs::default().read_variables_of(&Environment::of(&[("MILLRACE_JOIN", "a:0")]));
        assert!(invalid.unwrap_err().starts_with("variable MILLRACE_JOIN: "));
    }

    #[test]
    fn members_have_hosts_and_perhaps_ports() {
        for (text, host, port) in [
            ("one", "one", 9092),
            ("one:9093", "one", 9093),
            ("10.0.0.1:1", "10.0.0.1", 1),
            ("[::1]:9093", "::1", 9093),
            ("[::1]", "::1", 9092),
            ("::1", "::1", 9092),
        ] {
            assert_eq!(member_address(text), Ok((host.to_owned(), port)), "{text}");
        }
        for bad in ["", ":9092", "one:0", "one:70000"] {
            assert!(member_address(bad).is_err(), "{bad}");
        }
    }
}
