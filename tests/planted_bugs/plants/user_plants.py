"""Planted bugs of users and permissions."""

from quorate.kv.acl.user_table import UserTable
from quorate.kv.acl.users import FIRST_USERS
from quorate.kv.formats import snapshot as sections
from quorate.node.features.logins.authorizer import Authorizer
from quorate.node.features.logins.logins import Logins


def only_the_receiving_node_checks(patches):
    """Nothing is checked where a command takes effect."""
    patches.setattr(UserTable, "must_check", lambda *_: False)


def login_without_read_index(patches):
    """A login is final by the users that its node happens to know."""
    review = Logins.review
    patches.setattr(Authorizer, "_admits_login", lambda *_: True)
    patches.setattr(
        Logins, "review", lambda self, state, **_: review(self, state, is_confirmed=True)
    )


def refusal_without_read_index(patches):
    """A node refuses a command by the users that it happens to know."""
    admits = Authorizer._admits

    def check_first(self, *call):
        self.check(*call)
        return admits(self, *call)

    patches.setattr(Authorizer, "_admits", check_first)


def snapshot_lacks_users(patches):
    """Digests lack them too, so that the clients or the data have to show it."""
    snapshot, digest = sections.snapshot, sections.digest
    patches.setattr(
        sections, "snapshot", lambda keyspace, _, **how: snapshot(keyspace, FIRST_USERS, **how)
    )
    patches.setattr(sections, "digest", lambda keyspace, _: digest(keyspace, FIRST_USERS))
