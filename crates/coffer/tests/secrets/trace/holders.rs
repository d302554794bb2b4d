//! References in custom resources, arguments and RBAC, and the holders that trace cannot evaluate.

use super::*;

/// This test has a server of its own, because the whole cluster has to be healthy.
#[test]
fn holders_are_found_anywhere_and_block_a_wait_until_acknowledged() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
    let ns = Namespace {
        server: &server,
        etcd: &etcd,
        name: "apps",
        shares_values: true,
        kubeconfig: server.kubeconfig().into(),
    };
    ns.kubectl("create namespace apps");
    install(&ns);

    let scenarios: [Scenario; 5] = [
        a_forbidden_built_in_list_blocks_a_wait,
        each_match_says_how_sure_it_is,
        a_wait_needs_an_acknowledgement,
        users_extend_the_table,
        a_restricted_user_gets_field_names_and_the_gaps,
    ];
    std::thread::scope(|scope| scenarios.iter().for_each(|scenario| drop(scope.spawn(|| scenario(&ns)))));
}

/// Installs the CRDs of four projects, the objects of `holders.yaml`, and the Secrets that they refer to.
fn install(ns: &Namespace<'_>) {
    let object = |properties: Value| json!({"type": "object", "properties": properties});
    let open = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let text = json!({"type": "string"});
    let named = object(json!({"name": text}));
    let key = json!({"type": "string", "description": "The key of the secret to select from."});
    let endpoint =
        object(json!({"basicAuth": object(json!({"password": object(json!({"name": text, "key": key}))}))}));

    for (group, kind, plural, spec) in [
        (
            "source.toolkit.fluxcd.io",
            "GitRepository",
            "gitrepositories",
            object(json!({"url": text, "secretRef": named, "ref": named})),
        ),
        ("cert-manager.io", "Certificate", "certificates", open.clone()),
        ("postgresql.cnpg.io", "Cluster", "clusters", open.clone()),
        (
            "monitoring.coreos.com",
            "ServiceMonitor",
            "servicemonitors",
            object(json!({"endpoints": {"type": "array", "items": endpoint}})),
        ),
    ] {
        let schema = json!({"openAPIV3Schema": object(json!({"spec": spec}))});
        ns.apply(&json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{group}")},
            "spec": {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}}));
    }

    let arguments = ["apply", "--server-side", "--validate=false", "-f-", "-n", ns.name];
    let objects = include_str!("holders.yaml");
    until("the CRDs", || (ns.server.kubectl().run_with_input(&arguments, objects).code == 0).then_some(()));
    ["git", "tls", "postgres", "scrape", "fallback", "api", "decoy"].iter().for_each(|name| ns.secret(name));
}

fn references(ns: &Namespace<'_>, arguments: &str) -> Vec<String> {
    rows(&ns.json(&format!("trace {arguments}"), 0)["references"], &["object", "usage"])
}

fn each_match_says_how_sure_it_is(ns: &Namespace<'_>) {
    for (secret, expected) in [
        ("git", "GitRepository.source.toolkit.fluxcd.io/app spec.secretRef.name (likely)"),
        ("tls", "Certificate.cert-manager.io/web writes it: spec.secretName (certain)"),
        ("postgres", "Cluster.postgresql.cnpg.io/pg spec.superuserSecret.name (likely)"),
        (
            "scrape",
            "ServiceMonitor.monitoring.coreos.com/web spec.endpoints[].basicAuth.password.name (likely)",
        ),
        ("fallback", "Deployment/proxy argument --default-ssl-certificate of container c (possible)"),
        ("api", "ServiceAccount/agent may read it through Role/reader (likely)"),
        ("repository", "Controller/argo-cd label argocd.argoproj.io/secret-type (likely)"),
    ] {
        assert_eq!(references(ns, secret), [expected]);
    }

    let all = ns.json("trace -A", 0);
    let mut unused = rows(&all["secrets"], &["name", "findings"]);
    unused.retain(|row| row.contains("no reference found"));
    assert_eq!(unused, [r#"decoy ["no reference found"]"#]);
    assert!(all["summary"].to_string().contains("apps:Deployment/proxy"), "{all}");
    // A Role that names an optional Secret does not make it required.
    ns.expect("trace absent", 0, &["every use of it is optional"]);
}

fn a_wait_needs_an_acknowledgement(ns: &Namespace<'_>) {
    let report = ns.expect("trace git", 0, &[]);
    let holder = "GitRepository.source.toolkit.fluxcd.io/app";
    assert!(report.lines().last().is_some_and(|line| line.contains(holder)), "{report}");

    drop(ns.wait("git --acknowledge GitRepository/other", &format!("--acknowledge {holder}")));
    drop(ns.wait("-A", "6 unknown"));
    let passed = ns.json("trace git --wait --acknowledge gitrepository/app", 0);
    let holders = rows(&passed["uncheckedHolders"], &["object", "confidence", "acknowledged"]);
    assert_eq!(holders, [format!("{holder} likely true")]);
    ns.expect("trace tls --wait", 0, &[]);

    // The ServiceAccount is in another namespace.
    let waiting = ns.wait("api --acknowledge ServiceAccount/agent", "default:ServiceAccount/agent");
    ns.kubectl("annotate secret api coffer.dev/acknowledged-holders=User/x,default:ServiceAccount/agent");
    waiting.passes();
    ns.expect("trace git --wait --acknowledge app", 2, &[]);
}

fn users_extend_the_table(ns: &Namespace<'_>) {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("table.yaml");
    let arguments = format!("decoy --reference-table {}", file.display());
    let entry = "fields: [{group: postgresql.cnpg.io, kind: Cluster, path: spec.login, role: reads}]";
    std::fs::write(&file, entry).expect("written");
    assert_eq!(references(ns, &arguments), ["Cluster.postgresql.cnpg.io/pg spec.login (certain)"]);

    std::fs::write(&file, entry.replace("path", "pth")).expect("written");
    let output = ns.run(&format!("trace {arguments}"));
    assert!(
        output.code == 2 && output.stderr.contains("fields[0].pth: unknown field `pth`"),
        "{}",
        output.stderr
    );
}

fn a_restricted_user_gets_field_names_and_the_gaps(ns: &Namespace<'_>) {
    let resource = "gitrepositories.source.toolkit.fluxcd.io";
    ns.kubectl("create role pods --verb=list --resource=pods");
    ns.kubectl("create rolebinding pods --role=pods --user=apps");
    let report = ns.restricted(resource).json("trace git", 0);
    assert_eq!(rows(&report["references"], &["usage"]), ["spec.secretRef.name (likely)"]);
    let gaps = report["notChecked"].as_array().expect("a list");
    for gap in ["some custom resources", "the schemas of custom resources", "RBAC rules", "copies by value"] {
        assert!(gaps.contains(&gap.into()), "{gap}: {gaps:?}");
    }
}

fn a_forbidden_built_in_list_blocks_a_wait(ns: &Namespace<'_>) {
    let user = "no-ingresses";
    let mut resources = Vec::from_iter(
        ns.kubectl("api-resources --verbs=list -o name")
            .lines()
            .map(|line| line.split('.').next().unwrap_or_default().to_owned()),
    );
    resources.retain(|it| !["ingresses", "nodes", "events"].contains(&it.as_str()));
    resources.extend(["gitrepositories", "certificates", "clusters", "servicemonitors"].map(str::to_owned));

    ns.apply(&json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": user},
        "rules": [{"apiGroups": ["*"], "resources": resources, "verbs": ["get", "list"]}]}));
    ns.kubectl(&format!("create clusterrolebinding {user} --clusterrole={user} --user={user}"));
    until("the role", || (ns.server.kubectl().run(&["get", "pods", "--as", user]).code == 0).then_some(()));
    ns.server.pki().certificate(user, user, &[], &[]);
    let ns = Namespace { kubeconfig: ns.server.pki().kubeconfig(user, ns.server.url()), ..ns.clone() };

    for target in ["tls", "--all"] {
        drop(ns.wait(target, "such as ingresses in all namespaces"));
    }
    ns.expect("trace tls --wait --acknowledge List/forbidden", 0, &["ingresses"]);
}
