//! A node's address is derived again whenever it may have changed.

use std::fs;

use super::in_lab;
use super::lab::Lab;

/// Changes what a name means on all machines.
fn rename(former: &str, new: &str) {
    let names = fs::read_to_string("/run/hosts").unwrap();
    assert!(names.contains(former), "{names}");
    fs::write("/run/hosts", names.replace(former, new)).unwrap();
}

/// Starts the node as a supervisor does, without this program.
fn boot(lab: &mut Lab, host: &str) {
    lab.run(host, r#""$REDIS_RAFT_SERVER" "${REDIS_RAFT_DIR}redis.conf""#);
}

#[test]
fn node_follows_its_name_to_a_new_address_and_moves_by_one_command() {
    in_lab("node_follows_its_name_to_a_new_address_and_moves_by_one_command", &["a", "b", "c"], |lab| {
        // Debian's installer gives a machine's own name this address.
        rename("10.99.0.1 a", "127.0.1.1 a");
        lab.run("a", "redis-raft init A.");
        rename("127.0.1.1 a", "10.99.0.1 a");
        lab.run("b", "redis-raft join TOKEN --address b");

        lab.run("b", "redis-raft stop; ip address flush dev eth0; ip address add 10.99.0.12/24 dev eth0");
        rename("10.99.0.2 b", "10.99.0.12 b");
        boot(lab, "b");
        lab.wait_healthy("b", 2);

        // Release 0.6.0 has written the address of that day.
        lab.run("b", "redis-raft stop; sed -i 's/^bind .*/bind 10.99.0.2 127.0.0.1/' b/raft.conf");
        lab.run(
            "b",
            r"printf '# caf\351\n' >>b/raft.conf; redis-raft update; grep -ax 'bind b 127.0.0.1' b/raft.conf",
        );

        lab.refuses("b", "redis-raft update --address c", "--address c is not this machine");
        lab.run("b", "redis-raft stop; ip address flush dev eth0; ip address add 10.99.0.22/24 dev eth0");
        lab.refuses("b", "redis-raft update", "b is not this machine any more");
        lab.run("b", "redis-raft update --address 10.99.0.22");
        lab.wait_for("a", "redis-raft status", "10.99.0.22:6379");

        // A node that was moved by an editor has a certificate for its former address.
        lab.run("b", "redis-raft stop; sed -i '/addr /s/10.99.0.22/b/' b/raft.conf");
        rename("10.99.0.12 b", "10.99.0.22 b");
        boot(lab, "b");
        lab.wait_for("b", "redis-raft cli RAFT.HEALTH", "ready");
        lab.run("b", "redis-raft renew");
        lab.wait_for("a", "redis-raft status", "b:6379");
        lab.run("a", "redis-raft token");
        lab.run("c", "redis-raft join TOKEN --address c");
    });
}

#[test]
fn node_behind_nat_serves_at_an_address_that_its_machine_lacks() {
    in_lab("node_behind_nat_serves_at_an_address_that_its_machine_lacks", &["a", "b"], |lab| {
        // The translation is for arriving packets only, so the machine does not reach itself there.
        lab.run("b", "ip route add 10.98.0.1 via 10.99.0.1");
        lab.run(
            "a",
            "/usr/sbin/nft 'add table ip nat; add chain ip nat arriving { type nat hook prerouting priority -100; }; \
             add rule ip nat arriving ip daddr 10.98.0.1 dnat to 10.99.0.1'",
        );
        lab.refuses("a", "redis-raft init 10.98.0.1 b", "--behind-nat");
        lab.run("a", "redis-raft init 10.98.0.1 b --address 10.98.0.1 --behind-nat");
        lab.run("b", "redis-raft join TOKEN");
        lab.wait_healthy("a", 2);
        assert_eq!(lab.run("b", "redis-raft cli INCR visits"), "1");
        lab.run("a", "redis-raft update; redis-raft renew");
    });
}
