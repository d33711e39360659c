//! Groups the health findings that several servers have in common, so that each is explained once.

use roo_units::message::Message;
use serde::{Serialize, Serializer};
use serde_json::json;

use super::rules::named_servers;
use super::{Finding, Rule, Severity};

/// The field with which a problem begins if it's also grammatical for several servers.
const SERVERS: &str = "servers";

/// Findings with the same rule, severity, consequence and advice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FindingGroup {
    /// See [`Finding::rule`].
    pub rule: Option<Rule>,
    /// The names of the affected servers; empty if the problem belongs to no single server.
    pub servers: Vec<String>,
    pub severity: Severity,
    /// What is wrong: one sentence for all servers, or one for each. Never empty.
    pub problems: Vec<Message>,
    /// Why it matters.
    pub consequence: Message,
    /// What to do.
    pub advice: Message,
}

/// The JSON has the texts, and under `messages` the same with their ids and fields.
impl Serialize for FindingGroup {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (problems, why, advice) = (&self.problems, &self.consequence, &self.advice);
        let object = json!({
            "servers": self.servers,
            "severity": self.severity,
            "problems": Vec::from_iter(problems.iter().map(|it| &it.text)),
            "why": why.text,
            "advice": advice.text,
            "messages": { "problems": problems, "why": why, "advice": advice },
        });
        object.serialize(serializer)
    }
}

/// Groups findings. The groups are ordered by their first finding.
#[must_use]
pub fn group(findings: &[Finding]) -> Vec<FindingGroup> {
    let is_same_group = |a: &Finding, b: &Finding| {
        (a.rule, a.severity, &a.consequence, &a.advice)
            == (b.rule, b.severity, &b.consequence, &b.advice)
            && a.server.is_some()
            && b.server.is_some()
    };
    let merge = |(first, all): (&Finding, Vec<&Finding>)| {
        let has_same_text = |a: &Finding, b: &Finding| {
            let rest = a.problem.text_after(SERVERS);
            rest.is_some() && rest == b.problem.text_after(SERVERS)
        };
        let by_text = partition(all.iter().copied(), has_same_text).into_iter();
        FindingGroup {
            rule: first.rule,
            servers: servers(&all).into_iter().map(str::to_owned).collect(),
            severity: first.severity,
            problems: by_text
                .map(|(first, all)| merged_sentence(first, &all))
                .collect(),
            consequence: first.consequence.clone(),
            advice: first.advice.clone(),
        }
    };
    let groups = partition(findings.iter(), is_same_group);
    groups.into_iter().map(merge).collect()
}

/// Splits findings into sets that match each other. Returns `(first finding, whole set)` for each.
fn partition<'a>(
    findings: impl Iterator<Item = &'a Finding>,
    matches: impl Fn(&Finding, &Finding) -> bool,
) -> Vec<(&'a Finding, Vec<&'a Finding>)> {
    let mut sets: Vec<(&Finding, Vec<&Finding>)> = Vec::new();
    for finding in findings {
        match sets.iter_mut().find(|(first, _)| matches(first, finding)) {
            Some((_, all)) => all.push(finding),
            None => sets.push((finding, vec![finding])),
        }
    }
    sets
}

/// The distinct servers of some findings.
fn servers<'a>(findings: &[&'a Finding]) -> Vec<&'a str> {
    let mut names = Vec::new();
    for name in findings.iter().filter_map(|it| it.server.as_deref()) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// One sentence for problems that differ only in the server's name.
fn merged_sentence(first: &Finding, all: &[&Finding]) -> Message {
    let names = servers(all);
    let merged = match names.len() {
        0 | 1 => None,
        _ => first.problem.with_beginning(SERVERS, &named_servers(names)),
    };
    merged.unwrap_or_else(|| first.problem.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::tests::{disk, follower, full, report, status, stopped};
    use crate::health::{ServerReport, note};
    use crate::status::ServerStatus;

    fn problems(servers: Vec<ServerReport>) -> Vec<Vec<String>> {
        let groups = group(&status(servers).findings);
        let texts = |group: FindingGroup| group.problems.into_iter().map(|it| it.text).collect();
        groups.into_iter().map(texts).collect()
    }

    fn with_free_mib(id: i64, mib: u64) -> ServerReport {
        let status = ServerStatus {
            log_disk: Some(disk(mib << 20)),
            ..follower(id)
        };
        report(&id.to_string(), Ok(status))
    }

    #[test]
    fn the_same_problem_on_several_servers_is_one_sentence() {
        let servers = Vec::from([1, 2, 3].map(|id| with_free_mib(id, 5)));
        assert_eq!(
            group(&status(servers.clone()).findings)[0].servers,
            ["1", "2", "3"]
        );
        let expected = "servers 1, 2 and 3: the log disk should have 2.0 GiB free (20 %), but has only 5.0 MiB";
        assert_eq!(problems(servers), [[expected]]);
        let servers = vec![report("2", Ok(full(2))), report("3", Ok(full(3)))];
        let expected = "servers 2 and 3 can't join the ensemble: the disk is full";
        assert_eq!(problems(servers), [[expected]]);
    }

    #[test]
    fn details_and_severities_are_kept_apart() {
        let servers = [(1, 5), (2, 6), (3, 1024)].map(|(id, mib)| with_free_mib(id, mib));
        let sizes = Vec::from_iter(problems(servers.into()).iter().map(Vec::len));
        assert_eq!(sizes, [2, 1]);
        let down = problems(vec![stopped("1"), stopped("2")]);
        assert_eq!((down.len(), down[0].len()), (1, 2), "{down:?}");
        let general = [note("a", "c", "d"), note("b", "c", "d")];
        assert_eq!(group(&general).len(), 2);
    }
}
