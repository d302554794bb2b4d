"""Serves Keystone or Barbican on SQLite in $HOME. Arguments: service, its port, Keystone's URL and the password."""

import base64
import pathlib
import subprocess
import sys
from wsgiref.simple_server import make_server

HOME = pathlib.Path.home()
KEY = base64.urlsafe_b64encode(bytes(range(32))).decode()


def configure(service, text):
    """Both services, and Barbican's plugins, look in ~/.SERVICE."""
    path = HOME / f".{service}" / f"{service}.conf"
    path.parent.mkdir()
    path.write_text(f"[database]\nconnection = sqlite:///{HOME}/{service}.db\n{text}")
    return str(path)


def keystone(url, _keystone_url, password):
    keys = HOME / "keys"
    keys.mkdir(mode=0o700)
    (keys / "0").write_text(KEY)
    sections = [f"[{name}]\nkey_repository = {keys}\n" for name in ("fernet_tokens", "fernet_receipts", "credential")]
    config = configure("keystone", "".join(sections) + "[identity]\npassword_hash_rounds = 4\n")
    manage = [f"{sys.prefix}/bin/keystone-manage", "--config-file", config]
    urls = [f"--bootstrap-{interface}-url={url}/v3" for interface in ("public", "internal", "admin")]
    subprocess.run([*manage, "db_sync"], check=True)
    subprocess.run([*manage, "bootstrap", f"--bootstrap-password={password}", *urls], check=True)

    from keystone.server.flask.core import initialize_application

    return initialize_application(name="public", config_files=[config])


def barbican(url, keystone_url, password):
    configure(
        "barbican",
        f"""[DEFAULT]
host_href = {url}
db_auto_create = true
max_limit_paging = 5
[simple_crypto_plugin]
kek = {KEY}
[keystone_authtoken]
auth_type = password
auth_url = {keystone_url}/v3
www_authenticate_uri = {keystone_url}/v3
username = admin
password = {password}
project_name = admin
user_domain_name = Default
project_domain_name = Default
""",
    )

    from paste.deploy import loadapp

    return loadapp(f"config:{sys.prefix}/etc/barbican/barbican-api-paste.ini")


def main(service, port, keystone_url, password):
    del sys.argv[1:]  # The services parse the command line.
    start = {"keystone": keystone, "barbican": barbican}[service]
    make_server("127.0.0.1", int(port), start(f"http://127.0.0.1:{port}", keystone_url, password)).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
