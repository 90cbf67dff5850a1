"""The two calls to Leasehold's HTTP API that the other files need. Standard library only."""

import json
import os
import urllib.request

URL = os.environ["LEASEHOLD_URL"]  # such as https://shop.example.com/leasehold
TOKEN = os.environ["LEASEHOLD_TOKEN"]  # npx leasehold token --scope enqueue --scope work --queue reports --actor python


def call(path, body, timeout=30):
    """Sends one request and returns the answer. Raises urllib.error.HTTPError when it is rejected."""
    request = urllib.request.Request(
        URL + path,
        data=json.dumps(body).encode(),
        headers={"authorization": f"Bearer {TOKEN}", "content-type": "application/json"},
    )
    with urllib.request.urlopen(request, timeout=timeout) as response:
        return json.load(response)
