//! `redis-raft backup`, and `redis-raft init --from`. The store is a directory behind a remote of rclone.

use std::fs;

use cluster::damage::raftlog_tool;

use super::lab::Lab;
use super::{COUNT, in_lab};
use crate::manual::block;
use crate::restore::next_second;

const METRICS: &str = "printf 'CLIENT SETNAME redis_exporter\\nCLUSTER INFO\\n' | redis-raft cli";
const SETTINGS: &str = "maxmemory-policy volatile-ttl notify-keyspace-events xE raft.election-timeout 2500";

/// The line for a machine whose rclone has a configuration of its own.
fn typed(host: &str, line: &str) -> String {
    let tools = cluster::built::search_path();
    format!("export RCLONE_CONFIG=$PWD/{host}.rclone PATH=$PATH:{tools}\n{line}")
}

fn run(lab: &mut Lab, host: &str, line: &str) -> String {
    lab.run(host, &typed(host, line))
}

fn refuses(lab: &Lab, host: &str, line: &str, part: &str) {
    lab.refuses(host, &typed(host, line), part);
}

fn give_remote(lab: &mut Lab, host: &str) {
    assert!(raftlog_tool(&["--version"]).status.success());
    run(lab, host, r#"mkdir -p bucket; rclone config create store alias remote="$PWD/bucket""#);
}

/// The command in the manual's block that has `part`.
fn of_manual(part: &str) -> String {
    let lines = block("copy-backups.md", part);
    lines.lines().find(|line| line.contains(part)).unwrap().split_once("$ ").unwrap().1.into()
}

/// Waits until the node's backups have all writes so far.
fn wait_saved(lab: &mut Lab, host: &str) {
    lab.run(host, "redis-raft cli -e SET saved 1");
    let index = lab.run(host, "redis-raft cli RAFT.CHANGES | head -1");
    let saved = "redis-raft cli RAFT.BACKUP LIST | awk '$1 == \"entries\" { print $4 }' | tail -1";
    lab.wait_for(host, &format!("[ $({saved}) -ge $(({index} - 1)) ] && echo saved"), "saved");
}

fn lose(lab: &Lab, host: &str) {
    lab.kill(host);
    fs::remove_dir_all(lab.path(host, "")).unwrap();
}

fn assert_settings(lab: &mut Lab, host: &str) {
    for [name, value] in Vec::from_iter(SETTINGS.split(' ')).as_chunks().0 {
        assert_eq!(lab.run(host, &format!("redis-raft cli CONFIG GET {name}")), format!("{name}\n{value}"));
    }
}

#[test]
fn init_from_backups_restores_users_and_settings_and_names_the_moment() {
    in_lab("init_from_backups_restores_users_and_settings_and_names_the_moment", &["a", "b", "c"], |lab| {
        lab.run("a", "redis-raft init a");
        lab.run("a", &format!("redis-raft cli -e CONFIG SET {SETTINGS}"));
        lab.run("a", "redis-raft cli -e ACL SETUSER shop on '>secret' '~shop:*' +@all");
        lab.run("a", "redis-raft cli -e SET shop:key early; redis-raft cli -e RAFT.BACKUP NOW");
        let second = next_second();
        lab.run("a", "redis-raft cli -e SET shop:key late");
        wait_saved(lab, "a");
        let lost_password = lab.run("a", "sed -n 's/^raft.cluster-password //p' a/raft.conf");
        lab.kill("a");

        lab.refuses(
            "b",
            "redis-raft init b c --from a/backups --secret /dev/null",
            "--secret goes with a remote",
        );
        let (code, _, said) = lab.outcome("b", "redis-raft init b c --from a/backups --time 2020-01-01");
        assert!(code == Some(1) && said.contains("do not cover"), "{said}");
        let said = lab.run("b", &format!("redis-raft init b c --from a/backups --time @{second} 2>&1"));
        assert!(said.contains("the last one before 20") && said.contains("keys: 1"), "{said}");
        lab.run("c", "redis-raft join TOKEN");
        lab.wait_healthy("c", 2);
        assert_settings(lab, "c");
        let client = "redis-cli --no-auth-warning --tls --cacert c/keys/ca.crt -h c";
        assert_eq!(lab.run("c", &format!("{client} --user shop --pass secret GET shop:key")), "early");
        assert!(lab.run("c", &format!("{client} -a {lost_password} PING 2>&1")).contains("WRONGPASS"));
    });
}

#[test]
fn new_machines_get_keys_users_settings_and_trust_from_the_copy() {
    in_lab("new_machines_get_keys_users_settings_and_trust_from_the_copy", &["a", "b", "c", "app"], |lab| {
        lab.run("a", "redis-raft init a b");
        lab.run("b", "redis-raft join TOKEN");
        assert_eq!(lab.follow("setup.md", COUNT), "1");
        lab.run("a", &format!("redis-raft cli -e CONFIG SET {SETTINGS}"));

        // Of two machines that run the command at once, one prints a secret.
        let turn_on = of_manual("backup --to");
        let running = ["a", "b"].map(|host| {
            give_remote(lab, host);
            lab.shell(host, &typed(host, &format!("{turn_on} >{host}.printed")))
        });
        for mut child in running.map(|mut command| command.spawn().unwrap()) {
            assert!(child.wait().unwrap().success());
        }
        let secret = lab.run("a", "cat a.printed b.printed | tee secret");
        assert!(secret.starts_with("raft-backup-") && secret.lines().count() == 1, "{secret}");

        // A later node copies without a remote of its own, and outlives the others. The cluster is lost while it
        // changes its authority, as b does not follow.
        lab.run("a", "redis-raft token");
        lab.run("c", "redis-raft join TOKEN --address c");
        assert!(lab.path("c", "keys/backup.json").exists(), "the token has brought the remote");
        lab.wait_healthy("c", 3);
        lab.run("a", "redis-raft renew --authority");
        lab.run("c", "redis-raft renew --due");
        let trusted = |host: &str| format!("grep -c BEGIN {host}/keys/ca.crt");
        assert_eq!(lab.run("c", &trusted("c")), "2");
        lab.run("c", "redis-raft cli -e RAFT.BACKUP NOW");
        assert_eq!(lab.run("app", COUNT), "2");
        let second = next_second();
        assert_eq!(lab.run("app", COUNT), "3");
        wait_saved(lab, "c");
        run(lab, "c", "redis-raft backup");
        lab.wait_for("c", "redis-raft cli RAFT.BACKUP LIST", "\ncopied ");
        let keys = "-e visits -e 'PRIVATE KEY' -e REDIS00 -e VALKEY0";
        assert_eq!(lab.outcome("a", &format!("grep -r {keys} bucket")).0, Some(1), "the copy is encrypted");
        let private = &secret[secret.len() - 64..];
        assert_eq!(lab.outcome("a", &format!("grep -r {private} a b c bucket")).0, Some(1));
        assert!(!lab.run("a", "redis-raft cli ACL LIST").contains("bucket"));
        ["a", "b", "c"].iter().for_each(|host| lose(lab, host));

        let restore = of_manual("--from").replace("a b c", "a b");
        refuses(lab, "a", &restore.replace(" --secret secret", ""), "needs --secret");
        refuses(
            lab,
            "a",
            &restore.replace("secret secret", &format!("secret {secret}")),
            "can see arguments",
        );
        refuses(lab, "a", &format!("head -c 70 secret | {}", restore.replace("t secret", "t -")), "mistyped");
        refuses(lab, "a", &restore.replace("store:", "store:other/"), "has no copy");
        refuses(lab, "a", &format!("{restore} --time 2020-01-01"), "The copy has dumps from");
        assert!(
            run(lab, "a", &format!("{restore} --dry-run")).contains("backup.json")
                && lab.files("a").is_empty()
        );
        let said = run(lab, "a", &format!("{restore} --time @{second} 2>&1"));
        assert!(
            said.contains("the last one before 20") && said.contains("and the shared settings"),
            "{said}"
        );
        assert!(!lab.path("a", "redis-raft-download").exists());
        lab.run("b", "redis-raft join TOKEN");
        lab.wait_healthy("b", 2);
        assert_settings(lab, "b");
        assert_eq!(["a", "b"].map(|host| lab.run(host, &trusted(host))), ["1", "1"]);
        assert_eq!(lab.run("a", "redis-raft cli ACL USERS | grep -c :node:"), "2");

        // Without systemd, nothing else restarts the gateway. Its files and the program's URL stay.
        lab.kill("app");
        lab.run("app", r#""$REDIS_RAFT_SERVER" app/gateway.conf --daemonize no >/dev/null 2>&1 &"#);
        lab.wait_for("app", "redis-cli -u URL GET visits", "2");

        // The new cluster copies by itself, so the next restore must say which cluster it means.
        lab.wait_for("b", "redis-raft cli RAFT.BACKUP LIST", "\ntimes ");
        run(lab, "b", "redis-raft backup");
        let said = lab.run("a", "redis-raft remove b 2>&1");
        assert!(said.contains("can read and delete the backups in store:bucket/redis"), "{said}");
        give_remote(lab, "c");
        let restore = restore.replace("a b", "c");
        let folder = lab.run("c", "ls b/backups | grep ^raft-");
        let former = lab.run("c", &format!("ls bucket/bucket/redis | grep -vx {folder}"));
        // A node that has outlived a recovery keeps the trust in the former folder up to date.
        lab.run("c", &format!("touch -d tomorrow bucket/bucket/redis/{former}/*/trust*"));
        let (code, _, said) = lab.outcome("c", &typed("c", &restore));
        assert!(code == Some(1) && said.lines().last().unwrap().contains(&folder), "{said}");
        let of_former = restore.replace(" --secret", &format!("/{former} --secret"));
        assert!(run(lab, "c", &format!("{of_former} --dry-run 2>&1")).contains("have later backups"));
        ["a", "b"].iter().for_each(|host| lose(lab, host));

        // A gateway that knows none of the new names needs a token, and the program keeps its URL all the same.
        let url = lab.url.clone();
        run(lab, "c", &restore.replace(" --secret", &format!("/{folder} --secret")));
        lab.run("c", "redis-raft token --gateway");
        let (code, _, said) = lab.outcome("app", "redis-raft gateway TOKEN");
        assert!(code == Some(1) && said.contains("needs a restart"), "{said}");
        lab.kill("app");
        lab.run("app", "redis-raft gateway TOKEN");
        assert_eq!(lab.run("app", &format!("redis-cli -u {url} GET visits")), "2");
    });
}

#[test]
fn a_copy_that_fails_or_is_late_is_reported_and_another_secret_is_refused() {
    in_lab("a_copy_that_fails_or_is_late_is_reported_and_another_secret_is_refused", &["a"], |lab| {
        lab.run("a", "redis-raft init a");
        give_remote(lab, "a");
        refuses(lab, "a", "redis-raft backup --to s3://bucket", "name a remote of rclone");
        refuses(lab, "a", "redis-raft backup --to other:path", "has no remote other");
        refuses(lab, "a", "touch bucket/file; redis-raft backup --to store:file/path", "store:file/path");
        let before = lab.files("a");
        assert!(run(lab, "a", "redis-raft backup --to store:path --dry-run").contains("backup.json"));
        assert!(lab.files("a") == before && lab.run("a", "ls bucket") == "file");
        refuses(lab, "a", "redis-raft backup", "has no remote to copy to");

        run(lab, "a", "redis-raft backup --to store:path >secret");
        assert_eq!(run(lab, "a", "redis-raft backup --to store:path --secret secret"), "");
        let status = "redis-raft cli RAFT.STATUS | tr -s '\\n ' ' '";
        lab.run("a", "mv bucket/path bucket/away; touch bucket/path");
        assert_eq!(lab.outcome("a", &typed("a", "redis-raft backup")).0, Some(1));
        lab.wait_for("a", status, "cannot copy to store:path");
        lab.wait_for("a", METRICS, "cluster_raft_backup_copy_failure:1");
        run(lab, "a", "rm bucket/path; mv bucket/away bucket/path; redis-raft backup");
        lab.wait_for("a", METRICS, "cluster_raft_backup_copy_failure:0");
        // A damaged file of the authority is replaced.
        run(lab, "a", "truncate -s 100 bucket/path/*/*/trust*; redis-raft backup");
        // An hour passes without a run.
        lab.run("a", "read -r last due <a/backups/copy.status; echo $((last - 3600)) $((due - 3600)) >a/backups/copy.status");
        lab.wait_for("a", status, "is late or has stopped");

        run(lab, "a", "redis-raft backup --off");
        lab.wait_for("a", METRICS, "cluster_raft_backup_copy_failure:0");
        refuses(lab, "a", "redis-raft backup --to store:path", "has another secret");
        run(lab, "a", "redis-raft backup --to store:elsewhere >other");
        refuses(lab, "a", "redis-raft backup --to store:path --secret other", "has another secret");
        run(lab, "a", "redis-raft backup --to store:path --secret secret");
        let download =
            block("copy-backups.md", "RCLONE_CRYPT").replace("bucket/redis", "path").replace("/srv/", "");
        let verify = format!("PATH={} raftlog-tool backups --verify copy", cluster::built::search_path());
        let verified = run(lab, "a", &format!("{download}\n{verify}"));
        assert!(verified.ends_with("verified"), "{verified}");
        lose(lab, "a");
        refuses(lab, "a", "redis-raft init a --from store:path --secret other", "has another secret");
    });
}
