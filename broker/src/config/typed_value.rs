//! What people write in a value that the properties format takes literally: references to variables, comments, quotes and shell syntax.

use super::environment::Environment;

/// Replace each `${env:NAME}` with the variable's value, as Kafka's `EnvVarConfigProvider` does. `providers` are other names that the
/// settings give to that provider.
///
/// # Errors
/// The variable is not set, or the reference is to another provider.
pub(super) fn expand(text: &str, environment: &Environment, providers: &[String]) -> Result<String, String> {
    let (mut expanded, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("${") {
        let Some((reference, after)) = after.split_once('}') else { break };
        expanded.push_str(before);
        match reference.split_once(':') {
            Some((provider, name)) if provider == "env" || providers.iter().any(|it| it == provider) => {
                // Kafka's full form has a path between the two, which this provider does not use.
                let name = name.trim_start_matches(':');
                let unset = || format!("the environment variable {name} is not set");
                expanded.push_str(environment.get(name).ok_or_else(unset)?);
            }
            Some(_) => {
                return Err(format!("${{{reference}}} cannot be resolved; only ${{env:NAME}} is supported"));
            }
            None => expanded.push_str(&format!("${{{reference}}}")),
        }
        if expanded.len() > super::value::VALUE_LENGTH_MAX {
            return Err("the value is too long after its variables are replaced".to_owned());
        }
        rest = after;
    }
    Ok(expanded + rest)
}

/// What the value contains that its author probably did not mean to be part of it.
pub(super) fn pitfall(text: &str, is_path: bool) -> Option<&'static str> {
    let items = || text.split(',').map(str::trim);
    let is_comment = |word: &str| word.starts_with('#') || matches!(word, ";" | "//");
    if text.split_whitespace().skip(1).any(is_comment) {
        Some("the comment is part of the value; put it on a line of its own")
    } else if items().any(|item| item.starts_with(['"', '\'', '“', '‘', '„'])) {
        Some(match is_path {
            true => "the quotes are part of the value, which makes it a relative path; remove them",
            false => "the quotes are part of the value; remove them",
        })
    } else if text.trim_end().ends_with(';') {
        Some("the semicolon is part of the value; remove it")
    } else if text.contains("${") || (is_path && text.contains('$')) {
        Some("shell variables are not expanded; in a file, write ${env:NAME}")
    } else if is_path && items().any(|item| item.starts_with('~')) {
        Some("~ is not expanded, which makes it a relative path; write the full path")
    } else {
        None
    }
}
