"""Runs a program's replicated class and its clients in the simulator.

Nodes, faults, the operator, the checks of Raft and of the history, and the page of a run are the
simulator's. Clients call through the code of a real embedded node.

| module | what it is |
|---|---|
| `simulation`, `subject`, `report` | the public entry, what it is given, and a failure as text |
| `world`, `servers` | one run, and the servers that run the program in it |
| `clients`, `calls`, `virtual_loop` | the program's clients, their history, and their asyncio |
| `steps`, `inspector` | each step of the class on each node, and the checks of it |
| `pictures`, `local_inputs` | what a step has changed, and whether it has read the clock |
| `other_processes`, `replayer`, `importing` | the same log under other hash seeds |
"""
