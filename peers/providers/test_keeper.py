"""Keeper's SDK reads, creates, updates and deletes records in the mock. Arguments: configuration, folder UID."""

import json
import sys

from keeper_secrets_manager_core import SecretsManager
from keeper_secrets_manager_core.dto.dtos import RecordCreate, RecordField
from keeper_secrets_manager_core.storage import InMemoryKeyValueStorage

configuration, folder = sys.argv[1:]
manager = SecretsManager(config=InMemoryKeyValueStorage(json.loads(configuration)))
records = {record.title: record for record in manager.get_secrets()}
assert sorted(records) == ["direct", "pushed"], sorted(records)
assert records["pushed"].field("password", single=True) == "from Coffer"

[direct] = manager.get_secrets([records["direct"].uid])
assert [(file.title, file.get_file_data()) for file in direct.files] == [("file", b"\xff\x00")]
manager.delete_secret([direct.uid])

records["pushed"].field("password", "updated by the SDK")
manager.save(records["pushed"])

record = RecordCreate("login", "created")
record.fields = [RecordField(field_type="password", value="created by the SDK")]
manager.create_secret(folder, record)
