"""Decides when a request starts, how long it waits, and when it is given up.

A new rule about overload, stalls or timeouts belongs in `verdicts`, whose functions only decide.
They know the client from `patience`, and the node from `condition`. `admission` and `timeouts`
carry out the verdicts. `slow_writes` and `slow_gate` limit the writes that may take long.

If you change a rule, `tests/node/admission/test_verdicts.py` checks the promises for all inputs,
and `quorate swarm` reports how often its overloads reach each verdict.

These modules give each word one meaning:

- *held*: a plain write waits for the end of a stall.
- *withheld*: a write is not sent, because its outcome would be unknown for the rest of an outage.
- *throttled*: a potentially slow write waits for room in its lane.
- *rejected*: a request gets the error for overload, and was certainly not executed.
- *failed*, *abandoned*: a request gets any error in place of its outcome.
- *busy*: a task is paused, so the state cannot be read.
- *working*: long commands delay this node, and another node would serve no sooner.
- *far behind*: this node has applied too little for too long, so its clients should leave.

The following mechanisms can delay a request, besides size limits and permissions. They protect
different things, so no single one can replace the others.

In a client or the proxy:

- The window of writes in flight protects the cluster's time (`protocol.overload`).
- Limiting a link's batches in flight keeps each request cheap, and withholding new writes after a
  failure keeps their outcome certain (`client.core.pipelines.queues`).
- A pipeline's deadline keeps clients from resending (`proxy.core.libraries.deadlines`).
- Backpressure and discarding protect the proxy's memory (`proxy.core.connection.buffers`).
- Waiting for caches and subscriptions keeps the order between links (`proxy.core.commands.writes`).
- Pauses between connection attempts protect starting nodes (`client.core.engine.search`).

In a node's connections:

- Limits on one connection and on all of them protect the node's memory, and the backlog keeps the
  order within a pipeline (`node.connections.connection`, `node.connections.memory`).
- The spool saves a client that sends its pipeline whole from a deadlock, and the node from
  buffering the replies (`server.clients.read_ahead`).
- Delays after failed logins and errors protect passwords and the node's time
  (`node.features.logins.authorizer`).
- The wait to fill a batch spreads the cost of a log entry (`server.batching`).

In a node's requests:

- The window of the node's session protects the cluster's time (`node.in_flight.own_session`).
- Lanes for slow writes, with their windows and their gate, protect quick writes (`slow_writes`).
- Deferring a throttled write prevents duplicates. So does holding plain writes in a stall, or while
  redis-py is about to resend (`verdicts`).
- Withholding or returning writes without a majority keeps their outcome certain, and timeouts keep
  clients from waiting for ever (`verdicts`).

In the replica and the state:

- Flow control keeps a failover short (`replica.flow`). It must pause writes for less than the
  silence that a window treats as an outage.
- Limits on uncommitted, forwarded and unapplied bytes protect memory (`replica.submissions`).
- Waiting for a snapshot that is behind, or for free memory, protects the disk and the memory
  (`replica.snapshot_taker`, `replica.pressure`).
- Slicing long tasks, and postponing commands behind them, protects heartbeats (`replica.tasks`).
- Shedding the clients of a node that cannot serve lets them fail over (`node.upkeep.serving`).
- A session's window and `OOM` limit the replicated state's size (`replica.sessions`,
  `kv.definitions.full_cluster`).
"""
