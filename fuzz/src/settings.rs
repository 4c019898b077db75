//! Settings and addresses as users write them: arguments of the module, `CONFIG SET`, `host:port`, the members of a cluster
//! that is recovered, configuration files, and the small files of a password, a bootstrap vote and trust settings.

use crate::Seeds;
use crate::errors::one_short_line;
use crate::input::Input;
use crate::memory::within;
use redisraft::recover::parse_members;
use redisraft_admin::bootstrap::VoteFile;
use redisraft_config::config_lines::{self, Line};
use redisraft_config::rewritten_config::Files;
use redisraft_config::saved_files::{OwnLine, cleaned};
use redisraft_config::{ignored_commands, options};
use redisraft_model::cluster::address::HostPort;
use redisraft_model::settings::{Kind, SETTINGS, Setting, Settings, Value, overrides, password_file};
use redisraft_net::fuzz::trust;
use std::collections::BTreeSet;
use std::path::Path;

/// A form, and then an address or a small file, arguments with a zero byte between two, a setting and its
/// value, the file that names members, or lines of a configuration file.
pub fn check(data: &[u8]) {
    let mut input = Input(data);
    within((64 << 10) + 128 * data.len(), || match input.u8() % 5 {
        0 => {
            [address, overridden, password, vote, trust_settings].iter().for_each(|check| check(input.rest()))
        }
        1 => arguments(input.rest()),
        3 => members(input.rest()),
        4 => [configuration, rewritten].iter().for_each(|check| check(input.rest())),
        _ => value(input),
    });
}

fn address(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    match HostPort::parse(text) {
        Ok(address) => {
            assert!(address.port > 0 && !address.host.is_empty());
            assert!(!text.contains(|letter: char| letter.is_whitespace() || letter.is_control()), "{text:?}");
            let shown = address.to_string();
            assert_eq!(HostPort::parse(&shown), Ok(address), "what is shown is the same address");
        }
        Err(error) => one_short_line(&error.to_string()),
    }
}

fn overridden(bytes: &[u8]) {
    match overrides::parse(&String::from_utf8_lossy(bytes)) {
        Ok(values) => {
            assert!(!values.contains_key("raft.share-config") && !values.contains_key("requirepass"));
            let shown: Vec<String> = values.iter().map(|(name, value)| format!("{name}={value}")).collect();
            assert_eq!(overrides::parse(&shown.join(",")).ok(), Some(values));
        }
        Err(error) => one_short_line(&error.to_string()),
    }
}

fn password(bytes: &[u8]) {
    match password_file::parse(bytes) {
        Ok(password) => {
            assert!(!password.is_empty() && !password.contains(['\r', '\n', '\0']));
            assert_eq!(
                redisraft_text::file::text(bytes)
                    .unwrap_or_default()
                    .trim_start_matches('\u{feff}')
                    .lines()
                    .next()
                    .map(|line| line.trim_end_matches('\r')),
                Some(&password[..])
            );
        }
        Err(error) => assert!(error.len() < 40 && !error.contains("hunter2"), "no error shows the contents"),
    }
}

/// The checksum is made right, as the fuzzer cannot.
fn vote(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let sealed = format!("{text} {:08x}\n", crc32fast::hash(text.as_bytes()));
    let expected = text.split_once(' ').filter(|(_, seed)| !seed.contains(' '));
    assert_eq!(VoteFile::parse(&sealed), expected.map(|(terms, seed)| (terms.into(), seed.into())));
    assert_eq!(VoteFile::parse(&format!("x{sealed}")), None, "damage is noticed");
}

fn trust_settings(section: &[u8]) {
    let settings = trust::behind_certificate(section);
    assert!(section.ends_with(settings));
    if trust::allows(settings, trust::SERVER_AUTH)
        && settings.len() > 1
        && trust::behind_certificate(settings).is_empty()
    {
        assert!(
            !trust::allows(&settings[..settings.len() - 1], trust::SERVER_AUTH),
            "settings that are cut allow nothing"
        );
    }
}

/// The main file after `CONFIG REWRITE`. What stands before a zero byte is a file that it includes first.
fn rewritten(bytes: &[u8]) {
    let whole = String::from_utf8_lossy(bytes);
    let (included, main) = whole.split_once('\0').unwrap_or(("", &whole));
    let main: String = main.split('\n').take(20).flat_map(|line| [line, "\n"]).collect();
    let read = |file: &str, text: &str| -> Vec<Line> {
        (1..=20)
            .zip(text.split('\n'))
            .filter_map(|(number, line)| Line::parse(Path::new(file), number, line))
            .collect()
    };
    let lines: Vec<Line> = read("included", included).into_iter().chain(read("main", &main)).collect();
    config_lines::check_names(&lines).err().inspect(|error| one_short_line(error));
    let files = Files { path: Path::new("main"), text: main.as_bytes(), lines: &lines };
    assert!(files.overridden().len() <= lines.len());
    let corrected =
        String::from_utf8(files.corrected(&Settings::default(), &Settings::default())).expect("text");
    let mut kept = corrected.split('\n');
    let written_by_hand = main.split('\n').take_while(|line| !line.contains("# Generated by CONFIG REWRITE"));
    for line in written_by_hand.filter(|line| !line.to_ascii_lowercase().contains("raft.")) {
        assert!(kept.any(|it| it == line), "the operator's line {line:?} stays");
    }

    let module = OwnLine { path: "m.so".into(), arguments: "id=1".into() };
    let clean = cleaned(main.as_bytes(), Some(&module)).unwrap_or(main.clone().into());
    let loads = |text: &str| {
        text.split('\n')
            .map(str::trim_ascii_start) // as the server does
            .filter(|line| {
                line.split([' ', '\t', '\r', '\x0c']).take(2).eq(["loadmodule", "m.so"])
                    && line.starts_with("loadmodule ")
            })
            .count()
    };
    assert_eq!(loads(&String::from_utf8_lossy(&clean)), loads(&main).min(1), "the module is loaded once");
}

fn members(text: &[u8]) {
    let (own, used) = (7, BTreeSet::from([5, 7]));
    match parse_members(Path::new("members"), text, own, &used) {
        Ok(lines) => {
            assert_eq!(lines.iter().filter(|line| line.id == Some(own)).count(), 1);
            assert!(lines.iter().all(|line| line.id != Some(5)), "an id is used once, ever");
            let addresses = lines.iter().flat_map(|line| [&line.address, &line.peer_address]);
            assert_eq!(addresses.collect::<BTreeSet<_>>().len(), 2 * lines.len(), "each address once");
        }
        Err(error) => one_short_line(&error.to_string()),
    }
}

fn configuration(bytes: &[u8]) {
    let (text, mut settings) = (String::from_utf8_lossy(bytes), Settings::default());
    let line = |(number, (name, value)): (usize, (&str, &str))| Line {
        file: "f".into(),
        number,
        name: name.into(),
        value: value.into(),
    };
    let lines: Vec<Line> =
        text.lines().filter_map(|line| line.split_once(' ')).take(20).enumerate().map(line).collect();
    config_lines::refused(&lines).iter().for_each(|reason| one_short_line(reason));
    for line in &lines {
        let setting = line.name.strip_prefix("raft.").and_then(Setting::find);
        let _ = setting.map(|it| it.parse(&line.joined()).and_then(|value| it.write(&mut settings, value)));
    }
    config_lines::review(&lines, &mut settings).iter().for_each(|mistake| one_short_line(mistake));
    assert!(!ignored_commands::listed(&settings.ignored_commands).contains('#'));
}

fn arguments(bytes: &[u8]) {
    let arguments: Vec<&[u8]> = bytes.split(|byte| *byte == 0).collect();
    match options::Arguments::parse(&arguments) {
        Ok(parsed) => {
            let mut names: Vec<&str> = parsed.iter().map(|(setting, _)| setting.name).collect();
            assert!(names.len() <= arguments.len());
            let mut settings = Settings::default();
            for (setting, value) in parsed.iter() {
                setting.write(&mut settings, value.clone()).expect("what was parsed is allowed");
                assert_eq!(setting.read(&settings), *value);
            }
            names.sort_unstable();
            assert!(names.windows(2).all(|pair| pair[0] != pair[1]), "a setting twice: {names:?}");
            if let Err(error) = settings.validate() {
                one_short_line(&error.to_string());
            }
            secrets_are_not_shown(&parsed);
        }
        Err(error) => one_short_line(&error.to_string()),
    }
}

/// The word may stand in settings that are shown, too: then it is shown as often as it stands there.
fn secrets_are_not_shown(parsed: &options::Arguments) {
    let of = |text: &str| text.matches("hunter2").count();
    let allowed: usize =
        parsed.iter().filter(|(setting, _)| !setting.hidden).map(|(_, value)| of(&value.to_string())).sum();
    assert_eq!(of(&format!("{parsed:?}")), allowed, "secrets are not shown");
}

fn value(mut input: Input) {
    let setting = &SETTINGS[usize::from(input.u8()) % SETTINGS.len()];
    let Ok(text) = std::str::from_utf8(input.rest()) else { return };
    match setting.parse(text) {
        Ok(value) => {
            let shown = match (&value, setting.kind) {
                (Value::Choice(choice), Kind::Enum { names, .. }) => names[*choice].to_string(),
                (Value::Number(_), _) => {
                    let mut settings = Settings::default();
                    setting.write(&mut settings, value.clone()).expect("what is parsed is within bounds");
                    setting.shown(&settings).to_string()
                }
                (value, _) => value.to_string(),
            };
            assert_eq!(setting.parse(&shown), Ok(value), "what is shown is the same value");
        }
        Err(error) => {
            one_short_line(&error.to_string());
            let secret = setting.hidden && text.len() > 8;
            assert!(!secret || !error.to_string().contains(text), "a secret is shown");
        }
    }
}

pub fn seeds() -> Seeds {
    let number = |name: &str| SETTINGS.iter().position(|s| s.name == name).expect("a setting") as u8;
    let set = |name: &str, value: &str| [&[2, number(name)][..], value.as_bytes()].concat();
    vec![
        ("name", b"\x00localhost:5001".to_vec()),
        ("ipv6", b"\x00[::1]:65535".to_vec()),
        ("equals", b"\x01raft-id=7\0ADDR=localhost:5001\0log-filename=a.db".to_vec()),
        ("words", b"\x01--raft.id\x007\0persist\0no".to_vec()),
        ("secret", b"\x01cluster-password=hunter2".to_vec()),
        ("members", b"\x03# id\n7 10.0.0.3:6379 10.0.0.3:16379\nnew [::1]:6379\t[::1]:16379\n".to_vec()),
        ("lines", b"\x04raft.seeds a:1\nraft.seeds \"b:1\"\nraft.log-filename log # fast\n".to_vec()),
        ("overrides", b"\x00maxmemory=1gb, raft.election-timeout=2s".to_vec()),
        ("password", b"\x00\xef\xbb\xbfhunter2\r\n".to_vec()),
        ("pledge", b"\x00a:1,b:1/2 a:1".to_vec()),
        ("trust", [b"\x00\x30\x81\x01c\x30\x0c\x30\x0a\x06\x08", trust::SERVER_AUTH].concat()),
        (
            "rewritten",
            b"\x04maxmemory 1gb\nrequirepass 'a'\nraft.seeds a:1\0loadmodule m.so\nport 1\n# Generated by CONFIG REWRITE\n\
              maxmemory 1073741824\nuser default on\nraft.seeds \"b\\x3a1\"\nloadmodule m.so id=1".to_vec(),
        ),
        ("found-indented-module", b"\x04loadmodule m.so\n loadmodule m.so id=1\n\tloadmodule m.so id=2".to_vec()),
        ("time", set("join-timeout", "1h 1.5m")),
        ("memory", set("log-max-file-size", "64mb")),
        ("address", set("addr", "10.0.0.1:6379")),
    ]
}
