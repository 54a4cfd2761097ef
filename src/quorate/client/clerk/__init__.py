"""`Clerk` and `AsyncClerk`: Quorate's native client API, for threads and for asyncio.

This package contains the public classes, including transactions, collection handles, locks,
subscriptions and change feeds. The retry and session logic is in `client.core.clerk`.
"""
