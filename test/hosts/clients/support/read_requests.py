"""Verifies the requests in requests.json with each key, and prints what each one holds."""

import json
import sys
from pathlib import Path

from cloudevents.core.bindings.http import HTTPMessage, from_http_event
from standardwebhooks import Webhook


def read(path: str, headers: dict[str, str], body: str) -> object:
    for key in sys.argv[1:]:
        Webhook(key).verify(body, headers, json_parse=False)
    if path == "/webhook":
        return json.loads(body)
    event = from_http_event(HTTPMessage(headers, body.encode()))
    return event.get_attributes() | {"data": event.get_data()}


requests = json.loads(Path("requests.json").read_text())
print(json.dumps([read(**request) for request in requests], default=str))
