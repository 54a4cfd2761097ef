"""`Clerk` and `AsyncClerk`, with their transactions and the handles of collections."""
