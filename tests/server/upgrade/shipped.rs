//! New installations forward, and the files that an upgrade replaces under a running cluster keep their settings.

const NEW: &str = include_str!("../../../packaging/raft.conf");
const OF_0_3: &str = include_str!("../../../packaging/raft-0.3.conf");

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
    assert!(manifest.contains(r#"["packaging/raft-0.3.conf", "usr/share/redis-raft/raft.conf", "#));
    assert!(manifest.contains(r#"["packaging/raft.conf", "usr/share/redis-raft/raft.conf.example", "#));
    assert!(!manifest.contains(r#", "etc/"#), "the copy in /etc is the administrator's");
    assert_eq!(
        crc32fast::hash(settings(OF_0_3).join("\n").as_bytes()),
        0x64d45270,
        "the settings of release 0.3.0"
    );
    let image = settings(include_str!("../../../packaging/Containerfile"));
    let start = r#"ENTRYPOINT ["redis-server", "--loadmodule", "/usr/lib/redis/modules/libredisraft.so"]"#;
    assert!(image.contains(&start) && !image.iter().any(|line| line.starts_with("CMD")));
}
