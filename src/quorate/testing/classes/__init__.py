"""Runs a program's replicated class and its clients in the simulator.

Nodes, faults, the operator, the checks of Raft and of the history, and the page of a run are the
simulator's. Clients call through the code of a real embedded node.

| module | what it is |
|---|---|
| `simulation`, `subject` | the public entry with its report of a failure, and what it is given |
| `world` | one run |
| `clients`, `calls`, `virtual_loop` | the program's clients, their history, and their asyncio |
| `steps`, `inspector` | each step of the class on each node, and the checks of it |
| `frozen_copies`, `local_inputs` | what a step has changed, and whether it has read the clock |
| `other_processes`, `replayer` | the same log under other hash seeds |
"""
