"""Set up the test bed's S3 server with Amazon's own client: s3.py ENDPOINT KEY SECRET VERB."""

import json
import sys
import urllib.parse

import botocore.session

endpoint, key, secret, verb = sys.argv[1:]


def client(service):
    return botocore.session.get_session().create_client(
        service, region_name="north", endpoint_url=endpoint, aws_access_key_id=key, aws_secret_access_key=secret, verify=False
    )


if verb == "create":
    client("s3").create_bucket(Bucket="backups")
    client("s3").create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    rule = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    client("s3").put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=rule)
else:
    actions = {"read": ["s3:Get*", "s3:List*"], "write": ["s3:*"]}[verb]
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": actions, "Resource": ["arn:aws:s3:::*"]}]}
    role = client("sts").assume_role(RoleArn="arn:aws:iam::1:role/tests", RoleSessionName="tests", Policy=json.dumps(policy))
    names = ["AccessKeyId", "SecretAccessKey", "SessionToken"]
    print(*(urllib.parse.quote(role["Credentials"][name], safe="") for name in names))
