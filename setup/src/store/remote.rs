//! Where the copy lies, how rclone gets there, and how it is encrypted.

use std::path::Path;
use std::process::Command;

use redisraft_text::{from_hex, hex};
use serde_json::{Map, Value, json};

use super::{ENCRYPTED, Encryption, check_programs, output};
use crate::Result;

#[derive(Clone, PartialEq, Eq)]
pub struct Remote {
    /// As in `store:bucket/path`.
    pub place: String,
    /// The sections of rclone's configuration that the place needs. They have its keys.
    pub config: String,
    pub encryption: Encryption,
}

/// The name in `name:path`.
fn name_of(place: &str) -> Option<&str> {
    let is_plain = |letter: char| letter.is_alphanumeric() || "_-. +@".contains(letter);
    let (name, path) = place.split_once(':')?;
    let is_name = !name.is_empty() && !name.starts_with(['-', ' ']) && name.chars().all(is_plain);
    (is_name && !path.starts_with("//") && !path.contains(char::is_control)).then_some(name)
}

/// The section `name` of `all`, and those that it refers to, as an alias does.
fn sections(all: &Map<String, Value>, name: &str) -> String {
    let (mut names, mut text) = (vec![name], String::new());
    let mut next = 0;
    while let Some(&name) = names.get(next) {
        next += 1;
        text += &format!("[{name}]\n");
        for (key, value) in all[name].as_object().into_iter().flatten() {
            let value = value.as_str().unwrap_or_default();
            text += &format!("{key} = {value}\n");
            let is_named = |other: &&String| {
                ["remote", "upstreams"].contains(&key.as_str()) && value.contains(&format!("{other}:"))
            };
            let further =
                Vec::from_iter(all.keys().filter(is_named).filter(|it| !names.contains(&it.as_str())));
            names.extend(further.into_iter().map(String::as_str));
        }
    }
    text
}

impl Remote {
    /// Whether the value of `--from` names a remote, and no file.
    pub fn is_meant(path: &Path) -> bool {
        !path.exists() && path.to_string_lossy().split('/').next().is_some_and(|first| first.contains(':'))
    }

    /// Takes the remote from the present user's configuration of rclone, or else from `known`.
    pub fn of(place: &str, encryption: Encryption, known: Option<&Remote>) -> Result<Remote> {
        // The place is not repeated, as a URL or a connection string may have a key in it.
        let name = name_of(place).filter(|name| *name != ENCRYPTED).ok_or(
            "name a remote of rclone and a path, as in store:bucket/path. `rclone config create` makes a remote",
        )?;
        check_programs()?;
        let dump = output(Command::new("rclone").args(["--ask-password=false", "config", "dump"]), b"")?;
        let all: Map<String, Value> = serde_json::from_str(&dump.unwrap_or_default())
            .map_err(|error| format!("cannot read the output of `rclone config dump`: {error}"))?;
        let config = match known.filter(|known| name_of(&known.place) == Some(name)) {
            _ if all.contains_key(name) => sections(&all, name),
            Some(known) => known.config.clone(),
            None => {
                return Err(format!(
                    "this user's rclone has no remote {name}: make it with `rclone config create {name} ..`"
                ));
            }
        };
        Ok(Remote { place: place.trim_end_matches('/').into(), config, encryption })
    }

    pub fn below(&self, folder: &str) -> String {
        format!("{}{}{folder}", self.place, if self.place.ends_with(':') { "" } else { "/" })
    }

    pub fn encode(&self) -> String {
        let Remote { place, config, encryption: Encryption { password, public } } = self;
        json!({"place": place, "config": config, "password": password, "public": hex(public)}).to_string()
    }

    pub fn decode(bytes: &[u8]) -> Option<Remote> {
        let value: Value = serde_json::from_slice(bytes).ok()?;
        let text = |name: &str| Some(value.get(name)?.as_str()?.to_owned());
        let public = from_hex::<32>(text("public")?.as_bytes())?.into();
        let encryption = Encryption { password: text("password")?, public };
        let place = text("place").filter(|place| name_of(place).is_some())?;
        Some(Remote { place, config: text("config")?, encryption })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_remotes_that_a_place_needs_are_passed_on() {
        let all = json!({
            "short": {"type": "alias", "remote": "store:bucket"},
            "store": {"type": "alias", "remote": "short:loop"},
            "private": {"type": "s3", "secret_access_key": "other"},
        });
        assert_eq!(
            sections(all.as_object().unwrap(), "short"),
            "[short]\nremote = store:bucket\ntype = alias\n[store]\nremote = short:loop\ntype = alias\n"
        );
    }

    #[test]
    fn a_place_is_a_named_remote() {
        assert_eq!(["s3:bucket/a:b", "my store:"].map(name_of), [Some("s3"), Some("my store")]);
        for place in
            ["/mnt/a:b", "s3://bucket", ":s3,key=1:bucket", "s3,key=1:bucket", "-x:y", "a:b\n[c]", "a"]
        {
            assert_eq!(name_of(place), None, "{place}");
        }
    }
}
