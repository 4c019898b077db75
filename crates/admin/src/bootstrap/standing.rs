//! The reply to `RAFT.NODE STANDING`: one `name:value` on each line. Unknown names are ignored.

use redisraft_resp::info_field;

/// How a node relates to clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SeedStage {
    /// The node has neither a log nor data.
    #[default]
    Fresh,
    /// The node belongs to a cluster, whose id may be unknown.
    Member(Option<String>),
    /// The node is neither, as the text explains after its address. No cluster is founded beside it.
    Busy(String),
    /// The node has been a member, and has no log. It may join a cluster, and otherwise counts as busy.
    Former(String),
}

/// The state that a node reports to the nodes that list it as a seed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// A random name of the process, by which a node finds itself among its seeds.
    pub process: String,
    /// See [`super::terms`].
    pub terms: String,
    /// The node's `raft.cluster-name`, or `None` if it has not answered.
    pub name: Option<String>,
    /// The seed that this one supports as the founder.
    pub vote: Option<String>,
    pub stage: SeedStage,
    /// The node is a witness, or declines a vote. It supports a founder, but cannot be one.
    pub cannot_found: bool,
    /// An administrator's `INIT` is under way there.
    pub is_founding: bool,
}

impl Standing {
    pub fn encode(&self) -> String {
        let (stage, detail) = match &self.stage {
            SeedStage::Fresh => ("fresh", ""),
            SeedStage::Member(cluster_id) => ("member", cluster_id.as_deref().unwrap_or_default()),
            SeedStage::Busy(reason) => ("busy", reason.as_str()),
            SeedStage::Former(reason) => ("former", reason.as_str()),
        };
        let (Standing { process, terms, .. }, vote) = (self, self.vote.as_deref().unwrap_or_default());
        let name = self.name.as_ref().map_or(String::new(), |name| format!("name:{name}\n"));
        let founds = if self.cannot_found { "founds:no\n" } else { "" };
        let init = if self.is_founding { "init:yes\n" } else { "" };
        format!(
            "{name}{founds}{init}process:{process}\nterms:{terms}\npledge:{vote}\nstage:{stage}\ndetail:{detail}\n"
        )
    }

    pub fn decode(bytes: &[u8]) -> Option<Standing> {
        let text = std::str::from_utf8(bytes).ok()?;
        let field = |name: &str| info_field(text, name).map(str::to_string);
        let optional = |name: &str| field(name).map(|value| Some(value).filter(|value| !value.is_empty()));
        let stage = match field("stage")?.as_str() {
            "fresh" => SeedStage::Fresh,
            "member" => SeedStage::Member(optional("detail")?),
            "former" => SeedStage::Former(field("detail")?),
            _ => SeedStage::Busy(field("detail")?),
        };
        Some(Standing {
            process: field("process")?,
            terms: field("terms")?,
            name: field("name"),
            vote: optional("pledge")?,
            stage,
            cannot_found: field("founds").is_some_and(|founds| founds == "no"),
            is_founding: field("init").is_some_and(|init| init == "yes"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_standing_is_read_back_and_a_part_of_one_is_not(
            detail in "[ -~]{1,20}", vote in proptest::option::of("[a-z]{1,5}:1"), kind in 0..4usize, cut in 0..30usize,
            name in proptest::option::of("[!-~]{0,5}"),
        ) {
            let stage = [SeedStage::Fresh, SeedStage::Member(Some(detail.clone())), SeedStage::Busy(detail.clone()), SeedStage::Former(detail)][kind].clone();
            let standing = Standing { process: "p".into(), terms: "a:1,b:1/2".into(), name, vote, stage, cannot_found: cut % 2 == 0, is_founding: cut % 3 == 0 };
            let text = standing.encode() + "later:field\n";
            prop_assert_eq!(Standing::decode(text.as_bytes()), Some(standing));
            prop_assert_eq!(Standing::decode(&text.as_bytes()[..cut]), None);
        }
    }
}
