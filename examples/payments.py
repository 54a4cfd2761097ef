"""A worker that pays each invoice in a queue once. Run as many as you like.

python payments.py WORKER_NAME https://provider.example/payments
"""

import contextlib
import sys
import urllib.error
import urllib.request
from http import HTTPStatus

from quorate import Clerk, CommandError, NotPendingError

worker, provider_url = sys.argv[1:]
RETRY_AFTER_S = 10


def pay(number, cents):
    """Pays an invoice and returns the receipt. A retry only returns the original receipt."""
    headers = {"Idempotency-Key": f"invoice-{number.decode()}"}
    request = urllib.request.Request(provider_url, b"cents=" + cents, headers)  # noqa: S310
    try:
        with urllib.request.urlopen(request, timeout=5) as response:  # noqa: S310
            return response.read()
    except urllib.error.HTTPError as error:
        if error.code == HTTPStatus.PAYMENT_REQUIRED:
            return b"declined"
        raise


def settle(clerk, entry):
    number = entry.fields[b"number"]
    receipt = clerk.hash("receipts").get(number)  # outlives the provider's idempotency keys
    if receipt is None:
        receipt = pay(number, entry.fields[b"cents"])

    def record(t):
        t.hash("receipts").put(number, receipt)
        t.stream("invoices").acknowledge("payers", entry.id)
        t.stream("invoices").remove(entry.id)

    with contextlib.suppress(NotPendingError):  # another worker has settled it meanwhile
        clerk.transaction(record)


with Clerk() as clerk:
    invoices = clerk.stream("invoices")
    try:
        invoices.create_group("payers")
    except CommandError as error:
        if not str(error).startswith("BUSYGROUP"):  # another worker has created it
            raise
    cursor = None
    while True:
        # Prefer an invoice that a worker left unfinished. Otherwise, take a new one.
        abandoned, cursor, _ = invoices.claim(
            "payers", worker, idle=RETRY_AFTER_S, start=cursor or "0", limit=1
        )
        for entry in abandoned or invoices.read_group("payers", worker, limit=1, wait=1):
            try:
                settle(clerk, entry)
            except OSError as error:  # paid or not, the invoice stays pending and is retried
                print(f"invoice {entry.fields[b'number'].decode()}: {error}", file=sys.stderr)
