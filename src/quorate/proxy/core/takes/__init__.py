"""Owns every job in flight, so that none is lost between the cluster and its client.

A *take* is a command whose reply hands out a job. **It is delivered when the kernel has accepted
the last byte of its reply. In every other ending its job is returned, or counted as lost.** The
only exception is a client that did not want the reply: it has sent `CLIENT REPLY OFF`, or has
disconnected right after a move or a group read that does not block.

| module | answers the question |
|---|---|
| `take` | Which stages does a take pass through? Start here. |
| `kinds` | Which commands are takes, and which write undoes each? |
| `deliveries` | Has a client got its reply, or never will? |
| `returns` | How does an undelivered job get back? |
| `stream_entries` | How does a consumer get the entries that it has missed? |
| `journal`, `recovery` | What happens if the proxy is killed? |

For example, a worker dies during `BRPOP`. If the command has no reply yet, the link still learns
the outcome, and any job is pushed back. That also happens if the proxy still holds a part of the
reply. But once the kernel has the whole reply, nobody can tell whether the worker has read it.
Returning the job could then run it twice, so it counts as delivered, as with Redis.

Returning a job is more reliable than predicting when its client will give up. Some libraries add a
blocking command's timeout to their own timeout, others do not, and applications change both values.
"""
