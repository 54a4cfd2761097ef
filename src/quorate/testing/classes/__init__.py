"""Runs an application's replicated class and its clients in the simulator.

The simulator provides the nodes, the faults, the operator, the Raft and history checks, and the web
page that shows a run. Client calls go through the same code as on a real embedded node.

| module | contents |
|---|---|
| `simulation`, `subject` | the public entry point and its failure report; its arguments |
| `world` | one run |
| `clients`, `calls`, `virtual_loop` | the application's clients, their history and event loop |
| `steps`, `inspector` | the state changes (steps) on each node, and the checks on each step |
| `frozen_copies`, `local_inputs` | detect what a step changed, and whether it read the clock |
| `other_processes`, `replayer` | replay the same log under other hash seeds |
"""
