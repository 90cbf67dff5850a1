"""Takes a job from start to end, and publishes an event, with the generated client."""

import os
import uuid

from leasehold_client import AuthenticatedClient, models
from leasehold_client.api.claims_and_leases import (
    claim_from_queue,
    complete_lease,
    heartbeat_lease,
)
from leasehold_client.api.events_and_the_outbox import publish_event
from leasehold_client.api.jobs import enqueue_job, get_job


def expect[T](kind: type[T], response: object) -> T:
    if not isinstance(response, kind):
        raise TypeError(f"Expected {kind.__name__}, but got {response}")
    return response


client = AuthenticatedClient(
    os.environ["LEASEHOLD_URL"],
    token=os.environ["LEASEHOLD_TOKEN"],
    raise_on_unexpected_status=True,
)

request = models.EnqueueRequest(queue="reports", type_="report", payload={"for": "Zoë"})
added = expect(models.EnqueuedJob, enqueue_job.sync(client=client, body=request))

claim = claim_from_queue.sync("reports", client=client, body=models.ClaimRequest())
[job] = expect(models.Claim, claim).jobs
print("claimed", job.id == added.id, job.payload)

beat = models.HeartbeatRequest(fencing_token=job.fencing_token, step=1)
renewed = heartbeat_lease.sync(job.id, client=client, body=beat)
print("heartbeat", expect(models.HeartbeatOutcome, renewed).outcome)

report = models.CompleteRequest(fencing_token=job.fencing_token, result={"pages": 3})
expect(models.CompleteOutcome, complete_lease.sync(job.id, client=client, body=report))
finished = expect(models.Job, get_job.sync(job.id, client=client))
print("job", finished.state, finished.result)

print("problem", expect(models.Problem, get_job.sync(uuid.uuid7(), client=client)).code)

event = models.PublishEventRequest(type_="order.paid", payload={"orderId": "42"})
expect(models.PublishedEvent, publish_event.sync(client=client, body=event))
