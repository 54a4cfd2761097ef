"""What a client's library does in an outage, and when the proxy therefore has to answer.

`habits` learns the library, and `deadlines` limits each wait. `resends` recognizes a second
attempt. `handshakes` and `checks` let a client connect without a node.
"""
