"""The authentication walk-through."""

import pytest

pytestmark = [pytest.mark.acceptance, pytest.mark.process]


def prepared(t):
    t.etcd("--bcrypt-cost=4")
    for line in (
        "role add root",
        "role add admin",
        "role add usr",
        "role grant-permission admin readwrite --prefix=true /",
        "role grant-permission usr read --prefix=true /",
        "user add root:123456",
        "user add admin:123456",
        "user add usr:123456",
        "user grant-role root root",
        "user grant-role admin admin",
        "user grant-role usr usr",
    ):
        t.run("./etcdctl " + line)


def test_enable_needs_root(t):
    """auth enable before there is a root user: an error."""
    t.etcd("--bcrypt-cost=4")
    t.run("./etcdctl auth enable", "", "Error: etcdserver: root user does not exist", rc="fail")
    t.run("./etcdctl put foo bar", "OK")
    t.run("./etcdctl user add root:123456")
    t.run("./etcdctl role add root")
    t.run("./etcdctl user grant-role root root")
    t.run("./etcdctl auth enable", "Authentication Enabled")
    t.run("./etcdctl put foo bar", "", "Error: etcdserver: user name is empty", rc="fail")


def test_roles_and_users(t):
    """role add, role grant-permission ... --prefix=true /, user add name:password, user
    grant-role."""
    prepared(t)
    r = t.run("./etcdctl role get admin").out
    t.check("KV Read:" in r and "KV Write:" in r and r.count("[/, 0) (prefix /)") == 2, r)
    r = t.run("./etcdctl role get usr").out
    t.check(r.count("[/, 0) (prefix /)") == 1, r)
    t.run("./etcdctl role list", lines="admin\nroot\nusr")
    t.run("./etcdctl user list", lines="admin\nroot\nusr")
    t.run("./etcdctl user get usr", "User: usr\nRoles: usr")


def test_permissions(t):
    """--user=admin:123456 put foo bar -> permission denied; put /foo bar -> OK; usr may only
    read."""
    prepared(t)
    t.run("./etcdctl auth enable", "Authentication Enabled")
    t.run(
        "./etcdctl --user=admin:123456 put foo bar",
        "",
        "Error: etcdserver: permission denied",
        rc="fail",
    )
    t.run("./etcdctl --user=admin:123456 put /foo bar", "OK")
    t.run("./etcdctl --user=usr:123456 get /foo", "/foo\nbar")
    t.run(
        "./etcdctl --user=usr:123456 put /foo bar_new",
        "",
        "Error: etcdserver: permission denied",
        rc="fail",
    )
    t.run("./etcdctl --user=root:123456 put foo bar", "OK")


def test_without_user(t):
    """once enabled, a request without --user fails; a wrong password too; root can switch it
    off."""
    prepared(t)
    t.run("./etcdctl auth enable")
    t.run("./etcdctl get /foo", "", "Error: etcdserver: user name is empty", rc="fail")
    r = t.run("./etcdctl --user=admin:wrong get /foo", "", rc="fail")
    t.check("authentication failed, invalid user ID or password" in r.err, repr(r))
    t.run("./etcdctl --user=root:123456 auth disable", "Authentication Disabled")
    t.run("./etcdctl put foo bar", "OK")
