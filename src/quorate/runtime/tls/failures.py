"""Explains why a TLS handshake failed, for a node's log or a client's error message.

For a rejected certificate, Python provides OpenSSL's error code but not the certificate itself. The
advice therefore lists the usual mistakes behind each code. `chains.Diagnosis` can be exact, because
it examines the node's own files.
"""

import enum
import ssl


class Distrust(enum.Enum):
    """The reasons for rejecting a certificate, with their codes from OpenSSL's x509_vfy.h."""

    TIME = (9, 10)
    UNKNOWN_AUTHORITY = (2, 7, 18, 19, 20, 21)
    NO_AUTHORITY = (24, 25, 32, 79)  # its signer may not sign: 24 up to OpenSSL 1.1, then 79
    REVOKED = (23,)
    REVOCATION_LIST = (3, 8, 11, 12)  # missing, badly signed, not yet valid, expired
    PURPOSE = (26,)
    HOST_NAME = (62,)
    IP_ADDRESS = (64,)
    WEAK = (66, 67, 68)
    OTHER = (1,)

    @classmethod
    def of(cls, error: ssl.SSLCertVerificationError) -> Distrust:
        return next((kind for kind in cls if error.verify_code in kind.value), cls.OTHER)


_OTHER_NAME = (
    "connect to a name or address that the certificate holds. A server at a new address needs a "
    "new certificate, which `quorate cert node` makes for a node"
)
_ADVICE = {
    Distrust.TIME: "renew it, or correct the clock of this machine. The certificate of an "
    "authority above it may be the one that is out of date",
    Distrust.UNKNOWN_AUTHORITY: "it needs the signature of an authority that this node trusts, and "
    "the certificates of intermediate authorities in its file",
    Distrust.NO_AUTHORITY: "each authority above it needs basicConstraints CA:TRUE, the key usage "
    "keyCertSign, and a pathlen that allows those below it",
    Distrust.REVOKED: "replace it, and its key",
    Distrust.REVOCATION_LIST: "this node needs a current list of revocations from each authority",
    Distrust.PURPOSE: "a node's certificate has to allow both serverAuth and clientAuth, and a "
    "client's has to allow clientAuth",
    Distrust.HOST_NAME: _OTHER_NAME,
    Distrust.IP_ADDRESS: f"{_OTHER_NAME}. An address counts only as IP:, not as DNS: or CN",
    Distrust.WEAK: "it and its authorities need SHA-256, and EC or RSA with 2048 bits",
    Distrust.OTHER: "replace it",
}
_ADVICE_TO_CLIENT = _ADVICE | {
    Distrust.UNKNOWN_AUTHORITY: "name the certificate of the authority that has signed it, or add "
    "the intermediate authorities to the server's certificate file",
    Distrust.REVOCATION_LIST: "this client needs a current list of revocations from its authority",
    Distrust.PURPOSE: "a server's certificate has to allow serverAuth",
}
_ADVICE_ON_ALERT = {
    "unknown ca": "give the other side the authority that has signed it, or add the intermediate "
    "authorities to its file",
    "certificate expired": "renew it, or correct the clock of the other side",
    "certificate revoked": _ADVICE[Distrust.REVOKED],
    "unsupported certificate": "its extended key usage has to allow clientAuth, and for a node "
    "serverAuth too",
    "bad certificate": "it may lack the name that the other side has connected to, or a clock is "
    "wrong",
}
_NO_TLS = {"WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG"}


def is_about_certificate(error: ssl.SSLError) -> bool:
    """Whether one side does not trust the certificate of the other."""
    reason = _reason(error)
    return "CERTIFICATE" in reason or reason.endswith(("ALERT_UNKNOWN_CA", "ALERT_DECRYPT_ERROR"))


def advice_on_distrust(error: ssl.SSLCertVerificationError) -> str:
    """Returns advice for the operator of a node that has rejected a certificate."""
    return _ADVICE[Distrust.of(error)]


def describe_failure(error: ssl.SSLError) -> str:
    """Describes a TLS failure on a node. The same cause always gives the same text."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return _distrust(error, _ADVICE)
    if _reason(error) == "PEER_DID_NOT_RETURN_A_CERTIFICATE":
        return "it has no certificate"
    reason = _words(_reason(error) or str(error.strerror))
    return _refusal(error, "node") or f"TLS has failed ({reason})"


def tls_problem(error: BaseException | None) -> str:
    """Returns why a client cannot use TLS with a server; empty if another attempt may succeed."""
    if not isinstance(error, ssl.SSLError):
        return ""
    if isinstance(error, ssl.SSLCertVerificationError):
        return _distrust(error, _ADVICE_TO_CLIENT)
    if _reason(error) in _NO_TLS:
        return "it does not speak TLS"
    alert = _alert(error)
    if alert == "certificate required":
        return "it asks for a certificate of the client"
    if alert in {"handshake failure", "protocol version"}:
        return f"it refuses the TLS handshake ({alert})"
    return _refusal(error, "client")


def _distrust(error: ssl.SSLCertVerificationError, advice: dict[Distrust, str]) -> str:
    reason = error.verify_message.rstrip(".")
    return f"its certificate is not trusted ({reason}): {advice[Distrust.of(error)]}"


def _refusal(error: ssl.SSLError, own_role: str) -> str:
    """Describes the other side's alert about this side's certificate; empty for other errors."""
    alert = _alert(error)
    if "certificate" not in alert and alert != "unknown ca":
        return ""
    refusal = f"it does not trust the certificate of this {own_role} ({alert})"
    return f"{refusal}: {_ADVICE_ON_ALERT[alert]}" if alert in _ADVICE_ON_ALERT else refusal


def _reason(error: ssl.SSLError) -> str:
    return getattr(error, "reason", None) or ""


def _alert(error: ssl.SSLError) -> str:
    return _words(_reason(error).partition("_ALERT_")[2])


def _words(constant: str) -> str:
    return constant.lower().replace("_", " ")
