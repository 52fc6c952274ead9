//! The `millrace` command that is equivalent to a change, quoted for a shell.

use std::fmt::{self, Display};

use serde::{Serialize, Serializer};

/// A command line.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Command {
    subcommand: String,
    arguments: Vec<String>,
    /// Quoted, and each with a space before it.
    options: String,
    /// The options that name the cluster, which go last.
    connection: String,
    input: Option<String>,
    following: Vec<Self>,
}

impl Command {
    /// `millrace` with a subcommand such as `topic create`, which is not quoted.
    pub fn new(subcommand: &str) -> Self {
        Self { subcommand: subcommand.to_owned(), ..Self::default() }
    }

    pub(crate) fn connecting(self, options: &str) -> Self {
        Self { connection: if options.is_empty() { String::new() } else { format!(" {options}") }, ..self }
    }

    /// Add a positional argument.
    pub fn arg(mut self, value: impl Display) -> Self {
        self.arguments.push(value.to_string());
        self
    }

    /// Add an option with a value.
    pub fn option(self, name: &str, value: impl Display) -> Self {
        let value = value.to_string();
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        self.flag(&format!("{name}{separator}{}", quote(&value)))
    }

    /// Add an option if it has a value.
    pub fn option_if(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.option(name, value),
            None => self,
        }
    }

    /// Add an option without a value.
    pub fn flag(mut self, name: &str) -> Self {
        self.options.extend([" ", name]);
        self
    }

    /// Add an option without a value if `is_set`.
    pub fn flag_if(self, name: &str, is_set: bool) -> Self {
        if is_set { self.flag(name) } else { self }
    }

    /// Pipe `text` into the command, with a final newline if it has none.
    pub fn stdin(self, text: impl Display) -> Self {
        Self { input: Some(text.to_string()), ..self }
    }

    /// Run `next` if this command succeeds.
    pub fn and(mut self, next: Self) -> Self {
        self.following.push(next);
        self
    }
}

impl Display for Command {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subcommand, options, connection, .. } = self;
        if let Some(input) = &self.input {
            write!(formatter, "printf '%s\\n' {} | ", quote(input.strip_suffix('\n').unwrap_or(input)))?;
        }
        let arguments: String = self.arguments.iter().flat_map(|it| [" ".to_owned(), quote(it)]).collect();
        if self.arguments.iter().any(|it| it.starts_with('-') && it != "-") {
            write!(formatter, "millrace {subcommand}{options}{connection} --{arguments}")?;
        } else {
            write!(formatter, "millrace {subcommand}{arguments}{options}{connection}")?;
        }
        self.following.iter().try_for_each(|next| write!(formatter, " && {next}"))
    }
}

impl Serialize for Command {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Characters that a terminal acts on, or that make a command look different from what it does.
fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
}

/// `text` as one word for bash or zsh.
pub(crate) fn quote(text: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "_-.,:/@%+=".contains(it);
    // zsh expands a word that starts with `=`.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        return text.to_owned();
    }
    if !text.contains(is_hidden) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    let mut quoted = "$'".to_owned();
    for character in text.chars() {
        match character {
            '\n' => quoted.push_str(r"\n"),
            '\t' => quoted.push_str(r"\t"),
            // No argument can hold a NUL. bash would end the word there, and the rest could name another object.
            '\0' => quoted.push_str(r"\\0"),
            // `\'` would end the quotes in a shell that lacks `$'...'`.
            _ if is_hidden(character) || matches!(character, '\'' | '\\') => {
                quoted.extend(character.to_string().bytes().map(|byte| format!("\\{byte:03o}")));
            }
            _ => quoted.push(character),
        }
    }
    quoted + "'"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_back_every_word() {
        for word in [
            "",
            "a b",
            "it's",
            "$(echo x)`echo y`",
            "*",
            "~",
            "=a",
            "a\n'\\n\t1",
            "\u{202e}é\u{1b}7",
            "#!{a,b}",
        ] {
            let script = format!("printf '[%s]' {}", quote(word));
            assert!(!script.contains(is_hidden));
            let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("[{word}]"));
        }
    }

    #[test]
    fn a_value_is_never_taken_for_an_option() {
        let command = |name| Command::new("x").connecting("-b h:1").arg(name).option("--n", name).to_string();
        assert_eq!(command("a"), "millrace x a --n a -b h:1");
        assert_eq!(command("--all"), "millrace x --n=--all -b h:1 -- --all");
    }
}
