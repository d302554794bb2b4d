"""What teams do with Argo CD. Each sync has to succeed at its first attempt, and to leave the Application in sync."""

from argo import BLOCKED_SECONDS, Application, Json
from machine import until

GENERATOR = {"apiVersion": "generators.external-secrets.io/v1alpha1", "kind": "Password"}


def metadata(name: str, marks: dict[str, str]) -> Json:
    """`sync_wave` stands for argocd.argoproj.io/sync-wave."""
    return {"name": name, "annotations": {f"argocd.argoproj.io/{it.replace('_', '-')}": marks[it] for it in marks}}


def generator(**marks: str) -> Json:
    return {**GENERATOR, "metadata": metadata("p", {"sync_wave": "-5"} | marks), "spec": {"length": 32}}


def password(name: str, target: str = "", policy: str = "Owner", **marks: str) -> Json:
    spec = {
        "refreshPolicy": "CreatedOnce",
        "target": {"name": target or name, "creationPolicy": policy},
        "dataFrom": [{"sourceRef": {"generatorRef": GENERATOR | {"name": "p"}}}],
    }
    kind = {"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret"}
    return {**kind, "metadata": metadata(name, marks), "spec": spec}


def pod(hook: str = "Sync") -> Json:
    """It reads the Secret `db` at each sync, in a later wave."""
    container = {"name": "main", "image": "example", "envFrom": [{"secretRef": {"name": "db"}}]}
    own = metadata(hook.lower(), {"hook": hook, "sync_wave": "5"})
    spec = {"restartPolicy": "Never", "containers": [container]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": own, "spec": spec}


def check_one_password(app: Application, pods: int) -> None:
    assert app.seen == [app.values("db")] * pods, f"{len(app.seen)} pods had {len(set(map(str, app.seen)))} passwords"


def waves(app: Application) -> None:
    """Another wave and a link for the console request no password."""
    for annotations in [{}, {"argocd.argoproj.io/sync-wave": "2", "link.argocd.argoproj.io/a": "https://example.com"}]:
        yearly = password("db")
        yearly["spec"] |= {"refreshPolicy": "Periodic", "refreshInterval": "8760h"}
        yearly["metadata"]["annotations"] = annotations
        app.sync(generator(), yearly, pod())
    check_one_password(app, 2)


def migration(app: Application) -> None:
    """A PreSync migration needs its ExternalSecret to be a hook too, which Argo CD deletes at each sync."""
    for _ in range(2):
        app.sync(generator(hook="PreSync"), password("db", hook="PreSync"), pod("PreSync"), pod())
    check_one_password(app, 4)


def rename(app: Application) -> None:
    for name, options in [("old", []), ("new", []), ("newer", ["PrunePropagationPolicy=background"])]:
        app.options = options
        app.sync(generator(), password(name, "db"), pod())
    check_one_password(app, 3)


def replace(app: Application) -> None:
    """`Replace` removes the operator's finalizer, and with `Force` it deletes the object."""
    for options in ["Replace=true", "Replace=true", "Force=true,Replace=true"]:
        app.sync(generator(), password("db", sync_options=options), pod())
    check_one_password(app, 3)


def deletion(app: Application) -> None:
    """Targets without an owner outlast a prune and their Application. An owned password is kept as a copy."""
    for name in ["merged", "either"]:
        app.send("POST", "secrets", {"metadata": {"name": name}, "stringData": {"mine": "hand-made"}})
    labelled = password("labelled", policy="Orphan")
    labelled["spec"]["target"]["template"] = {"metadata": {"labels": {"app.kubernetes.io/instance": app.name}}}
    in_git = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata("in-git", {"sync_wave": "-5"})}
    policies = {"db": "Owner", "orphan": "Orphan", "merged": "Merge", "either": "CreateOrMerge", "in-git": "Merge"}
    objects = [generator(), in_git, labelled, *(password(name, policy=it) for name, it in policies.items()), pod()]

    app.sync(*objects, password("released"))
    kept = {name: app.values(name) for name in ["orphan", "merged", "either", "labelled", "released"]}
    assert all("password" in it for it in kept.values()) and kept["merged"]["mine"] == "hand-made"
    objects.append(password("released", policy="Orphan"))
    app.sync(*objects)
    app.delete()
    assert not (lost := [name for name in kept if app.values(name) != kept[name]]), lost
    until("the others are gone", lambda: not (app.values("db") or app.values("in-git")), BLOCKED_SECONDS)

    app.sync(*objects)
    assert not (lost := [name for name in kept if app.values(name) != kept[name]]), lost
    assert app.values("db.replaced") == app.seen[0] != app.values("db")


SEQUENCES = [waves, migration, rename, replace, deletion]
