//! New installations forward, and an upgrade of the package or the image changes no setting of a running cluster.

const NEW: &str = include_str!("../../../packaging/raft.conf");

fn settings(text: &str) -> Vec<&str> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
}

#[test]
fn each_way_to_install_a_new_cluster_forwards() {
    assert!(settings(NEW).contains(&"raft.follower-proxy yes"));
    for (text, line) in [
        (include_str!("../../../packaging/kubernetes.yaml"), r#""--raft.follower-proxy", "yes","#),
        (include_str!("../../../packaging/kubernetes-witness.yaml"), r#""--raft.follower-proxy", "yes","#),
        (include_str!("../../../packaging/chart/values.yaml"), r#"raft.follower-proxy: "yes""#),
        (include_str!("../../../docs/containers.md"), "--raft.follower-proxy yes"),
        (
            include_str!("../../../docs/install.md"),
            "/usr/share/redis-raft/raft.conf.example /etc/redis/raft.conf",
        ),
    ] {
        assert!(text.contains(line), "{line} is missing in {text:.80}");
    }
}

#[test]
fn the_package_and_the_image_give_a_running_node_no_other_settings() {
    let manifest = include_str!("../../../Cargo.toml");
    assert!(manifest.contains(r#"["packaging/raft.conf", "usr/share/redis-raft/raft.conf.example", "#));
    assert!(!manifest.contains(r#", "etc/"#), "the copy in /etc is the administrator's");
    let image = settings(include_str!("../../../packaging/Containerfile"));
    let start = r#"ENTRYPOINT ["/usr/share/redis-raft/entrypoint.sh", "--loadmodule", "/usr/lib/redis/modules/libredisraft.so"]"#;
    assert!(image.contains(&start) && !image.iter().any(|line| line.starts_with("CMD")));
}

#[test]
fn the_image_puts_a_configuration_file_first_and_changes_no_other_arguments() {
    assert!(
        include_str!("../../../Cargo.toml").contains(r#"entrypoint.sh", "usr/share/redis-raft/", "755""#)
    );
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name);
    std::os::unix::fs::symlink("/bin/echo", path("redis-server")).unwrap();
    for (name, text) in [("plain.conf", "hz 17"), ("raft.conf", NEW), ("outer.conf", "include \"raf*.conf\"")]
    {
        std::fs::write(path(name), text).unwrap();
    }
    for (given, started) in [
        ("", "--loadmodule M"),
        ("--include plain.conf", "--loadmodule M --include plain.conf"),
        ("cluster-password-file=/a --hz 1", "--loadmodule M cluster-password-file=/a --hz 1"),
        ("plain.conf gateway=yes --hz 1", "plain.conf --loadmodule M gateway=yes --hz 1"),
        ("./missing", "./missing --loadmodule M"),
        ("raft.conf --hz 1", "raft.conf --hz 1"),
        ("outer.conf", "outer.conf"),
    ] {
        let mut entry =
            std::process::Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/entrypoint.sh"));
        entry.current_dir(path("")).env("PATH", format!("{}:/usr/bin:/bin", path("").display()));
        let output = entry.args(["--loadmodule", "M"]).args(given.split_whitespace()).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), started);
    }
}

#[test]
fn the_sidecar_of_the_manual_has_a_liveness_probe() {
    let probe = "livenessProbe: {exec: {command: [redis-cli, -e, --user, probe, RAFT.HEALTH, LIVE]}";
    assert!(include_str!("../../../docs/kubernetes-sidecar.md").contains(probe));
}
