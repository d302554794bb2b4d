"""Prints crates/providers/src/credentials/aws/endpoints.txt from botocore's rules. It sends no request.

Run it with the Python of the peer `moto`, which has botocore.
"""

import botocore.session
from botocore.endpoint_provider import EndpointProvider

SERVICES = ["iam", "sts", "ssm", "secretsmanager", "acm", "resourcegroupstaggingapi", "ecr", "ecr-public"]
# One region of each partition.
REGIONS = [
    "us-west-2",
    "us-gov-east-1",
    "cn-northwest-1",
    "eusc-de-east-1",
    "us-iso-west-1",
    "us-isob-west-1",
    "eu-isoe-west-1",
    "us-isof-east-1",
]


def main() -> None:
    print(f"# Recorded from botocore {botocore.__version__} by peers/aws/endpoints.py.")
    print("# The service, a region, the signing region, and the hosts: standard, FIPS, dual-stack, and both.")
    loader = botocore.session.get_session().get_component("data_loader")
    for service in SERVICES:
        rules = loader.load_service_model(service, "endpoint-rule-set-1")
        provider = EndpointProvider(rules, loader.load_data("partitions"))
        for region in REGIONS:
            endpoints = [
                provider.resolve_endpoint(Region=region, UseFIPS=fips, UseDualStack=dual_stack, ServiceType="ACM")
                for dual_stack in (False, True)
                for fips in (False, True)
            ]
            signed = endpoints[0].properties.get("authSchemes", [{}])[0].get("signingRegion", region)
            hosts = [it.url.removeprefix("https://") for it in endpoints]
            print("tagging" if "tagging" in service else service, region, signed, *hosts)


if __name__ == "__main__":
    main()
