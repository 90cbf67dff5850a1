"""Publishes an event about an order. The app checks the payload, and computes the event's key."""

import sys

from leasehold import call

event_type, order_id = sys.argv[1:]
event = call("/v1/events", {"type": event_type, "payload": {"orderId": order_id}})
print("published", event["id"])
