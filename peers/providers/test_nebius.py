"""Nebius's SDK logs in to the mock and reads from it. Arguments: address, CA file, credentials file."""

import asyncio
import sys
from pathlib import Path

import grpc
from nebius.aio.service_error import RequestError
from nebius.api.nebius.mysterybox.v1 import GetPayloadByKeyRequest, GetPayloadRequest, PayloadServiceClient
from nebius.base.resolver import Constant
from nebius.sdk import SDK


async def main(address, authority, credentials):
    tls = grpc.ssl_channel_credentials(Path(authority).read_bytes())
    async with SDK(resolver=Constant(address), tls_credentials=tls, credentials_file_name=credentials) as sdk:
        service = PayloadServiceClient(sdk)
        payload = await service.get(GetPayloadRequest(secret_id="db"))
        assert payload.version_id == "v2"
        assert [(entry.key, entry.binary_value) for entry in payload.data] == [("password", b"\xff")]

        entry = await service.get_by_key(GetPayloadByKeyRequest(secret_id="db", version_id="v1", key="password"))
        assert (entry.version_id, entry.data.key, entry.data.string_value) == ("v1", "password", "old")

        try:
            await service.get(GetPayloadRequest(secret_id="missing"))
        except RequestError as error:
            assert error.status.code == grpc.StatusCode.NOT_FOUND
        else:
            raise AssertionError("a missing secret was read")


asyncio.run(main(*sys.argv[1:]))
