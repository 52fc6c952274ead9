//! The `millrace` binary.
#![forbid(unsafe_code)]

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Context;
use broker::cli::{
    CheckArgs, Cli, Command, MoreCommands, ServeArgs, ask_cluster, check, complete, describe_record,
    diagnose, manual,
};
use broker::logging::{self, LogFormat};
use clap::{FromArgMatches, Subcommand};
use runtime::signal::Signals;

#[global_allocator]
static HEAP: runtime::ShardHeap = runtime::ShardHeap::GLOBAL;

fn main() -> ExitCode {
    console::run_if_decoder();
    let matches = broker::cli::command().get_matches();
    if matches.subcommand_name().is_some_and(MoreCommands::has_subcommand) {
        let command = MoreCommands::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
        return conclude(command.run(), LogFormat::Text, false);
    }
    let mut command = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).into_command();
    if let Command::Serve(args) | Command::Doctor(args) | Command::Check(CheckArgs { serve: args, .. }) =
        &mut command
    {
        args.read_queue_flags(&matches);
        if let Err(problem) = args.read_variables() {
            logging::tell(args.log_format, &problem);
            logging::flush();
            return ExitCode::FAILURE;
        }
    }
    let format = if let Command::Serve(args) = &command { args.log_format } else { LogFormat::Text };
    let is_serving = matches!(command, Command::Serve(_));
    conclude(run(command), format, is_serving)
}

fn conclude(outcome: anyhow::Result<ExitCode>, format: LogFormat, is_serving: bool) -> ExitCode {
    let code = match outcome {
        Ok(code) => code,
        // The reader of the output has seen enough, as `head` does.
        Err(error) if is_broken_pipe(&error) && !is_serving => ExitCode::SUCCESS,
        Err(error) => {
            logging::tell(format, &format!("{error:#}"));
            ExitCode::FAILURE
        }
    };
    logging::flush();
    code
}

fn run(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Serve(args) => {
            serve(&args)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Doctor(args) => {
            let report = diagnose(&args);
            logging::print(&report.to_string())?;
            Ok(ExitCode::from(report.exit_code()))
        }
        Command::Completions(args) => {
            io::stdout().write_all(&complete(args.shell))?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Man => {
            io::stdout().write_all(&manual()?)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Check(args) => {
            let checked = check(&args);
            logging::print(&checked.text)?;
            Ok(if checked.is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        Command::Cluster(args) => ask_cluster(&args),
        Command::Topic(args) => args.run().map(|()| ExitCode::SUCCESS),
        Command::Group(args) => args.run().map(|()| ExitCode::SUCCESS),
        Command::DumpLog(args) => {
            let mut out = io::BufWriter::new(io::stdout().lock());
            let options = storage::dump_log::Options {
                deep_iteration: args.records || args.values,
                print_data_log: args.values,
                quiet: false,
            };
            let summary = storage::dump_log::run_with(&args.paths, options, &mut out, &describe_record)?;
            out.flush()?;
            Ok(if summary.problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        Command::Config(args) => {
            match &args.command {
                Some(command) => command.run(&args.remote)?,
                None => write!(io::stdout(), "{}", args.answer()?)?,
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn serve(args: &ServeArgs) -> anyhow::Result<()> {
    // Before any other thread starts, that of the log included, so that only the thread that waits for them hears them.
    let signals = Signals::block().context("cannot take over SIGTERM, SIGINT and SIGHUP")?;
    runtime::keep_new_files_private();
    let environment = std::env::var("RUST_LOG").ok();
    let loggers = logging::init(args.log_format, args.log_level.as_deref(), environment.as_deref());
    let loggers = loggers.map_err(anyhow::Error::msg)?;
    let settings = args.settings();
    for warning in settings.warnings() {
        tracing::warn!("{warning}");
    }
    let config = settings.check().map_err(|mistakes| {
        let mistakes: Vec<String> = mistakes.iter().map(ToString::to_string).collect();
        anyhow::Error::msg(mistakes.join("\n"))
    })?;
    broker::node::process::serve(config, signals, loggers, args.log_format, args.join.clone())
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}
