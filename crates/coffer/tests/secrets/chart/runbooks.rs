//! Generates `docs/reference/alerts.md` from the chart's alerts, and tests their links to it.

use coffer_sim::pages;
use regex::{Captures, Regex};
use serde_json::Value;

use super::{CHART, EVERYTHING, documents, items, render};

const PAGE: &str = "docs/reference/alerts.md";

const INTRODUCTION: &str = "# Alerts

Generated from the chart's [`alerts.yaml`](../../deploy/charts/coffer/files/alerts.yaml), which has each alert's expression.
The chart installs the alerts with [`prometheusRule.enabled`](../start/helm.md#monitoring).
A word in capitals, such as NAMESPACE, stands for the alert's label of that name, which Prometheus fills in.

The alerts are grouped by the workload that they watch, with the names of a release called `coffer`.
This command prints the log of such a workload, here of the operator:

```sh
kubectl logs --namespace coffer --selector app.kubernetes.io/name=coffer --tail=100
```
";

#[test]
fn the_list_of_alerts_is_current() {
    let alerts = documents(&read(&format!("{CHART}/files/alerts.yaml"))).remove(0);
    let mut page = INTRODUCTION.to_owned();
    for group in items(&alerts["groups"]) {
        page += &format!("\n## {}\n", text(&group["name"]));
        page.extend(items(&group["rules"]).iter().map(section));
    }
    pages::assert_current(PAGE, &page);
}

fn section(rule: &Value) -> String {
    let name = text(&rule["alert"]);
    let [meaning, remedy] = ["summary", "description"].map(|key| markdown(text(&rule["annotations"][key])));
    assert!(!meaning.is_empty(), "{name} needs its meaning in the annotation summary");
    assert!(!remedy.is_empty(), "{name} needs its remedy in the annotation description");

    let severity = text(&rule["labels"]["severity"]);
    let delay = rule["for"].as_str().map(|time| format!(" It fires when this has lasted for {time}."));
    let delay = delay.unwrap_or_default();
    format!("\n### {name}\n\n{meaning}\nThe severity is `{severity}`.{delay}\n\n**Remedy.** {remedy}\n")
}

/// Writes the labels of an annotation as placeholders, and its paths of pages as links.
fn markdown(annotation: &str) -> String {
    let label = Regex::new(r"\{\{ \$labels\.(\w+) \}\}").expect("a pattern");
    let annotation = label.replace_all(annotation, |found: &Captures<'_>| found[1].to_uppercase());

    let path = Regex::new(r"docs/([\w/-]+\.md)(#[\w-]+)?").expect("a pattern");
    let linked = path.replace_all(&annotation, |found: &Captures<'_>| {
        let page = read(&format!("docs/{}", &found[1]));
        let title = page.lines().next().unwrap_or_default().trim_start_matches("# ");
        format!("[{title}](../{})", found[0].trim_start_matches("docs/"))
    });
    linked.into_owned()
}

#[test]
fn each_alert_links_to_its_section() {
    let page = read(PAGE);
    for (flag, base) in [
        ("", Some(PAGE)),
        (
            "--set=prometheusRule.runbookUrl=https://example.com/alerts.html",
            Some("https://example.com/alerts.html"),
        ),
        ("--set=prometheusRule.runbookUrl=", None),
    ] {
        let objects = render(&format!("{EVERYTHING} {flag}"));
        let groups = objects.iter().flat_map(|object| items(&object["spec"]["groups"]));
        let rules = Vec::from_iter(groups.flat_map(|group| items(&group["rules"])));
        assert_eq!(rules.len(), page.matches("\n### ").count());

        for rule in rules {
            let name = text(&rule["alert"]);
            let expected = base.map(|base| format!("{base}#{}", name.to_lowercase()));
            assert_eq!(rule["annotations"]["runbook_url"].as_str(), expected.as_deref());
            assert!(page.contains(&format!("\n### {name}\n")), "{name}");
        }
    }
}

fn read(file: &str) -> String {
    std::fs::read_to_string(pages::path(file)).expect(file)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
