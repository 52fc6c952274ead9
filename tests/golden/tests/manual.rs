//! Proves that the reference pages of the manual agree with the code. `UPDATE_MANUAL=1` rewrites the command reference.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fmt::Write;
use std::path::{Path, PathBuf};

use broker::kafka::handlers::offered;
use clap::Command;

fn page(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference").join(name)
}

/// Append the help of `command` and of every command below it.
fn describe(text: &mut String, path: &str, command: &mut Command) {
    let help = command.render_long_help().to_string();
    let lines: Vec<_> = help.lines().map(str::trim_end).collect();
    write!(text, "\n## {path}\n\n```text\n{}\n```\n", lines.join("\n").trim_end()).unwrap();
    for below in command.get_subcommands_mut().filter(|it| it.get_name() != "help" && !it.is_hide_set()) {
        describe(text, &format!("{path} {}", below.get_name()), below);
    }
}

/// The values of environment variables would make the page depend on the machine.
fn without_variable_values(command: Command) -> Command {
    command
        .mut_args(|argument| match argument.get_env() {
            Some(_) => argument.hide_env_values(true),
            None => argument,
        })
        .mut_subcommands(without_variable_values)
}

#[test]
fn the_command_reference_is_the_help_of_every_command() {
    let mut command = without_variable_values(broker::cli::command()).name("millrace");
    command.build();
    let mut text = "# Command line\n\nThe help text of every command. A test compares this page with the code; regenerate it with\n\
        `UPDATE_MANUAL=1 cargo test --workspace --test manual`.\n"
        .to_owned();
    describe(&mut text, "millrace", &mut command);
    if std::env::var_os("UPDATE_MANUAL").is_some() {
        std::fs::write(page("command-line.md"), &text).unwrap();
    }
    let committed = std::fs::read_to_string(page("command-line.md")).unwrap();
    assert!(
        committed == text,
        "command-line.md is out of date: UPDATE_MANUAL=1 cargo test --workspace --test manual"
    );
}

#[test]
fn the_compatibility_page_lists_every_api_with_its_versions() {
    let text = std::fs::read_to_string(page("compatibility.md")).unwrap();
    let mut listed: Vec<_> = text
        .lines()
        .filter_map(|line| match line.split('|').map(str::trim).collect::<Vec<_>>()[..] {
            ["", name, key, versions, ..] => {
                let (first, last) = versions.split_once('-')?;
                Some((key.parse::<i16>().ok()?, name, first.parse().ok()?..=last.parse().ok()?))
            }
            _ => None,
        })
        .collect();
    listed.sort_by_key(|(key, ..)| *key);
    let offered: Vec<_> =
        offered().into_iter().map(|(key, versions)| (key.code(), key.name(), versions)).collect();
    assert_eq!(listed, offered);
}
