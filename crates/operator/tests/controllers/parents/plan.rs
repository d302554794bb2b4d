//! What `coffer operator plan` reports about parents.

use super::*;
use crate::world::rehearse;

#[tokio::test]
async fn a_plan_lists_what_parents_have_yet_to_do() {
    for kind in [PULL, PUSH] {
        let mut family = Family::running(kind, &json!({})).await;
        let (stop, task) = family.operator.take().unwrap();
        stop.cancel();
        task.await.unwrap();

        let test = &family.test;
        let api = &family.test.world.api;
        let pending = async || {
            let report = rehearse(test.config("plan")).await.unwrap();
            let rows = report.children.iter().map(|it| format!("{}/{} {}", it.namespace, it.name, it.change));
            let rows = rows.collect::<Vec<_>>().join(", ");
            assert!(rows.is_empty() || report.is_unchanged() == (kind.children != ES));
            rows
        };
        assert_eq!(pending().await, "");

        let metadata = kind.spec_field.replace("Spec", "Metadata");
        for (annotations, expected) in [(json!({"team": "a"}), "ns/app update"), (json!({}), "")] {
            api.edit(kind.parents, "", "app", |it| it["spec"][&metadata]["annotations"] = annotations);
            assert_eq!(pending().await, expected);
        }

        api.edit(kind.parents, "", "app", |it| it["spec"][kind.spec_field]["refreshInterval"] = "5h".into());
        assert_eq!(pending().await, "ns/app update");

        test.world.namespace("other", json!({"team": "a"}));
        api.edit("namespaces", "", "ns", |it| it["metadata"]["labels"]["team"] = "b".into());
        assert_eq!(pending().await, "ns/app remove, other/app create");

        let limited = async |namespace: &str| {
            let mut config = test.config("plan");
            config.namespace = namespace.to_owned();
            let report = rehearse(config).await.unwrap();
            (
                Vec::from_iter(report.children.iter().map(|it| it.change.to_string())),
                report.children_unknown.is_some(),
            )
        };

        assert_eq!(limited("ns").await, (vec!["remove".to_owned()], false));
        assert_eq!(limited("other").await, (vec!["create".to_owned()], false));

        api.forbid(kind.parents);
        assert_eq!([limited("ns").await, limited("other").await], [(vec![], true), (vec![], false)]);
    }
}
