#!/usr/bin/env python3
"""Records what Node.js, python-dotenv and Docker Compose read from written and random .env files.

    peers/install.py node-26 python-dotenv compose-dotenv
    peers/dotenv/record.py PEERS/bin crates/dotenv/tests/readers.json.gz

COFFER_SEED selects other random files.
"""

import gzip
import json
import os
import random
import subprocess
import sys
import tempfile
from pathlib import Path

# The variables that a reader has found, or None if it has rejected the file.
Values = dict[str, str | None] | None

RANDOM_FILES = 3000

# Each of these is the second line of a file, in every encoding of `encodings`.
WRITTEN = [
    *("A=b", "A=", "A = b ", "\tA=b\t", "export A=b", "export  A='b'", "export=b", "exported=b", "a.b-c_1=b", "1A=b"),
    *("A=b c", "A=b=c==", "A=b # c", "A=b#c", "A=b\t# c", "A=#b", "A= # b", "A='' # b", "A='b # c'", 'A="b"#c'),
    *("# A=b", "#", "", "A", "A: b", "A B=c", "=b", "'A'=b", "Ä=b", "A=ä 日本 🔑", "A=b\u00a0", "A=“b”"),
    *("A=$B", "A=${FIRST}", "A=${B:-c}", "A=b$$", "A=$5", "A=b$", "A=$(b)", 'A="$B"', "A='$B'", "A='${FIRST}'"),
    *(r'A="b\nc"', r"A='b\nc'", r"A=b\nc", r'A="b\tc"', r'A="b\"c"', r"A='b\'c'", r'A="b\\c"', r"A='b\\c'"),
    *(r"A=C:\dir\new", r'A="C:\Users"', r'A="\$B"', r"A=\\host\share", "A=b\\", "A=`b`", "A=b`c`", "A=it's"),
    *('A={"b": "c"}', "A='{\"b\": \"c\"}'", 'A="it\'s"', 'A=" b "', 'A="b" c', "A='b''c'", 'A="b', "A='b"),
    *('A="b\nc=d\n# e\n"', "A='b\n\nc'", "A=b\nA=c", "A=postgres://u:p%40ss@host:5432/db?sslmode=require&a=b"),
]

# Random lines are built from these parts.
PLAIN = ["b", "Zz9", "0", " ", "=", "/", ":", "-", "_", "é", "n", "t", "c", "{", "}", "%", "!"]
SPECIAL = ["#", " #", "$", "${FIRST}", "\\", "\\n", "'", '"', "`", "\t", "\u00a0", "\x1f", "\x0c"]

NODE_PRINTS = "console.log(JSON.stringify(process.env))"
# This function is the implementation of --env-file, which saves a process for each random file.
NODE_LOADS = """console.log(JSON.stringify(process.argv.slice(1).map((file) => {
    for (const name of Object.keys(process.env)) delete process.env[name];
    process.loadEnvFile(file);
    return { ...process.env };
})))"""
# python-dotenv skips an invalid line with a warning, which counts as a rejection here.
PYTHON_LOADS = """import dotenv, dotenv.parser, json, sys
def load(file):
    with open(file, encoding="utf-8") as stream:
        is_invalid = any(binding.error for binding in dotenv.parser.parse_stream(stream))
    return None if is_invalid else dotenv.dotenv_values(file)
print(json.dumps([load(file) for file in sys.argv[1:]]))"""


def encodings(line: str) -> list[str]:
    """The line in a file from Linux, in files from Windows, and as a last line without a line end."""
    text = f"FIRST=1\n{line}\nLAST=2\n"
    windows = text.replace("\n", "\r\n")
    return [text, windows, f"\ufeff# comment\r\n{windows}", f"\ufeff{text}", f"FIRST=1\n{line}"]


def random_line(generator: random.Random, name: str, parts: list[str]) -> str:
    quote = generator.choice(["", "", "'", '"'])
    choices = [*parts, "\n"] if quote else parts
    value = "".join(generator.choices(choices, k=generator.randrange(6)))
    start = generator.choice(["", "", "", " ", "export "])
    equals = generator.choice(["=", "=", "=", " = ", "=\t"])
    end = generator.choice(["", "", "", " ", " # it's a comment"]) if value.strip() or quote else ""
    return f"{start}{name}{equals}{quote}{value}{quote}{end}"


def random_file(generator: random.Random) -> str:
    """A file in which only the assignment to A can have special characters."""
    lines = [random_line(generator, f"K{number}", PLAIN) for number in range(generator.randrange(3))]
    lines += generator.choices(["", "# a=comment", " "], k=generator.randrange(2))
    lines.append(random_line(generator, "A", PLAIN + SPECIAL))
    generator.shuffle(lines)
    text = "\n".join(["FIRST=1", *lines]) + generator.choice(["\n", "\n", ""])
    return text.replace("\n", generator.choice(["\n", "\n", "\r\n"]))


def output(*command: str | Path) -> str:
    """Runs a reader without an environment, from which it could take values."""
    return subprocess.run(command, env={}, check=True, capture_output=True, encoding="utf-8").stdout.strip()


def main(peers: Path, recording: Path) -> None:
    seed = int(os.environ.get("COFFER_SEED", "1"))
    generator = random.Random(seed)
    written = [text for line in WRITTEN for text in encodings(line)]
    texts = written + [random_file(generator) for _ in range(RANDOM_FILES)]

    with tempfile.TemporaryDirectory() as folder:
        files = [Path(folder, f"{number}.env") for number in range(len(texts))]
        for file, text in zip(files, texts, strict=True):
            file.write_bytes(text.encode())

        node: list[Values] = [
            json.loads(output(peers / "node-26", f"--env-file={file}", "--eval", NODE_PRINTS))
            for file in files[: len(written)]
        ]
        node += json.loads(output(peers / "node-26", "--eval", NODE_LOADS, *files[len(written) :]))
        python: list[Values] = json.loads(output(peers / "python-dotenv", "-c", PYTHON_LOADS, *files))
        compose: list[Values] = json.loads(output(peers / "compose-dotenv", *files))

    cases = [
        dict(zip(("text", "node", "python", "compose"), case, strict=True))
        for case in zip(texts, node, python, compose, strict=True)
    ]
    recording.write_bytes(gzip.compress(json.dumps(cases, sort_keys=True).encode(), mtime=0))


if __name__ == "__main__":
    main(Path(sys.argv[1]).absolute(), Path(sys.argv[2]))
