//! Audit and inspect on the files, layouts and tool output of real clusters.

use coffer_sim::peers::Etcd;
use serde_json::json;

use super::{NEW, OLD, PASSWORD, check, config, object, sh, stored, write};

/// An etcd with one Secret under each of k3s's keys. `. ./env` points etcdctl's variables at it.
fn k3s() -> Etcd {
    let etcd = Etcd::start();
    etcd.put("/registry/secrets/app/old", &stored(&[OLD], &object("Secret", "old")));
    etcd.put("/registry/secrets/app/new", &stored(&[NEW], &object("Secret", "new")));
    etcd.put("/bootstrap/0a1b", b"not an object");
    write(etcd.directory(), "both.json", config("secrets", &[NEW, OLD]));
    write(etcd.directory(), "env", format!("export ETCDCTL_ENDPOINTS={}", etcd.url()));
    etcd
}

#[test]
fn compressed_archived_and_piped_snapshots_give_the_same_report() {
    let etcd = k3s();
    let at = etcd.directory();
    let mut live = sh(at, ". ./env; etcdctl snapshot save s &>log; coffer audit --config both.json");
    assert!(live.stdout.contains("1 of 2 copies is not under the write key"), "{live:?}");
    // Migrating the cluster does nothing for a backup.
    // Only a file's free pages can be read.
    let (read, unread) =
        live.stdout.split_once("Not checked: the running store's free pages (").expect("a note");
    assert!(unread.contains("etcdctl defrag --cluster"), "{unread}");
    live.stdout = read.replace(
        "When every server encrypts them with the key that you want: coffer keys migrate secrets",
        "Every value decrypts. Keep the older keys for as long as you keep this snapshot.",
    );

    for pack in [
        "cat s",
        "gzip <s",
        "zstd -c s",
        "$(dirname $(realpath $(command -v zstd)))/pzstd -qc s",
        "xz <s",
        "bzip2 <s",
        "zip -q - s | cat",
        "zip -q k3s.zip env s; cat k3s.zip",
        "tar cz env k3s.zip both.json",
        "head -c 5000 s | gzip; tail -c +5001 s | gzip",
        "head -c 5000 s | zstd; tail -c +5001 s | zstd",
    ] {
        let audit = "coffer audit --config both.json --snapshot";
        for line in
            [format!("({pack}) >f; {audit} f"), format!("cat f | {audit} -"), format!("{audit} <(cat f)")]
        {
            assert_eq!(sh(at, &line), live, "{pack}: {line}");
        }
        check(at, &[("head -c -40 f | coffer audit --snapshot -", 3, "")]);
    }

    let utf16 = format!("\u{feff}{}", config("secrets", &[NEW, OLD]));
    write(at, "le", Vec::from_iter(utf16.encode_utf16().flat_map(u16::to_le_bytes)));
    write(at, "be", Vec::from_iter(utf16.encode_utf16().flat_map(u16::to_be_bytes)));
    check(
        at,
        &[
            (
                "coffer audit --snapshot s",
                0,
                &format!("{} 1 0 encrypted secrets aescbc {} 1 0", OLD.0, NEW.0),
            ),
            ("coffer audit --snapshot s --config le", 1, "1 of 2 copies is not under the write key"),
            ("coffer audit --snapshot s --config be", 1, "1 of 2 copies is not under the write key"),
            ("coffer audit --snapshot s --config <(head -c -1 le)", 1, "incomplete UTF-16"),
            ("coffer inspect /registry/secrets/app/old --snapshot k3s.zip", 0, OLD.0),
            ("tar c s k3s.zip | coffer audit --snapshot -", 3, "several databases"),
            ("tar cz env | coffer audit --snapshot -", 3, "contains no etcd snapshot"),
            ("coffer audit --snapshot /dev/zero", 3, "contains no etcd snapshot"),
            ("coffer audit --snapshot data", 3, "member/snap/db"),
            ("coffer snapshot restore s --data-dir restored", 2, "etcdutl"),
        ],
    );
}

#[test]
fn the_readme_and_the_guide_show_a_real_report() {
    let etcd = Etcd::start();
    let keys = [("key2", 2), ("key1", 1)];
    let at = etcd.directory();
    for (name, keys) in ["a", "b", "c", "d", "e"].map(|name| (name, &keys[..1])).into_iter().chain([
        ("f", &keys[1..]),
        ("g", &keys[1..]),
        ("legacy", &[]),
    ]) {
        etcd.put(&format!("/registry/secrets/default/{name}"), &stored(keys, &object("Secret", name)));
    }

    for name in ["a", "b", "c", "d"] {
        etcd.put(&format!("/registry/configmaps/default/{name}"), &stored(&[], &object("ConfigMap", name)));
    }
    write(at, "encryption.yaml", config("secrets", &keys));
    etcd.ctl(&["snapshot", "save", at.join("snapshot.db").to_str().expect("text")]);

    let command = "coffer audit --snapshot snapshot.db --config encryption.yaml";
    let printed = sh(at, command).stdout;
    let guide = include_str!("../../../../../docs/encryption/audit.md");
    assert!(guide.contains(&format!("$ {command}\n{printed}```")), "{printed}");
    let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
    let mut lines = printed.lines().map(words);
    for line in coffer_sim::readme::shown_for(command).lines() {
        assert!(lines.any(|it| it == words(line)), "{line}");
    }
}

#[test]
fn inspect_decodes_what_etcdctl_prints() {
    let etcd = k3s();
    let at = etcd.directory();
    let get =
        |flags: &str| format!(". ./env; etcdctl get /registry/secrets/app/{flags} | coffer inspect --file -");
    for format in [
        "",
        "-w json",
        "--print-value-only",
        "--hex",
        "--hex --print-value-only",
        "--print-value-only | head -c -1 | base64",
    ] {
        let line = get(&format!("new {format}"));
        check(at, &[(&line, 0, NEW.0), (&format!("{line} --config both.json"), 0, "Holds v1 Secret new")]);
    }

    write(at, "password", format!("/{PASSWORD}\nsecond line\n"));
    write(
        at,
        "api",
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"resourceVersion": "7"}}).to_string(),
    );
    check(
        at,
        &[
            (&get("absent"), 3, "no value"),
            (&get("absent -w json"), 3, "no value"),
            (&get(" --prefix"), 3, "several keys"),
            (&get(" --prefix -w json"), 3, "several keys"),
            (&(get(" --prefix -w json") + " /registry/secrets/app/old"), 0, OLD.0),
            (&(get("new") + " /registry/secrets/app/old"), 3, "does not contain the specified key"),
            (&get("new -w fields"), 4, "unrecognised"),
            ("coffer inspect --file password --config both.json", 4, "unrecognised"),
            ("echo 'a: b' | coffer inspect --file -", 4, "unrecognised"),
            ("echo k8s:enc:future:v9:x | coffer inspect --file -", 4, "unknown"),
            ("coffer inspect --file api", 3, "an object from the API"),
        ],
    );
}

#[test]
fn kines_database_is_read_with_its_write_ahead_log() {
    let directory = tempfile::tempdir().expect("a directory");
    let at = directory.path();
    write(at, "plain", stored(&[], &object("Secret", "a")));
    write(at, "encrypted", stored(&[NEW], &object("Secret", "a")));
    write(at, "new.json", config("secrets", &[NEW]));
    // The row of the plaintext has been compacted; the last row is only in the log when it is copied.
    write(at, "fill", "PRAGMA journal_mode = WAL;
        CREATE TABLE kine (id INTEGER PRIMARY KEY AUTOINCREMENT, name INTEGER, created INTEGER, deleted INTEGER,
            create_revision INTEGER, prev_revision INTEGER, lease INTEGER, value BLOB, old_value BLOB);
        INSERT INTO kine VALUES (1, 'compact_rev_key', 1, 0, 0, 4, 0, '', NULL),
            (2, '/registry/health', 1, 0, 0, 1, 0, '{}', NULL),
            (4, '/registry/secrets/app/a', 0, 0, 3, 3, 0, readfile('encrypted'), readfile('plain')),
            (5, '/registry/secrets/gone/a', 1, 0, 0, 4, 0, readfile('plain'), NULL),
            (6, '/registry/secrets/gone/a', 0, 1, 5, 5, 0, readfile('plain'), readfile('plain'));
        PRAGMA wal_checkpoint(TRUNCATE);\n.shell cp state.db checkpointed.db
        INSERT INTO kine VALUES (7, '/registry/secrets/late/a', 1, 0, 0, 6, 0, readfile('plain'), NULL);
        \n.shell mkdir db && cp state.db state.db-wal db\n");

    check(
        at,
        &[
            ("sqlite3 state.db <fill; cp -r db before", 0, ""),
            (
                "coffer audit --snapshot checkpointed.db --config new.json",
                1,
                "2 old revisions of secrets in plaintext",
            ),
            (
                "cp checkpointed.db one.db; sqlite3 one.db 'DELETE FROM kine WHERE id > 4'; \
                 coffer audit --snapshot one.db --config new.json",
                1,
                "1 old revision of secrets in plaintext",
            ),
            ("coffer audit --snapshot db/state.db", 1, "plaintext secrets late/a"),
            ("tar cz db | coffer audit --snapshot -", 1, "plaintext secrets late/a"),
            (
                "coffer inspect /registry/secrets/app/a --snapshot db/state.db --config new.json",
                0,
                "the write key",
            ),
            ("coffer inspect /registry/secrets/gone/a --snapshot db/state.db", 3, "is not in the store"),
            ("diff -r db before", 0, ""),
            ("head -c 5000 state.db | coffer audit --snapshot -", 3, "SQLite"),
            (
                "sqlite3 view.db 'CREATE VIEW kine AS SELECT 1'; coffer audit --snapshot view.db",
                3,
                "without kine's table",
            ),
        ],
    );
}

#[test]
fn openshifts_prefixes_and_resources_are_recognised() {
    let etcd = Etcd::start();
    let at = etcd.directory();
    etcd.put("/kubernetes.io/secrets/app/s", &stored(&[("1", 1)], &object("Secret", "s")));
    etcd.put("/openshift.io/routes/app/r", &stored(&[("1", 2)], &object("Route", "r")));
    etcd.put(
        &format!("/openshift.io/oauth/accesstokens/{PASSWORD}"),
        &stored(&[("1", 3)], &object("OAuthAccessToken", PASSWORD)),
    );
    write(at, "kube", config("secrets", &[("1", 1)]));
    write(at, "own", config("routes.route.openshift.io", &[("1", 2)]));
    write(at, "oauth", config("oauthaccesstokens.oauth.openshift.io", &[("1", 3)]));

    let coffer = |rest: &str| format!("coffer {rest} --etcd-servers {}", etcd.url());
    let own = coffer("audit --etcd-prefix /openshift.io --config own --config oauth");
    check(
        at,
        &[
            (&own, 0, "Clean: all 2 live objects"),
            (&coffer("audit --config kube --config own --config oauth"), 0, "Clean: all 3 live objects"),
            (&coffer("audit --config kube -o json"), 1, "has no rule for its resource"),
            (&coffer("inspect /openshift.io/routes/app/r --config own"), 0, "decrypts with the write key"),
        ],
    );

    etcd.put("/openshift.io/routes/app/plain", &stored(&[], &object("Route", "plain")));
    check(at, &[(&own, 1, "plaintext routes.route.openshift.io app/plain")]);
    let strict = format!(r#"sed -i 's/,{{"identity":{{}}}}//' own; {own}"#);
    check(at, &[(&strict, 1, "app/plain it is plaintext, and its rule has no identity provider")]);
}

#[test]
fn stored_names_cannot_control_the_terminal_or_the_shell() {
    const NAME: &str = "a\u{1b}[2J\u{9b}2J\r\nClean;$(true)";
    let etcd = k3s();
    let at = etcd.directory();
    let mut odd = object(NAME, NAME);
    odd["data"][NAME] = PASSWORD.into();
    etcd.put(&format!("/registry/{NAME}/{NAME}"), &stored(&[], &odd));
    etcd.put("/registry/secrets/app/odd", &stored(&[(NAME, 1)], &odd));
    etcd.put("/registry/secrets/app/plain", &stored(&[], &object("Secret", "plain")));
    write(at, "all", config("*.*", &[NEW, OLD, (NAME, 1)]));
    write(at, "identity", config("secrets", &[]));

    for format in ["table", "json", "yaml", "name"] {
        for command in ["audit", "inspect /registry/secrets/app/odd"] {
            let output = sh(at, &format!(". ./env; coffer {command} --config all -o {format}"));
            assert!(
                output.code == 1 && output.stderr.is_empty() && !output.stdout.contains("\nClean"),
                "{output:?}"
            );
        }
    }
    check(
        at,
        &[
            (". ./env; coffer audit --config all", 1, "coffer keys migrate secrets"),
            (". ./env; coffer audit --config identity", 1, "plaintext secrets app/plain"),
        ],
    );
}
