"""How Quorate checks itself. It is for developers, and for users who want evidence.

| directory | command | what it does |
|---|---|---|
| `swarm` | `quorate swarm` | runs thousands of simulated clusters, or shows one on a web page |
| `torture` | `quorate torture` | breaks networks, disks and processes of real servers under load |
| `demo` | `quorate demo` | kills real servers under load, then checks every write |

docs/internals/testing.md explains what each command checks.
"""
