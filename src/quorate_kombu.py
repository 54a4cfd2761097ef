"""Lets a broker URL select Quorate's transport, as in `quorate+redis://db1:7001/0`.

A URL can select only a transport that is in kombu's table of aliases, and kombu has no entry point
for that table. It does load the entry points for serializers before Celery reads any URL. So this
module is installed as a serializer that can neither encode nor decode.

Every process that imports kombu runs this module, even if it does not use Quorate. That is why
the module is outside the package `quorate`, imports nothing of it, and only adds a name.
"""

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_NAME = "quorate"
NO_SERIALIZER = (None, None, "application/x-quorate-unused")
"""The encoder, decoder and content type that kombu expects from the entry point."""

TRANSPORT_ALIASES[TRANSPORT_NAME] = "quorate.celery:Transport"
