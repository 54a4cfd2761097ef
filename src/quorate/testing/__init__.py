"""The tools that test Quorate and check its guarantees. Servers and clients never import it.

| folder | command | what it does |
|---|---|---|
| `simulator` | | runs whole clusters in virtual time, with faults drawn from a seed |
| `swarm` | `quorate swarm` | runs thousands of simulated clusters, draws one on a page |
| `lab` | `quorate lab` | runs the course's tests over the production code |
| `torture` | `quorate torture` | breaks networks, disks and processes of real servers under load |
| `demo` | `quorate demo` | kills real servers under load, then checks every write |
| `checker` | `quorate check` | decides whether a recorded history is linearizable |

`simulator` and `checker` are libraries that the others use. docs/internals/testing.md explains what
each tool checks.
"""
