"""Suggests command-line options that fix an authentication, permission or TLS error."""

from quorate.client.connection.environment import PASSWORD_VARIABLE

ACCESS_ADVICE = {
    "NOAUTH": f"give --password-file, or set {PASSWORD_VARIABLE}",
    "WRONGPASS": f"check --user, and --password-file or {PASSWORD_VARIABLE}",
    "NOPERM User call_password ": "that password only allows calls of the class: give the nodes' "
    "admin_password",
    "NOPERM": "give another --user, or allow it with ACL SETUSER",
    "accepts only TLS": "give --tls-dir, --ca or --tls",
    "does not speak TLS": "leave out --tls-dir, --ca, --tls and rediss://",
    "authority that has signed it": "give --tls-dir or --ca; if the node has --tls-public-cert, "
    "give --tls instead",
    "asks for a certificate": "give --cert and --key",
}
"""The advice for an error that contains each text. The first match applies."""


def with_advice(refusal: object) -> str:
    """Returns the text of an access error, followed by the options that would fix it."""
    text = str(refusal)
    advice = next((advice for sign, advice in ACCESS_ADVICE.items() if sign in text), None)
    return text if advice is None else f"{text.rstrip('.')} ({advice})"
