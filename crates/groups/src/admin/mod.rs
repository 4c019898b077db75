//! The administrator's commands `RAFT.GROUP` and `RAFT.SLOTS`.

mod balance;
mod form;
mod lists;
mod run;
mod survey;

pub use form::{FormRequest, Forming, FromBackups, Named, Origin};
pub use lists::{List, describe};
pub use run::run;
pub use survey::{Found, Survey};

use redisraft_frontend::slots::{Slots, check_name};
use redisraft_model::cluster::address::{HostPort, without_password};
use redisraft_text::echo;
use std::collections::BTreeMap;

#[derive(Debug, PartialEq)]
pub enum GroupRequest {
    /// Any node with a dataset answers from its own map.
    List(List),
    /// The leader carries it out.
    AdminCommand(AdminCommand),
    /// Runs on a leader, or on a node that is in no cluster.
    Form(FormRequest),
}

#[derive(Debug, PartialEq)]
pub enum AdminCommand {
    Init {
        name: String,
        is_forced: bool,
    },
    Join {
        name: String,
        seeds: Vec<String>,
    },
    Leave,
    Forget(String),
    Resume {
        addresses: Vec<String>,
        is_forced: bool,
    },
    Move {
        slots: Slots,
        target: String,
        waits: bool,
    },
    Balance {
        weights: BTreeMap<String, u64>,
        is_dry_run: bool,
        waits: bool,
    },
    Cancel(Vec<String>),
    Take(Slots),
    Discard(Slots),
    /// `RAFT.BACKUP ALL`.
    BackUpAll,
}

/// The words after a subcommand.
struct Arguments<'w>(&'w [&'w [u8]]);

impl Arguments<'_> {
    /// Takes this option from the end.
    fn option(&mut self, name: &str) -> bool {
        let is_there = self.0.last().is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()));
        self.0 = &self.0[..self.0.len() - usize::from(is_there)];
        is_there
    }

    /// The items of a list with blanks or commas.
    fn items(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().flat_map(|word| word.split(|byte| b", ".contains(byte))).filter(|item| !item.is_empty())
    }

    fn slots(&self) -> Result<Slots, String> {
        // `10,000` would be the slots 10 and 0.
        let is_grouped = |word: &&&[u8]| {
            word.windows(5).any(|it| matches!(it, [b'0'..=b'9', b',', b'0', b'0'..=b'9', b'0'..=b'9']))
        };
        if let Some(word) = self.0.iter().find(is_grouped) {
            return Err(format!(
                "a comma separates slots: write '{}' without commas that group digits",
                echo(word)
            ));
        }
        let slots: Slots = String::from_utf8_lossy(&self.0.join(&b' ')).parse()?;
        (!slots.is_empty())
            .then_some(slots)
            .ok_or_else(|| "no slot is named: write a range such as 0-8191".into())
    }

    fn addresses(&self) -> Result<Vec<String>, String> {
        let address = |item| match HostPort::parse(&String::from_utf8_lossy(item)) {
            Ok(address) => Ok(address.to_string()),
            Err(error) => {
                Err(format!("'{}': {error}", echo(without_password(&String::from_utf8_lossy(item)))))
            }
        };
        self.items().map(address).collect()
    }

    /// In thousandths.
    fn weights(&self) -> Result<BTreeMap<String, u64>, String> {
        let weight = |item: &[u8]| {
            let (name, weight) = std::str::from_utf8(item).ok()?.split_once('=')?;
            let weight = weight.parse::<f64>().ok().filter(|weight| (0.0..=1e6).contains(weight))?;
            Some((name_of(name.as_bytes()).ok()?, (weight * balance::UNIT as f64).ceil() as u64))
        };
        let wrong = |item| format!("'{}' is not group=weight, with a weight from 0 to 1000000", echo(item));
        let mut weights = BTreeMap::new();
        for item in self.items() {
            let (name, weight) = weight(item).ok_or_else(|| wrong(item))?;
            if weights.insert(name.clone(), weight).is_some_and(|earlier| earlier != weight) {
                return Err(format!("group {name} is given two weights"));
            }
        }
        Ok(weights)
    }
}

fn name_of(word: &[u8]) -> Result<String, String> {
    check_name(word).map(String::from)
}

/// The forms of a command, or of one of its subcommands, as `RAFT.HELP` has them.
fn usage(command: &str, subcommand: &[u8]) -> String {
    let forms = |start: String| {
        let forms = redisraft_introspection::help::COMMANDS.iter().map(|(form, _)| *form);
        forms.filter(|form| form.starts_with(&start)).collect::<Vec<_>>().join("; ")
    };
    match forms(format!("{command} {}", echo(subcommand))) {
        none if none.is_empty() => {
            format!("unknown subcommand '{}': use {}", echo(subcommand), forms(command.into()))
        }
        forms => format!("wrong arguments: use {forms}"),
    }
}

fn split<'w>(words: &'w [&'w [u8]]) -> (Vec<u8>, Arguments<'w>) {
    words
        .split_first()
        .map_or((Vec::new(), Arguments(&[])), |(first, rest)| (first.to_ascii_uppercase(), Arguments(rest)))
}

impl GroupRequest {
    /// The command's name, if it logs in at addresses that its caller has chosen.
    pub fn name_if_it_sends_password(&self) -> Option<&'static str> {
        match self {
            GroupRequest::Form(_) => Some("RAFT.GROUP FORM"),
            GroupRequest::AdminCommand(AdminCommand::Join { .. }) => Some("RAFT.GROUP JOIN"),
            GroupRequest::AdminCommand(AdminCommand::Resume { .. }) => Some("RAFT.GROUP RESUME"),
            _ => None,
        }
    }

    /// `words` follow `RAFT.GROUP`.
    pub fn of_group(words: &[&[u8]]) -> Result<GroupRequest, String> {
        let (subcommand, mut rest) = split(words);
        let is_forced = matches!(&subcommand[..], b"INIT" | b"RESUME") && rest.option("FORCE");
        Ok(GroupRequest::AdminCommand(match (&subcommand[..], rest.0) {
            (b"LIST", []) => return Ok(GroupRequest::List(List::Groups)),
            (b"FORM", words) => return FormRequest::of_words(words).map(GroupRequest::Form),
            (b"INIT", [name]) => AdminCommand::Init { name: name_of(name)?, is_forced },
            (b"JOIN", [name, seeds @ ..]) if !seeds.is_empty() => {
                AdminCommand::Join { name: name_of(name)?, seeds: Arguments(seeds).addresses()? }
            }
            (b"LEAVE", []) => AdminCommand::Leave,
            (b"FORGET", [name]) => AdminCommand::Forget(name_of(name)?),
            (b"RESUME", _) => AdminCommand::Resume { addresses: rest.addresses()?, is_forced },
            _ => return Err(usage("RAFT.GROUP", &subcommand)),
        }))
    }

    /// `words` follow `RAFT.SLOTS`.
    pub fn of_slots(words: &[&[u8]]) -> Result<GroupRequest, String> {
        let (subcommand, mut rest) = split(words);
        let is_to = |word: &[u8]| word.eq_ignore_ascii_case(b"TO");
        let ends_with_name = matches!(rest.0, [.., to, _] if is_to(to));
        let waits = matches!(&subcommand[..], b"MOVE" | b"BALANCE") && !ends_with_name && rest.option("WAIT");
        let is_forced = matches!(&subcommand[..], b"TAKE" | b"DISCARD") && rest.option("FORCE");
        Ok(GroupRequest::AdminCommand(match (&subcommand[..], rest.0) {
            (b"MOVES", []) => return Ok(GroupRequest::List(List::Moves)),
            (b"MOVE", [slots @ .., to, target]) if is_to(to) => {
                AdminCommand::Move { slots: Arguments(slots).slots()?, target: name_of(target)?, waits }
            }
            (b"BALANCE", _) => {
                AdminCommand::Balance { is_dry_run: rest.option("DRYRUN"), weights: rest.weights()?, waits }
            }
            (b"CANCEL", [_, ..]) => {
                AdminCommand::Cancel(rest.items().map(name_of).collect::<Result<_, _>>()?)
            }
            (b"TAKE", _) if is_forced => AdminCommand::Take(rest.slots()?),
            (b"DISCARD", _) => AdminCommand::Discard(rest.slots()?),
            _ => return Err(usage("RAFT.SLOTS", &subcommand)),
        }))
    }
}
