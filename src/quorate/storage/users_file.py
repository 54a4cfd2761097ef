"""Keeps a copy of the last known user accounts on disk, for checking logins after a restart.

A restarted node applies its log only once a leader has said how much of it is committed. Until
then, the node checks logins against this copy. The file contains a four-byte CRC32C, followed by
the users in the snapshot encoding. The file is optional: the log and snapshot also hold the users.
"""

import msgspec

from quorate.codec import crc32c
from quorate.codec.errors import DECODER_ERRORS, DecodeError
from quorate.kv.acl.users import Users
from quorate.storage.disk import Disk, read_file, replace_file

FILE_NAME = "users"
_CHECKSUM_BYTES = 4

_decoder = msgspec.msgpack.Decoder(Users)


def save_users(disk: Disk, users: Users) -> None:
    """Replaces the copy, durably."""
    replace_file(disk, FILE_NAME, encode_users(users))


def encode_users(users: Users) -> bytes:
    """Returns the content of the file."""
    data = msgspec.msgpack.encode(users)
    return crc32c.value(data).to_bytes(_CHECKSUM_BYTES) + data


def load_users(disk: Disk) -> Users | None:
    """Returns the copy; None if there is none.

    Raises:
        DecodeError: it is damaged.
    """
    if FILE_NAME not in disk.names():
        return None
    content = read_file(disk, FILE_NAME)
    return decode_users(content, disk.location(FILE_NAME))


def decode_users(content: bytes, location: str) -> Users:
    """Decodes the content of the file, or raises `DecodeError`; `location` names it in errors."""
    data = content[_CHECKSUM_BYTES:]
    problem = f"{location} is damaged"
    if crc32c.value(data) != int.from_bytes(content[:_CHECKSUM_BYTES]):
        raise DecodeError(problem)
    try:
        return _decoder.decode(data)
    except DECODER_ERRORS as error:
        raise DecodeError(problem) from error
