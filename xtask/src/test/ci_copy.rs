//! `.ci/copy`, on which both the speed and the verdict of `.ci/run` depend.

use std::process::Command;

const SCRIPT: &str = r#"
git init -q first && cd first
echo ignored > .gitignore
for name in same edited deleted; do echo one > $name; done
git add . && git -c user.name=test -c user.email=test@example.com commit -qm first
"$COPY" ../copy
time_before=$(stat -c %y ../copy/same)
echo left > ../copy/leftover

cd .. && git clone -q --depth=1 "file://$PWD/first" second && cd second
echo two | tee edited untracked ignored >/dev/null
rm deleted
"$COPY" ../copy
git status --short

cd ../copy
test "$(stat -c %y same)" = "$time_before"
grep . *
"#;

#[test]
fn the_copy_has_the_uncommitted_changes_and_keeps_the_times_of_unchanged_files() {
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new("bash")
        .args(["-exc", SCRIPT])
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap())
        .env("COPY", concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/copy"))
        .current_dir(&directory)
        .output()
        .unwrap();

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let status_of_checkout = " D deleted\n M edited\n?? untracked\n";
    let content_of_copy = "edited:two\nsame:one\nuntracked:two\n";
    assert_eq!(String::from_utf8_lossy(&output.stdout), [status_of_checkout, content_of_copy].concat());
}
