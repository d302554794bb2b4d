"""ngrok's SDK lists, updates, creates and deletes secrets in the mock. Arguments: URL and API key."""

import sys

import ngrok


def main(url, api_key):
    client = ngrok.Client(api_key, url)
    vaults = {vault.name: vault.id for vault in client.vaults.list()}
    assert sorted(vaults) == ["other", "shop"]
    (pushed,) = client.secrets.list(filter='obj.name == "pushed"')
    assert pushed.vault.id == vaults["shop"]
    client.secrets.update(pushed.id, value="updated")
    client.secrets.create(name="created", value="new", vault_id=vaults["shop"])
    client.secrets.delete(client.secrets.create(name="deleted", value="old", vault_id=vaults["shop"]).id)


if __name__ == "__main__":
    main(*sys.argv[1:])
