"""The dashboard's checks on objects of Kubernetes, collections and histories. dashboard.py runs them."""

import base64
import json
import urllib.request

import browser
import resp
from browser import expect
from cluster import Node
from harness import check


def request(node, path, method="GET", body=None):
    made = urllib.request.Request(f"http://{node.address}/v1/buckets/{path}", method=method, data=body)
    with urllib.request.urlopen(made, timeout=10) as answer:
        return json.load(answer)


def create_with_history(node, bucket):
    request(node, bucket, "PUT", b'{"history_ms": 3600000}')


def put(node, path, value):
    return request(node, path, "PUT", value)["version"]


def values(node, bucket):
    return {entry["key"]: entry["value"] for entry in request(node, f"{bucket}/keys")["entries"]}


def field(number, *parts):
    """Encodes a field of protobuf with fewer than 128 bytes."""
    content = b"".join(parts)
    return bytes([number << 3 | 2, len(content)]) + content


def secret(password):
    metadata = field(1, field(1, b"db"), field(12, field(1, b"last-applied"), field(2, password)))
    data = field(2, field(1, b"<b>password</b>"), field(2, password))
    return b"k8s\0" + field(1, field(1, b"v1"), field(2, b"Secret")) + field(2, metadata, data)


def key_row(user, name):
    return user.page.get_by_role("treeitem").filter(has=user.page.get_by_text(name, exact=True))


def objects(user, node):
    page = user.page
    create_with_history(node, "plane")
    first = put(node, "plane/keys/db", secret(b"hunter1"))
    put(node, "plane/keys/db", secret(b"hunter2"))
    put(node, "plane/keys/widget?ttl=2h", b'{"apiVersion":"a/v1","kind":"Widget","metadata":{"name":"w"},"size":3}')
    user.go("#/data/plane?key=db")
    expect(key_row(user, "db")).to_contain_text(browser.text(r"Secret\d+\sB"))
    expect(key_row(user, "widget")).to_contain_text("leftWidget")
    expect(user.value()).to_contain_text("<b>password</b>: (hidden, 7 bytes)")
    expect(page.locator(".versions ins").last).to_have_text("data.<b>password</b>: (hidden, 7 bytes)")
    expect(user.button("Hex")).to_be_disabled()
    expect(user.button("Edit")).to_have_count(0)
    user.press(f"Restore version {first}")
    expect(user.dialog()).to_contain_text("hidden")
    check("hunter" not in page.content(), "a Secret is hidden in its value, its versions and a restore")
    user.press("Cancel", user.dialog())

    user.button("Show secret").first.click()
    expect(user.value()).to_contain_text("<b>password</b>: hunter2")
    expect(page.locator(".versions del").last).to_contain_text("hunter1")
    user.press("Hex")
    for width in (1100, 400):
        page.set_viewport_size({"width": width, "height": 860})
        expect(user.value()).to_contain_text("000008")
        expect(user.value()).to_have_css("white-space", "pre")
        check(user.value().evaluate("it => it.scrollWidth <= it.clientWidth"), f"a hex dump fits into {width} px")
    page.set_viewport_size({"width": 1280, "height": 860})
    user.button("Hide secret").first.click()
    expect(page.locator("main")).not_to_contain_text("hunter")
    user.go("#/data/plane?key=widget")
    expect(user.value()).to_contain_text("size: 3")
    user.press("Edit")
    put(node, "plane/keys/widget", secret(b"hunter3"))
    user.press("Save")
    expect(page.get_by_label("The other value")).to_contain_text("hidden")
    user.press("Keep theirs")
    expect(user.value()).to_contain_text("hidden")
    check("hunter" not in page.content(), "a Secret is shown on request, and is hidden in a conflict")


def collections(user, node):
    table = user.page.get_by_role("table", name="Elements")
    client = resp.Connection(node.address)
    client.call("HSET", "person", "name", "Ada", "<i>age</i>", "36")
    user.go("#/data/default?key=person")
    expect(key_row(user, "person")).to_contain_text("hash2 items")
    user.press("Edit name")
    client.call("HSET", "person", "<i>age</i>", "37")
    user.answer("Save", value="Grace")
    user.press("Edit <i>age</i>")
    client.call("HSET", "person", "<i>age</i>", "38")
    user.fill(value="40")
    user.press("Save", user.dialog())
    expect(user.dialog().get_by_role("alert")).to_contain_text("somebody else has changed")
    user.press("Cancel", user.dialog())
    expect(table).to_contain_text("<i>age</i>38")
    expect(table).to_contain_text("nameGrace")
    user.press("Add")
    user.answer("Add", field="city", value="London")
    # The new row moves the others.
    expect(table).to_contain_text("cityLondon")
    user.press("Remove name")
    user.answer("Remove")
    expect(table.locator("tbody td:first-child")).to_have_text(["<i>age</i>", "city"])
    check(True, "a hash is edited, but not over another client's change of the same field")

    client.call("ZADD", "scores", "1", "ada", "2", "bob")
    user.go("#/data/default?key=scores")
    user.press("Edit ada")
    user.answer("Save", score="2.5")
    expect(table.locator("tbody td:first-child")).to_have_text(["bob", "ada"])

    for number in range(1, 61):
        client.call("XADD", "events", f"{number}-0", "number", str(number))
    client.call("XGROUP", "CREATE", "events", "mailers", "0")
    user.go("#/data/default?key=events")
    first = table.locator("tbody tr").first
    expect(first).to_contain_text("number: 60")
    expect(user.page.get_by_role("table", name="Groups", exact=True)).to_contain_text("mailers")
    user.press("Add")
    user.answer("Add", fields="url: http://a\nsize: 1")
    expect(first).to_contain_text("url: http://a")
    user.press("Older")
    user.press("Remove 11-0")
    user.answer("Remove")
    expect(table).not_to_contain_text("11-0")
    check(True, "a stream begins with its newest entry, and is edited")


def deleted_keys(user, node):
    create_with_history(node, "notes")
    for key in ("cleared", "back"):
        put(node, f"notes/keys/{key}", b"old")
    request(node, "notes/keys?all=true", "DELETE")
    for key in ("back", "%3Cb%3Egone"):
        put(node, f"notes/keys/{key}", b"new")
    request(node, "notes/keys/%3Cb%3Egone", "DELETE")
    user.go("#/data/notes")
    user.press("Recover keys")
    names = user.dialog().locator("li .mono")
    expect(names).to_have_text(["<b>gone", "cleared"])
    user.dialog().get_by_role("searchbox").fill("ear")
    names.filter(has_text="cleared").click()
    expect(user.page.locator(".versions")).to_contain_text("deleted with all keys")
    check(True, "deleted keys are found, and open with their versions")


def preview(user, version):
    user.press("Revert")
    user.fill(to=str(version))
    user.press("Show the changes", user.dialog())
    expect(user.dialog()).to_contain_text(f"Revert to version {version}?")


def revert(user, node):
    create_with_history(node, "setup")
    empty = request(node, "setup")["history"]["version"]
    for key in ("changed", "contested", "deleted", "same"):
        put(node, f"setup/keys/{key}", b"good")
    good = put(node, "setup/keys/secret", secret(b"hunter1"))
    for key in ("added", "changed", "contested"):
        put(node, f"setup/keys/{key}", b"bad")
    put(node, "setup/keys/secret", secret(b"hunter2"))
    request(node, "setup/keys/deleted", "DELETE")
    request(node, "setup/protection", "PUT", b"")
    before = values(node, "setup")

    user.go("#/data/setup")
    preview(user, empty)
    expect(user.dialog().get_by_role("alert")).to_contain_text("would leave it empty")
    expect(user.button("Revert", user.dialog())).to_be_disabled()
    user.press("Cancel", user.dialog())
    preview(user, good)
    expect(user.dialog()).to_contain_text("1 to come back, 3 to change, 1 to delete")
    user.dialog().locator("summary", has_text="secret").click()
    expect(user.dialog()).to_contain_text("(hidden, 7 bytes)")
    check("hunter" not in user.page.content(), "the preview of a revert hides a Secret")
    check(values(node, "setup") == before, "a revert shows its changes first, and does not empty a protected bucket")
    put(node, "setup/keys/contested", b"theirs")
    user.press("Revert 5 keys", user.dialog())
    expect(user.dialog()).to_contain_text("Somebody has changed or locked 1 key meanwhile, such as contested")
    user.press("Close", user.dialog())
    expected = {"changed": "good", "contested": "theirs", "deleted": "good", "same": "good"}
    expected["secret"] = {"base64": base64.b64encode(secret(b"hunter1")).decode()}
    check(values(node, "setup") == expected, "a revert keeps what somebody has changed since its preview")


def key_of_a_folder(user: browser.User, node: Node) -> None:
    """Consul and APISIX store a key with the name of each folder."""
    request(node, "folders", "PUT", b"{}")
    for key in ("billing/pool", "checkout/", "checkout/pool"):
        put(node, f"folders/keys/{key}", b"1")
    user.go("#/data/folders?split=%2F&key=checkout%2Fpool")
    expect(user.page.get_by_role("treeitem")).to_contain_text(["billing/", "checkout/", "(the prefix itself)", "pool"])
    check(True, "an open folder keeps its row beside the key of its name")


def run(user, node):
    for part in (objects, collections, deleted_keys, revert, key_of_a_folder):
        part(user, node)
