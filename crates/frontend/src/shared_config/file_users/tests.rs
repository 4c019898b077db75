//! Restarts of one node with edited files, beside the changes of its cluster.

use super::reading::FileUser;
use super::*;
use redisraft_model::shared_config::EditId;

/// Users are separated by commas. Each is a name and its rules, or a name and `-` for a deletion.
fn users(text: &str) -> Amendments {
    let user = |text: &str| {
        let mut words = text.split(' ').map(Word::from);
        (words.next().unwrap(), Some(words.collect::<Vec<_>>()).filter(|rules| rules != &[b"-"]))
    };
    text.split(", ").filter(|user| !user.is_empty()).map(user).collect()
}

fn reading(server: &str, text: &str) -> Reading {
    let user =
        |(name, rules): (Word, Option<_>)| (name, FileUser { rules: rules.unwrap(), is_described: true });
    Reading {
        server: server.into(),
        users: users(text).into_iter().map(user).collect(),
        ..Reading::default()
    }
}

/// A node, and the cluster's users.
struct Bench {
    state: State,
    node: FileUsers,
    saved: Option<Vec<u8>>,
}

impl Bench {
    fn founded(files: &str) -> Bench {
        let (mut state, mut edit) =
            (State::default(), Edit::of_users(Scope::Begin { after: 0 }, users(files)));
        edit.items.settings.insert(SWITCH.into(), "yes".into());
        state.make(edit).unwrap();
        let mut bench = Bench { state, node: FileUsers::default(), saved: None };
        bench.restart(reading("8", files), "");
        bench
    }

    fn make(&mut self, edit: &Edit) {
        let change = edit.decide(&self.state, EditId::default()).unwrap().unwrap().change;
        self.node.note_revoked(&self.state, &change);
        self.state.apply(&change);
        self.save();
    }

    fn change(&mut self, text: &str) {
        self.make(&Edit::of_users(Scope::Amend, users(text)));
    }

    fn save(&mut self) {
        self.saved = self.node.take_unsaved(&self.state).or(self.saved.take());
    }

    /// The cluster makes the change `missed` while the node is down.
    fn restart(&mut self, files: Reading, missed: &str) {
        self.node = FileUsers::start(files, self.saved.as_deref(), &self.state);
        self.change(missed);
        while let Some(edit) = self.node.next_edit(&self.state) {
            self.make(&edit);
            self.node.made(&edit);
        }
        self.save();
    }

    #[track_caller]
    fn expect(&self, text: &str, case: &str) {
        let sorted =
            |rules: &Vec<Word>| BTreeSet::from_iter(rules.iter().map(|it| it.escape_ascii().to_string()));
        let found = self.state.users.iter().map(|(name, user)| (name.clone(), sorted(&user.rules)));
        let expected = users(text).into_iter().map(|(name, rules)| (name, sorted(&rules.unwrap())));
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "{case}");
    }
}

#[test]
fn only_an_edit_that_ends_a_login_closes_the_connections_of_its_user() {
    for (founded, change, files, closes) in [
        ("a on #1", "", "a on #2", true),
        ("a on #1", "", "a #1", true),
        ("a on nopass", "", "a on #1", true),
        ("a on #1", "", "a on #1 #2", false),
        ("a on #1", "", "a on nopass", false),
        ("a on #1", "", "a on #1 +get", false),
        ("a on #1", "a resetpass #2", "a on #2", false),
    ] {
        let mut bench = Bench::founded(founded);
        bench.change(change);
        let born = |bench: &Bench| bench.state.users[&b"a"[..]].born;
        let before = born(&bench);
        bench.restart(reading("8", files), "");
        assert_eq!(born(&bench) != before, closes, "{founded}, then {files}");
    }
}

#[test]
fn edits_of_the_files_are_merged_with_the_changes_of_the_cluster() {
    for (case, changes, files, missed, expected) in [
        ("no edit", &["a resetpass #2"][..], "a on #1 +get", "", "a on #2 +get"),
        ("a password", &["a -get +set"], "a on #2 +get", "", "a on #2 -get +set"),
        ("rights", &["a resetpass #2"], "a #1 +set ~k", "", "a #2 +set ~k"),
        ("another user", &["a +set", "c on"], "b on #1", "", "b on #1, c on"),
        ("both have changed", &["a resetpass #2"], "a on #3 +get", "", "a on #3 +get"),
        ("files that follow the cluster", &["a #2", "a #3"], "a on #3 +get", "", "a on #2 #3 +get"),
        ("a revoked password", &["a #2", "a !2 #3"], "a on #2 +get", "", "a on #3 +get"),
        ("the last password", &["a #2", "a !2"], "a on #2 +get", "", "a on #1 +get"),
        ("a later change", &[], "a on #2 +set", "a resetpass #3 +del", "a on #3 +get +del"),
        (
            "an edit that the cluster has had",
            &["a resetpass #2", "a #3"],
            "a on #2 +get",
            "",
            "a on #2 #3 +get",
        ),
        (
            "a user that was loaded",
            &["b on +@all", "b off -del"],
            "a on #1 +get, b on +@all",
            "",
            "a on #1 +get, b +@all -del",
        ),
        ("off in spite of the past", &["a off", "a on"], "a #1 +get", "", "a #1 +get"),
        ("a deleted user", &["a -"], "a on #2 +get", "", ""),
        ("an added and deleted user", &["b on #2", "b -"], "a on #1 +get, b on #2", "", "a on #1 +get"),
    ] {
        let mut bench = Bench::founded("a on #1 +get");
        changes.iter().for_each(|change| bench.change(change));
        bench.restart(reading("8", files), missed);
        bench.expect(expected, case);
        bench.restart(reading("8", files), "");
        bench.expect(expected, case);
    }
}

#[test]
fn edit_can_be_taken_back_in_the_files() {
    let mut bench = Bench::founded("a on #1");
    for files in ["a on #2", "a on #1", "", "a on #1"] {
        bench.restart(reading("8", files), "");
        bench.expect(files, files);
    }
}

#[test]
fn files_that_have_lost_the_password_of_default_change_nothing() {
    let mut bench = Bench::founded("a on #1, default on #1");
    bench.change("default resetpass #2");
    for files in ["default on nopass", "a on #1, default on #1"] {
        bench.restart(reading("8", files), "");
        bench.expect("a on #1, default on #2", files);
    }
}

#[test]
fn words_of_another_release_and_a_record_that_is_cut_short_are_no_edit() {
    let mut bench = Bench::founded("a on #1 +get");
    bench.restart(reading("9", "a on #2 +@read"), "");
    bench.expect("a on #2 +get", "another release");
    let record = bench.saved.clone().unwrap();
    assert!((0..record.len()).all(|end| Record::decode(&record[..end]).is_none()));
}

#[test]
fn server_has_the_edited_logins_until_the_cluster_overrules_them() {
    let mut bench = Bench::founded("a on #1 +get, b on");
    bench.node = FileUsers::start(reading("8", "a on #2 +set"), bench.saved.as_deref(), &bench.state);
    assert_eq!(bench.node.preview(&bench.state), users("a resetpass #2, b -"));
    bench.change("a resetpass #3");
    assert_eq!(bench.node.preview(&bench.state), users("a, b -"));
}

#[test]
fn user_that_becomes_local_at_one_node_stays_in_the_cluster() {
    let mut bench = Bench::founded("a on #1, b on #2");
    bench.restart(Reading { own_users: [b"b".into()].into(), ..reading("8", "a on #1") }, "");
    bench.expect("a on #1, b on #2", "a local user");
}
