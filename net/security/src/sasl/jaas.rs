//! Reads Java's login configuration: `sasl.jaas.config`, or the file that `java.security.auth.login.config` names.
//!
//! Errors never quote the text, which contains passwords.

use std::collections::BTreeMap;

use super::Mechanism;
use crate::{Error, Properties};

const FILE: &str = "java.security.auth.login.config";
const SYNTAX: &str = "expected CLASS required NAME=\"VALUE\" ...; with a semicolon at the end";

/// The options of a login module.
pub(super) type Options = BTreeMap<String, String>;

#[derive(PartialEq, Eq)]
enum Token {
    Text(String),
    Mark(char),
}

struct Module {
    section: String,
    class: String,
    options: Options,
}

/// The options that a broker has for a mechanism on a listener.
pub(super) fn of_broker(
    listener: &str,
    mechanism: Mechanism,
    properties: &Properties,
) -> Result<Option<Options>, Error> {
    let key = format!("{}.sasl.jaas.config", mechanism.name().to_lowercase());
    let sections = [format!("{}.KafkaServer", listener.to_lowercase()), "KafkaServer".to_owned()];
    find(&key, &sections, mechanism, properties)
}

/// The options of a client.
pub(super) fn of_client(mechanism: Mechanism, properties: &Properties) -> Result<Option<Options>, Error> {
    find("sasl.jaas.config", &["KafkaClient".to_owned()], mechanism, properties)
}

fn find(
    key: &str,
    sections: &[String],
    mechanism: Mechanism,
    properties: &Properties,
) -> Result<Option<Options>, Error> {
    if let Some(text) = properties.get(key) {
        let modules = parse(text).map_err(|cause| Error::at(key, cause))?;
        let [only] = <[Module; 1]>::try_from(modules)
            .map_err(|_| Error::at(key, "expected exactly one login module"))?;
        return Ok(Some(only.options));
    }
    let Some((place, content)) = properties.file(FILE)? else { return Ok(None) };
    let modules = parse(&String::from_utf8_lossy(&content)).map_err(|cause| Error::at(&place, cause))?;
    let section = sections.iter().find(|name| modules.iter().any(|module| module.section == **name));
    let class = match mechanism {
        Mechanism::Plain => ".PlainLoginModule",
        Mechanism::Scram(_) => ".ScramLoginModule",
        Mechanism::OAuthBearer => ".OAuthBearerLoginModule",
    };
    let chosen = modules
        .into_iter()
        .filter(|module| Some(&module.section) == section && module.class.ends_with(class));
    // An option counts in the first module that has it.
    let Some(mut options) =
        chosen.map(|module| module.options).reduce(|first, next| next.into_iter().chain(first).collect())
    else {
        return Ok(None);
    };
    let java_options = std::env::var("KAFKA_OPTS").unwrap_or_default();
    for (name, value) in &mut options {
        *value = expand(value, &java_options).ok_or_else(|| {
            Error::at(
                &place,
                format!("the value of {name} has a ${{property}} that no -D option in KAFKA_OPTS defines"),
            )
        })?;
    }
    Ok(Some(options))
}

/// Replace each `${property}`, as Java does in a login file. `None` if one is not defined.
fn expand(mut text: &str, java_options: &str) -> Option<String> {
    let mut expanded = String::new();
    while let Some((before, after)) = text.split_once("${")
        && let Some((name, rest)) = after.split_once('}')
    {
        match name {
            "/" => expanded.extend([before, "/"]),
            // Java leaves `${{...}}` alone.
            _ if name.starts_with('{') => expanded.push_str(&text[..text.len() - rest.len()]),
            _ => expanded.extend([before, crate::java_property(java_options, name)?]),
        }
        text = rest;
    }
    Some(expanded + text)
}

fn parse(text: &str) -> Result<Vec<Module>, &'static str> {
    use Token::{Mark, Text};
    let tokens = tokens(text)?;
    let (mut rest, mut section, mut modules) = (&tokens[..], "", Vec::new());
    loop {
        rest = match rest {
            [] if section.is_empty() => return Ok(modules),
            [Text(name), Mark('{'), rest @ ..] if section.is_empty() => {
                section = name;
                rest
            }
            [Mark('}'), Mark(';'), rest @ ..] if !section.is_empty() => {
                section = "";
                rest
            }
            [Text(class), Text(flag), after @ ..]
                if ["required", "requisite", "sufficient", "optional"].contains(&&*flag.to_lowercase()) =>
            {
                let (mut options, mut after) = (Options::new(), after);
                while let [Text(name), Mark('='), Text(value), rest @ ..] = after {
                    options.insert(name.clone(), value.clone());
                    after = rest;
                }
                modules.push(Module { section: section.to_owned(), class: class.clone(), options });
                after.strip_prefix(&[Mark(';')]).ok_or(SYNTAX)?
            }
            _ => return Err(SYNTAX),
        };
    }
}

fn tokens(text: &str) -> Result<Vec<Token>, &'static str> {
    let (mut rest, mut tokens) = (text.trim_start_matches('\u{feff}').trim_start(), Vec::new());
    while let Some(first) = rest.chars().next() {
        rest = if rest.starts_with("//") {
            rest.split_once('\n').map_or("", |(_, rest)| rest)
        } else if rest.starts_with("/*") {
            rest.split_once("*/").ok_or("a comment is not closed")?.1
        } else if "\"'".contains(first) {
            let (value, rest) = quoted(&rest[1..], first).ok_or("a quotation mark is not closed")?;
            tokens.push(Token::Text(value));
            rest
        } else if "={};".contains(first) {
            tokens.push(Token::Mark(first));
            &rest[1..]
        } else {
            let (word, rest) = rest.split_at(
                rest.find(|it: char| it.is_whitespace() || "={};\"'".contains(it)).unwrap_or(rest.len()),
            );
            tokens.push(Token::Text(word.to_owned()));
            rest
        }
        .trim_start();
    }
    Ok(tokens)
}

/// The text up to the closing `quote`, with Java's escapes, and what follows it.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let (mut value, mut chars) = (String::new(), text.chars());
    loop {
        value.push(match chars.next()? {
            next if next == quote => return Some((value, chars.as_str())),
            '\\' => match chars.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                other => other,
            },
            other => other,
        });
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_property_is_replaced_or_refused() {
        let expand = |text| super::expand(text, "-Dpw=first -Dpw=a=b -Xmx1G");
        assert_eq!(expand("x${pw}${/}${{y}}${z").as_deref(), Some("xa=b/${{y}}${z"));
        assert_eq!(expand("${other}"), None);
    }
}
