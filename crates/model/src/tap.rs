//! `RAFT.TAP`: what a gateway asks a member, and what it is told. `gateway/` asks, and `node/timeline/taps.rs` answers.
//!
//! A question is a row of numbers. An answer is one string of RESP commands, here called lines. A later release may add
//! numbers at the end, and other lines: this one skips both.

use crate::records::implicit_deletions::ImplicitDeletion;
use crate::records::notifications::Classes;
use crate::records::receipts::{Logged, Receipt};
use crate::server::server_description::ServerDescription;
use crate::shared_config::{Change, CheckedRights, Edit, Scope, Word};
use crate::tickets::{Since, Ticket};
use redisraft_consensus::{Index, NodeId, Term};
use redisraft_storage::limits::Secret;
use redisraft_text::number;
use sha2::{Digest, Sha256};

pub const COMMAND: &str = "RAFT.TAP";
/// A member keeps no question for longer.
pub const MAX_WAIT_US: u64 = 60_000_000;
/// The maximum length of a shared setting.
const MAX_SETTING_BYTES: usize = 1024;

/// What the subscribers of a gateway may want. Each includes the ones before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Listens {
    #[default]
    Nothing,
    Messages,
    /// Keys that expire or are evicted, of which a cache has very many.
    ImplicitDeletions,
}

impl Listens {
    /// What a `SUBSCRIBE`, `PSUBSCRIBE` or `SSUBSCRIBE` needs. `word` returns a word of it by its position.
    pub fn of<'w>(word: impl Fn(usize) -> Option<&'w [u8]>) -> Listens {
        let may_match = |name: &[u8]| matches!(name.first(), Some(b'_' | b'*' | b'?' | b'[' | b'\\'));
        if (1..).map_while(word).any(may_match) { Listens::ImplicitDeletions } else { Listens::Messages }
    }
}

/// What the clients of a gateway want to know of writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Interest {
    /// The keys that change, for `CLIENT TRACKING`.
    pub keys: bool,
    /// The classes of the gateway's `notify-keyspace-events`, if it has subscribers of notifications.
    pub classes: Option<Classes>,
    /// A subscriber waits for the proof that the leader logs these classes.
    pub awaits_record: bool,
}

impl Interest {
    pub fn covers(self, other: Interest) -> bool {
        self.keys >= other.keys
            && self.awaits_record >= other.awaits_record
            && other.classes.is_none_or(|wanted| self.classes.is_some_and(|own| own.contains(wanted)))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Question {
    /// The process whose receipts are wanted.
    pub origin: u64,
    /// The first entry that the gateway has not heard of; 0 for the one after the last committed entry.
    pub next: Index,
    /// The [`name_of`] the secret that it has, or the name that a [`Grant`] has given it.
    pub secret: u64,
    /// The version of the shared users and settings that it has.
    pub users: u64,
    pub listens: Listens,
    /// It wants no entries, but the users as they are at a moment after this question (N16).
    pub confirms: bool,
    /// It is answered after this time, even if there is nothing new.
    pub wait_us: u64,
    /// A question that `confirms` carries the gateway's current interest. If an earlier question from the same `origin`
    /// is waiting and does not cover that interest, its wait ends. With `keys`, the confirming answer has the entry
    /// after the read index as its `next`.
    pub interest: Interest,
}

/// `RAFT.TAP NOTIFY <value> [<user> <rights>]`: a client of a gateway sets the cluster's `notify-keyspace-events`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetClasses {
    pub value: String,
    /// The rights of the client's user, as the gateway has checked them (N14).
    pub checked_rights: Option<CheckedRights>,
}

impl SetClasses {
    const WORD: &[u8] = b"NOTIFY";
    const SETTING: &str = "notify-keyspace-events";
    /// The member's error if the user's rights have changed since the gateway checked them.
    pub const OUTDATED: &str = "OUTDATED the user has other rights than the gateway has checked";

    /// Returns `None` for any other edit, which a gateway refuses.
    pub fn of_edit(edit: &Edit) -> Option<SetClasses> {
        let value = edit.items.settings.get(SetClasses::SETTING)?.clone();
        Some(SetClasses { value, checked_rights: edit.checked_rights.clone() })
            .filter(|it| it.edit() == *edit)
    }

    pub fn edit(&self) -> Edit {
        let mut edit =
            Edit { checked_rights: self.checked_rights.clone(), ..Edit::of_users(Scope::Amend, []) };
        edit.items.settings.insert(SetClasses::SETTING.into(), self.value.clone());
        edit
    }

    /// The client's command.
    pub fn command(&self) -> [&str; 4] {
        ["CONFIG", "SET", SetClasses::SETTING, &self.value]
    }

    /// The arguments of the command.
    pub fn encode(&self) -> Vec<Vec<u8>> {
        let rights =
            self.checked_rights.iter().flat_map(|it| [it.user.clone(), it.rights.to_string().into()]);
        [SetClasses::WORD.into(), self.value.clone().into()].into_iter().chain(rights).collect()
    }

    pub fn decode(arguments: &[&[u8]]) -> Option<SetClasses> {
        let [SetClasses::WORD, value, rights @ ..] = arguments else { return None };
        let checked_rights = match rights {
            [] => None,
            [user, rights, ..] => Some(CheckedRights { user: user.to_vec(), rights: number(rights)? }),
            [_] => return None,
        };
        let value = std::str::from_utf8(value).ok().filter(|value| value.len() <= MAX_SETTING_BYTES)?;
        Some(SetClasses { value: value.into(), checked_rights })
    }
}

/// Tells secrets apart, and does not help to find one. Only those who have the secret know this name.
pub fn name_of(secret: &[u8]) -> u64 {
    let hash = Sha256::new().chain_update("tap").chain_update(secret).finalize();
    u64::from_le_bytes(hash[..8].try_into().expect("eight bytes"))
}

impl Question {
    /// The arguments of the command.
    pub fn encode(&self) -> [String; 11] {
        let Interest { keys, classes, awaits_record } = self.interest;
        [
            self.origin,
            self.next,
            self.secret,
            self.users,
            self.listens as u64,
            self.confirms.into(),
            self.wait_us,
            1, // without this, a member of release 0.6.0 sends all users at each change
            keys.into(),
            classes.map_or(0, |classes| u64::from(classes.0) + 1),
            awaits_record.into(),
        ]
        .map(|it| it.to_string())
    }

    pub fn decode(arguments: &[&[u8]]) -> Option<Question> {
        let at = |position: usize| number::<u64>(arguments.get(position)?);
        Some(Question {
            origin: at(0)?,
            next: at(1)?,
            secret: at(2)?,
            users: at(3)?,
            listens: [Listens::Nothing, Listens::Messages, Listens::ImplicitDeletions]
                [at(4)?.min(2) as usize],
            confirms: at(5)? != 0,
            wait_us: at(6)?.min(MAX_WAIT_US),
            interest: Interest {
                keys: at(8)? != 0,
                classes: at(9)?.checked_sub(1).map(|bits| Classes(bits as u32)),
                awaits_record: at(10)? != 0,
            },
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leader {
    pub term: Term,
    pub id: NodeId,
    pub address: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub id: NodeId,
    pub address: String,
    pub has_failed: bool,
    /// It has a dataset.
    pub is_suitable: bool,
}

/// The cluster as the member that answers sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outline {
    pub cluster_id: String,
    /// See [`crate::records::origin::history`].
    pub history: u32,
    pub cluster_name: String,
    /// The member that answers.
    pub id: NodeId,
    /// It keeps up with its leader.
    pub is_fit: bool,
    /// It has `raft.follower-proxy yes`.
    pub takes_commands: bool,
    /// The answer lacks the line `WRITES`, so it comes from beside a release that reports no writes. A gateway refuses it.
    pub has_older_member: bool,
    /// `None` unless it hears one that serves clients.
    pub leader: Option<Leader>,
    pub members: Vec<Member>,
}

/// What the subscribers and the caches of a gateway hear of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Heard {
    Message {
        is_sharded: bool,
        channel: Vec<u8>,
        payload: Vec<u8>,
    },
    ImplicitDeletion {
        database: u64,
        deletion: ImplicitDeletion,
        key: Vec<u8>,
    },
    /// A keyspace event other than an expiry or an eviction.
    Notification {
        class: Classes,
        database: u64,
        event: Vec<u8>,
        key: Vec<u8>,
    },
    /// From here on the notifications of these classes are complete, and those of other classes are not.
    Classes(Classes),
    /// These keys may have changed, in any database.
    Keys(Vec<Vec<u8>>),
    /// Any key may have changed.
    AllKeys,
    /// Something was left out here: entries that are purged, or a message that is too long.
    Gap,
}

impl Heard {
    pub fn is_for(&self, listens: Listens) -> bool {
        listens
            >= if matches!(self, Heard::ImplicitDeletion { .. }) {
                Listens::ImplicitDeletions
            } else {
                Listens::Messages
            }
    }
}

/// What a gateway gets in place of the secret: see [`crate::tickets`].
#[derive(Clone, PartialEq, Eq)]
pub struct Grant {
    /// The name of the secret, for later questions.
    pub name: u64,
    pub since: Since,
    /// The user as which the gateway has logged in.
    pub user: Word,
    pub ticket: Ticket,
}

/// Whether a member serves a client without a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Anonymous {
    Refused,
    /// With the ticket of the user `default`.
    Served(Ticket),
}

#[derive(Clone, Default, PartialEq, Eq)]
pub enum SecretUpdate {
    /// The gateway has the one that the member uses, or must ask again.
    #[default]
    None,
    Is(Secret),
    Withheld(Grant),
    /// It has changed since this connection's first question. Only a new login gets it.
    NeedsLogin,
}

impl std::fmt::Debug for SecretUpdate {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            SecretUpdate::None => "None",
            SecretUpdate::Is(_) => "Is(not shown)",
            SecretUpdate::Withheld(_) => "Withheld(not shown)",
            SecretUpdate::NeedsLogin => "NeedsLogin",
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TapResponse {
    pub outline: Outline,
    pub secret: SecretUpdate,
    /// The shared users and settings, if the member has a later version than the gateway: all of them, or those that have
    /// changed since the version of the question.
    pub users: Option<Change>,
    /// `users` has aliases in place of passwords.
    pub is_concealed: bool,
    /// `None` from release 0.6.0, and until the gateway's login is confirmed.
    pub anonymous: Option<Anonymous>,
    /// The users whose tickets the member refuses.
    pub stale: Vec<Word>,
    /// The member's users are at least those of a moment after the question.
    pub is_confirmed: bool,
    /// The answer covers the entries from the question's `next` up to the one before this.
    pub next: Index,
    /// The member has sent all committed entries that it knows of, and is less than a second behind its leader. Set
    /// only for a question with [`Interest::keys`].
    pub is_current: bool,
    pub heard: Vec<Heard>,
    /// What those entries say about the commands of the question's `origin`.
    pub logged: Vec<Logged>,
    /// `None` from a witness.
    pub server: Option<ServerDescription>,
}

fn line(out: &mut Vec<u8>, name: &str, numbers: &[u64], words: &[&[u8]]) {
    redisraft_resp::write_array_header(out, 1 + numbers.len() + words.len());
    redisraft_resp::write_bulk(out, name.as_bytes());
    numbers.iter().for_each(|number| redisraft_resp::write_bulk(out, number.to_string().as_bytes()));
    words.iter().for_each(|word| redisraft_resp::write_bulk(out, word));
}

/// Adds [`TapResponse::server`] to an encoded answer.
pub fn append_server(out: &mut Vec<u8>, server: &ServerDescription) {
    let release = server.release.map(|release| release.to_string()).unwrap_or_default();
    let modules = Vec::from_iter(server.modules.iter().map(String::as_str)).join(" ");
    line(
        out,
        "SERVER",
        &[server.databases, server.has_other_groups.into()],
        &[release.as_bytes(), modules.as_bytes()],
    );
}

impl TapResponse {
    pub fn encode(&self) -> Vec<u8> {
        let (mut out, outline) = (Vec::new(), &self.outline);
        let Outline { id, history, is_fit, takes_commands, .. } = *outline;
        let numbers =
            [id, history.into(), is_fit.into(), takes_commands.into(), self.is_confirmed.into(), self.next];
        line(&mut out, "TAPPED", &numbers, &[outline.cluster_id.as_bytes(), outline.cluster_name.as_bytes()]);
        for (name, _) in
            [("WRITES", !outline.has_older_member), ("CURRENT", self.is_current)].iter().filter(|it| it.1)
        {
            line(&mut out, name, &[], &[]);
        }
        if let Some(Leader { term, id, address }) = &outline.leader {
            // Without the third number, a gateway of release 0.6.0 asks for no receipts.
            line(&mut out, "LEADER", &[*term, *id, 1], &[address.as_bytes()]);
        }
        for Member { id, address, has_failed, is_suitable } in &outline.members {
            let numbers = [*id, (*has_failed).into(), (*is_suitable).into()];
            line(&mut out, "MEMBER", &numbers, &[address.as_bytes()]);
        }
        match &self.secret {
            SecretUpdate::None => {}
            SecretUpdate::Is(secret) => line(&mut out, "SECRET", &[], &[secret]),
            SecretUpdate::Withheld(Grant { name, since, user, ticket }) => {
                line(&mut out, "GRANT", &[*name, since.index, since.signature], &[user, ticket])
            }
            SecretUpdate::NeedsLogin => line(&mut out, "LOGIN", &[], &[]),
        }
        if self.is_concealed {
            line(&mut out, "CONCEALED", &[], &[]);
        }
        match &self.anonymous {
            None => {}
            Some(Anonymous::Refused) => line(&mut out, "CLOSED", &[], &[]),
            Some(Anonymous::Served(ticket)) => line(&mut out, "OPEN", &[], &[ticket]),
        }
        self.stale.iter().for_each(|user| line(&mut out, "STALE", &[], &[user]));
        self.users.iter().for_each(|users| line(&mut out, "USERS", &[], &[&users.encode()]));
        for heard in &self.heard {
            match heard {
                Heard::Message { is_sharded, channel, payload } => {
                    line(&mut out, "MESSAGE", &[(*is_sharded).into()], &[channel, payload])
                }
                Heard::ImplicitDeletion { database, deletion, key } => {
                    line(&mut out, "LAPSE", &[*database], &[deletion.event(), key])
                }
                Heard::Notification { class, database, event, key } => {
                    line(&mut out, "EVENT", &[class.0.into(), *database], &[event, key])
                }
                Heard::Classes(classes) => line(&mut out, "CLASSES", &[classes.0.into()], &[]),
                Heard::Keys(keys) => {
                    line(&mut out, "KEYS", &[], &Vec::from_iter(keys.iter().map(Vec::as_slice)))
                }
                Heard::AllKeys => line(&mut out, "ALLKEYS", &[], &[]),
                Heard::Gap => line(&mut out, "UNHEARD", &[], &[]),
            }
        }
        for logged in &self.logged {
            match logged {
                Logged::Receipt(Receipt { client, number, begun, offset, output, is_last }) => {
                    let numbers = [*client, *number, *begun as u64, *offset as u64, (*is_last).into()];
                    line(&mut out, "RECEIPT", &numbers, &[output])
                }
                Logged::Term(term) => line(&mut out, "TERM", &[*term], &[]),
                Logged::Split { turn, is_over } => line(&mut out, "SPLIT", &[*turn, (*is_over).into()], &[]),
                Logged::Gap => line(&mut out, "GAP", &[], &[]),
            }
        }
        self.server.iter().for_each(|server| append_server(&mut out, server));
        out
    }

    pub fn decode(bytes: &[u8]) -> Option<TapResponse> {
        let (mut response, mut lines) = (TapResponse::default(), redisraft_resp::effects(bytes));
        while let Some(line) = lines.step() {
            let flag = |at| line.number::<u64>(at).map(|number| number != 0);
            let text = |at| String::from_utf8(line.argument(at)?.to_vec()).ok();
            let bytes = |at| line.argument(at).map(<[u8]>::to_vec);
            let outline = &mut response.outline;
            match line.name() {
                b"TAPPED" => {
                    (outline.id, outline.history) = (line.number(1)?, line.number(2)?);
                    (outline.is_fit, outline.takes_commands) = (flag(3)?, flag(4)?);
                    (response.is_confirmed, response.next) = (flag(5)?, line.number(6)?);
                    (outline.cluster_id, outline.cluster_name) = (text(7)?, text(8)?);
                    outline.has_older_member = true;
                }
                b"WRITES" => outline.has_older_member = false,
                b"CURRENT" => response.is_current = true,
                b"LEADER" => {
                    let (term, id) = (line.number(1)?, line.number(2)?);
                    outline.leader = Some(Leader { term, id, address: text(4)? });
                }
                b"MEMBER" => outline.members.push(Member {
                    id: line.number(1)?,
                    has_failed: flag(2)?,
                    is_suitable: flag(3)?,
                    address: text(4)?,
                }),
                b"SECRET" => response.secret = SecretUpdate::Is(line.argument(1)?.try_into().ok()?),
                b"GRANT" => {
                    response.secret = SecretUpdate::Withheld(Grant {
                        name: line.number(1)?,
                        since: Since { index: line.number(2)?, signature: line.number(3)? },
                        user: bytes(4)?,
                        ticket: line.argument(5)?.try_into().ok()?,
                    })
                }
                b"CONCEALED" => response.is_concealed = true,
                b"CLOSED" => response.anonymous = Some(Anonymous::Refused),
                b"OPEN" => response.anonymous = Some(Anonymous::Served(line.argument(1)?.try_into().ok()?)),
                b"STALE" => response.stale.push(bytes(1)?),
                b"LOGIN" => response.secret = SecretUpdate::NeedsLogin,
                b"USERS" => response.users = Some(Change::decode(line.argument(1)?)?),
                b"MESSAGE" => response.heard.push(Heard::Message {
                    is_sharded: flag(1)?,
                    channel: bytes(2)?,
                    payload: bytes(3)?,
                }),
                b"LAPSE" => {
                    let (database, key) = (line.number(1)?, bytes(3)?);
                    response.heard.extend(
                        ImplicitDeletion::of_event(line.argument(2)?)
                            .map(|deletion| Heard::ImplicitDeletion { database, deletion, key }),
                    )
                }
                b"EVENT" => response.heard.push(Heard::Notification {
                    class: Classes(line.number(1)?),
                    database: line.number(2)?,
                    event: bytes(3)?,
                    key: bytes(4)?,
                }),
                b"CLASSES" => response.heard.push(Heard::Classes(Classes(line.number(1)?))),
                b"KEYS" => {
                    response.heard.push(Heard::Keys(line.arguments().skip(1).map(Vec::from).collect()))
                }
                b"ALLKEYS" => response.heard.push(Heard::AllKeys),
                b"UNHEARD" => response.heard.push(Heard::Gap),
                b"RECEIPT" => response.logged.push(Logged::Receipt(Receipt {
                    client: line.number(1)?,
                    number: line.number(2)?,
                    begun: line.number(3)?,
                    offset: line.number(4)?,
                    is_last: flag(5)?,
                    output: bytes(6)?.into(),
                })),
                b"TERM" => response.logged.push(Logged::Term(line.number(1)?)),
                b"SPLIT" => response.logged.push(Logged::Split { turn: line.number(1)?, is_over: flag(2)? }),
                b"GAP" => response.logged.push(Logged::Gap),
                b"SERVER" => {
                    response.server = Some(ServerDescription {
                        databases: line.number(1)?,
                        has_other_groups: flag(2)?,
                        release: text(3)?.parse().ok(),
                        modules: text(4)?.split_whitespace().map(String::from).collect(),
                    })
                }
                _ => {}
            }
        }
        let is_valid =
            lines.rest().is_empty() && crate::links::is_cluster_id(response.outline.cluster_id.as_bytes());
        is_valid.then_some(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_and_answers_arrive_as_they_were_sent_and_additions_are_skipped() {
        let question = Question {
            origin: u64::MAX,
            next: 2,
            secret: 3,
            users: 4,
            listens: Listens::Messages,
            confirms: false,
            wait_us: 5,
            interest: Interest { keys: true, classes: Some(Classes::NONE), awaits_record: true },
        };
        let words = question.encode();
        let words: Vec<&[u8]> = words.iter().map(String::as_bytes).chain([&b"later"[..]]).collect();
        assert_eq!(Question::decode(&words), Some(question));
        assert_eq!(Question::decode(&words[..10]), None);

        let outline = Outline {
            cluster_id: "c".repeat(32),
            history: 7,
            id: 2,
            is_fit: true,
            leader: Some(Leader { term: 3, id: 1, address: "a:1".into() }),
            members: vec![Member { id: 1, address: "a:1".into(), has_failed: false, is_suitable: true }],
            ..Outline::default()
        };
        let message = Heard::Message { is_sharded: true, channel: b"c".into(), payload: b"\r\n".into() };
        let response = TapResponse {
            outline,
            secret: SecretUpdate::Withheld(Grant {
                name: 1,
                since: Since { index: 2, signature: 3 },
                user: b"gateway".into(),
                ticket: [9; 32],
            }),
            is_concealed: true,
            anonymous: Some(Anonymous::Served([8; 32])),
            stale: vec![b"ann".into()],
            users: Some(Change { version: 1, is_whole: true, ..Change::default() }),
            is_confirmed: true,
            next: 8,
            is_current: true,
            server: Some(ServerDescription {
                release: "valkey 9.1.0".parse().ok(),
                databases: 1,
                modules: ["bf".into(), "json".into()].into(),
                has_other_groups: true,
            }),
            logged: vec![
                Logged::Term(3),
                Logged::Receipt(Receipt {
                    client: 1,
                    number: 2,
                    begun: 3,
                    offset: 4,
                    output: ":5\r\n".into(),
                    is_last: false,
                }),
                Logged::Split { turn: 6, is_over: true },
                Logged::Gap,
            ],
            heard: vec![
                message,
                Heard::ImplicitDeletion {
                    database: 3,
                    deletion: ImplicitDeletion::Evicted,
                    key: b"k".into(),
                },
                Heard::Notification {
                    class: Classes(8),
                    database: 2,
                    event: b"set".into(),
                    key: b"k".into(),
                },
                Heard::Classes(Classes(12)),
                Heard::Keys(vec![b"a".into(), Vec::new()]),
                Heard::AllKeys,
                Heard::Gap,
            ],
        };
        let mut bytes = response.encode();
        assert_eq!(TapResponse::decode(&bytes[..bytes.len() - 1]), None);
        line(&mut bytes, "LATER", &[1], &[]);
        assert_eq!(TapResponse::decode(&bytes), Some(response));
        assert_eq!(TapResponse::decode(b""), None);
    }

    #[test]
    fn gateway_passes_on_only_an_edit_of_notify_keyspace_events() {
        for checked_rights in [None, Some(CheckedRights { user: b"ann".into(), rights: 7 })] {
            let request = SetClasses { value: "Egx".into(), checked_rights };
            let (words, mut edit) = (request.encode(), request.edit());
            assert_eq!(
                SetClasses::decode(&Vec::from_iter(words.iter().map(Vec::as_slice))).as_ref(),
                Some(&request)
            );
            assert_eq!(SetClasses::of_edit(&edit), Some(request));
            edit.items.settings.insert("maxmemory".into(), "1".into());
            assert_eq!(SetClasses::of_edit(&edit), None);
        }
    }
}
