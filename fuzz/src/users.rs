//! Shared users and settings: their records in the log, the commands that change them, `RAFT.USERS`, and ACL text.

use crate::Seeds;
use crate::errors::one_short_line;
use crate::input::{Input, conversation, conversation_seed, words};
use crate::memory::within;
use redisraft_config::saved_files::{GRANTED, cleaned, own_rules};
use redisraft_frontend::keyspace::Commands;
use redisraft_frontend::shared_config::file_users::{FileUsers, Reading};
use redisraft_frontend::shared_config::gossip::{Served, serve};
use redisraft_frontend::shared_config::kills::Kill;
use redisraft_frontend::shared_config::{AclScan, edit, is_shared, mistakes, users_of_file};
use redisraft_frontend::slots::Map;
use redisraft_model::records::notifications::Item;
use redisraft_model::shared_config::{
    self, Change, Edit, EditId, SWITCH, Scope, State, UsersAndSettings, rules,
};
use redisraft_model::tap::{Question, SetClasses, TapResponse};
use redisraft_model::tickets::Presented;
use redisraft_resp::{Reply, parse_reply};

/// A form, and then a change, commands, the rules of a user, an ACL file, or a reply of `ACL GETUSER`.
pub fn check(data: &[u8]) {
    let mut input = Input(data);
    within((128 << 10) + 512 * data.len(), || match input.u8() % 5 {
        0 => {
            let bytes = input.rest();
            change(bytes);
            tap(bytes);
            FileUsers::start(Reading::default(), Some(bytes), &group());
        }
        1 => commands(input.rest()),
        2 => user_rules(&words(input.rest())),
        3 => acl_file(input.rest()),
        _ => described_user(input.rest()),
    });
}

fn change(bytes: &[u8]) {
    assert!(
        bytes.ends_with(shared_config::behind_members(bytes))
            && bytes.ends_with(shared_config::backed_up(bytes))
    );
    let Some(change) = Change::behind_members(bytes) else { return };
    assert_eq!(Change::decode(&change.encode()).as_ref(), Some(&change), "what is encoded comes back");
    let mut state = group();
    state.apply(&change);
    survives_a_snapshot(&state);
}

/// Decodes the same bytes as a gateway's question, as a gateway's change of a setting, as the answer that carries the
/// users, and as a record of keyspace notifications.
fn tap(bytes: &[u8]) {
    let words = Vec::from_iter(bytes.split(|byte| *byte == b' '));
    if let Some(request) = SetClasses::decode(&words) {
        let again = request.encode();
        assert_eq!(
            SetClasses::decode(&Vec::from_iter(again.iter().map(Vec::as_slice))).as_ref(),
            Some(&request)
        );
        assert_eq!(SetClasses::of_edit(&request.edit()), Some(request));
    }
    if let Some(items) = Item::decode_all(bytes) {
        let mut again = Vec::new();
        items.iter().for_each(|item| item.append_to(&mut again));
        assert_eq!(Item::decode_all(&again), Some(items));
    }
    if let Some(question) = Question::decode(&words) {
        assert_eq!(Question::decode(&question.encode().each_ref().map(|it| it.as_bytes())), Some(question));
    }
    if let Some(presented) = Presented::decode(bytes) {
        assert_eq!(Presented::decode(&presented.encode()), Some(presented));
    }
    let mut valid = TapResponse::default();
    valid.outline.cluster_id = "c".repeat(32);
    for response in [bytes, &[&valid.encode(), bytes].concat()].into_iter().filter_map(TapResponse::decode) {
        assert_eq!(
            TapResponse::decode(&response.encode()).as_ref(),
            Some(&response),
            "what is encoded comes back"
        );
    }
}

/// A node that loads a snapshot has the same users, and the same digest, as one that has applied each change.
fn survives_a_snapshot(state: &State) {
    let mut loaded = State::default();
    loaded.apply(&Change::decode(&state.encode()).expect("a state can be read"));
    assert_eq!(&loaded, state);
}

fn make(state: &mut State, edit: &Edit) {
    match edit.decide(state, EditId::default()) {
        Ok(decision) => decision.into_iter().for_each(|it| {
            state.apply(&Change::decode(&it.change.encode()).expect("a change can be read"));
        }),
        Err(error) => one_short_line(&error),
    }
}

/// Group `a` of deployment `d`, with the users `default` and `ann`.
fn group() -> State {
    let users = ["default", "ann"].map(|name| (name.into(), Some(vec!["on".into()])));
    let (mut state, mut begin) = (State::default(), Edit::of_users(Scope::Begin { after: 0 }, users));
    begin.items.settings.insert(SWITCH.into(), "yes".into());
    make(&mut state, &begin);
    make(&mut state, &Edit::founding("d"));
    state
}

/// The sender `g` is another group with the arguments of `RAFT.USERS`, and any other one an administrator.
fn commands(bytes: &[u8]) {
    let (mut state, map) = (group(), Map::new("d", "a", "id", Vec::new()));
    for (sender, words) in conversation(bytes) {
        if sender == b'g' {
            call_of_group(&mut state, &map, &words);
        } else if let Some(kill) = Kill::parse(&words) {
            make(&mut state, &Edit::killing(kill.user));
        } else if is_shared(&words, state.is_on()) && !words[1].eq_ignore_ascii_case(b"load") {
            let Ok(edit) = edit(&words, sender % 2 == 0, |name| !state.users.contains_key(name)) else {
                continue;
            };
            if mistakes::check(&edit.items.settings, |name| state.settings.get(name).cloned()).is_ok() {
                make(&mut state, &edit);
            }
        }
        assert!(
            !state.is_on() || state.users.contains_key(&b"default"[..]),
            "nobody deletes the default user"
        );
        assert!(state.users.iter().all(|(name, user)| rules::check(name, &user.rules).is_ok()));
    }
    survives_a_snapshot(&state);
}

fn call_of_group(state: &mut State, map: &Map, words: &[&[u8]]) {
    match serve(state, Some(map), true, words) {
        Ok(Served::Status(_)) => {}
        Ok(Served::Page(page)) => {
            let page = UsersAndSettings::decode(&page).expect("a page can be read");
            assert!(
                page.stamps
                    .keys()
                    .all(|name| !state.is_ahead_of(&page, name) && !state.is_behind(&page, name))
            );
        }
        Ok(Served::Merges(edit)) => {
            let before = state.clone();
            make(state, &edit);
            assert_eq!(state.settings, before.settings, "a group has its own settings");
            let known = before.copy(before.names_after(b""));
            assert!(
                known.stamps.keys().all(|name| !state.is_behind(&known, name)),
                "N15: no record goes back"
            );
        }
        Err(error) => one_short_line(&error),
    }
}

fn user_rules(words: &[&[u8]]) {
    let Ok(given) = rules::given(words.iter().copied(), false) else { return };
    assert!(given.iter().all(|rule| !rule.is_empty() && !b"<>".contains(&rule[0])), "passwords are hashed");
    let shortest = rules::shortest(&given);
    assert_eq!(rules::shortest(&shortest), shortest);
    let mut earlier = given.iter();
    assert!(shortest.iter().all(|rule| earlier.any(|it| it == rule)), "rules keep their order");

    // The server applies the rules one by one.
    let (mut is_on, mut needs_none, mut passwords) = (false, false, Vec::<&[u8]>::new());
    for rule in &given {
        match &rule.to_ascii_lowercase()[..] {
            b"reset" => (is_on, needs_none, passwords) = (false, false, Vec::new()),
            switch @ (b"on" | b"off") => is_on = switch == b"on",
            word @ (b"nopass" | b"resetpass") => (needs_none, passwords) = (word == b"nopass", Vec::new()),
            [b'#', ..] => (needs_none, _) = (false, passwords.push(&rule[1..])),
            // It refuses to remove a password that the user lacks.
            [b'!', ..] if !passwords.contains(&&rule[1..]) => return,
            [b'!', ..] => passwords.retain(|it| **it != rule[1..]),
            _ => {}
        }
    }
    let password = rules::of_password(b"a");
    assert_eq!(rules::is_on(&given), is_on);
    assert_eq!(rules::accepts(&given, &[&password]), needs_none || passwords.contains(&&password[1..]));
}

fn acl_file(text: &[u8]) {
    let lines = |text| <[u8]>::split(text, |byte| *byte == b'\n');
    match users_of_file(lines(text), false) {
        Ok(users) => assert!(users.contains_key(&b"default"[..])),
        Err(error) => {
            assert!(error.starts_with(|first: char| first.is_ascii_digit()) && !error.contains('\n'))
        }
    }
    assert!(own_rules(text).iter().all(|rule| rule[1..].starts_with("raft")));
    let clean = cleaned(text, None).unwrap_or(text.to_vec());
    assert_eq!(cleaned(&clean, None), None, "a clean file stays as it is");
    assert_eq!(lines(&clean).count(), lines(text).count());
    for (before, after) in lines(text).zip(lines(&clean)).filter(|(line, _)| !line.starts_with(b"raft.")) {
        let is_granted = |word: &&[u8]| GRANTED.iter().any(|rule| word.eq_ignore_ascii_case(rule.as_bytes()));
        let kept = before
            .split(|byte| *byte == b' ')
            .filter(|word| !before.starts_with(b"user ") || !is_granted(word));
        assert!(kept.eq(after.split(|byte| *byte == b' ')), "only the module's own rules are removed");
    }
}

/// A server with one user, which it describes by this reply.
struct Describes(Reply);

impl Commands for Describes {
    fn call(&self, _: u32, words: &[&[u8]]) -> Result<Reply, String> {
        Ok(if words[1] == b"GETUSER" {
            self.0.clone()
        } else {
            Reply::Array(vec![Reply::Bulk("ann".into())])
        })
    }
}

fn described_user(bytes: &[u8]) {
    let Ok(Some((reply, _))) = parse_reply(bytes) else { return };
    let server = Describes(reply);
    let mut acl_scan = AclScan::new(&server, &GRANTED, &[]);
    acl_scan.read(&server, 1);
    assert!(acl_scan.is_complete());
    assert!(acl_scan.users().flat_map(|(_, rules)| rules).all(|rule| !rule.is_empty() && rule != b"alldbs"));
}

pub fn seeds() -> Seeds {
    let resp = |commands: &[&str]| String::from_utf8(crate::input::encoded(commands)).expect("text");
    let push = |records: &[&str]| format!("gd\ta\tPUSH\t{}", resp(records));
    let change = ["MEMBER 1", "SHARED 9 part 1 2", "USER bob 9 on ~*", "DELUSER ann", "SETTING maxmemory 1"];
    let administrator = [
        "aACL\tSETUSER\tbob\ton\t>a\t(~k*\t+get)",
        "bACL\tDELUSER\tann",
        "aCONFIG\tSET\traft.election-timeout\t900\trequirepass\tx\tmaxmemory\t1",
        "gd\ta\tPULL\t0\t",
        "aCONFIG\tSET\traft.share-config\tno",
    ];
    let copies = [
        push(&["USER bob 1 on", "STAMP ann 2 0 0", "STAMP bob 1 4 0"]),
        push(&["USER ann 1 on", "STAMP ann 1 9 0"]),
        push(&["STAMP default 2 0 0"]),
    ];
    let described = "\x04*6\r\n$5\r\nflags\r\n*1\r\n$2\r\non\r\n$9\r\npasswords\r\n*1\r\n$2\r\nab\r\n$9\r\nselectors\r\n\
                     *1\r\n*2\r\n$8\r\ncommands\r\n$11\r\n+get alldbs\r\n";
    vec![
        ("change", format!("\0{}{}", resp(&change), resp(&["DEPLOYMENT d", "STAMP bob 1 0 0"])).into()),
        ("classes", b"\0NOTIFY Egx ann 7".into()),
        ("record", b"\0\0\x0c\x08\x02\x03set\x01k".into()),
        (
            "writes",
            format!("\0{}", resp(&["WRITES", "CURRENT", "KEYS a b", "CLASSES 8", "EVENT 8 0 set a"])).into(),
        ),
        ("administrator", conversation_seed(1, &administrator)),
        ("copies", conversation_seed(1, &copies)),
        ("rules", b"\x02off\treset\ton\tnopass\t>a\t>b\t<b\t~*\tresetkeys\t+get\t-get\t(&c\t+set)".into()),
        (
            "file",
            b"\x03# users\nuser ann on >a +raft +RAFT.ONCE -raft.node (~k +get)\nraft.join-timeout \"1s\"\n"
                .into(),
        ),
        ("described", described.into()),
    ]
}
