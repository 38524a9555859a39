"""Tests the dashboard of three nodes under load in Chromium: every view and every action. Kills a
node while the page is open, and then the node that serves the page. `--pictures DIRECTORY` takes
the pictures of docs/dashboard.md instead.
"""

import argparse
import json
import os
import pathlib
import statistics
import subprocess
import time
import urllib.error
import urllib.request

import browser
import dashboard_data
import pictures
import resp
import sample_data
from browser import User, expect
from cluster import PROGRAM, Cluster, Node, free_ports
from harness import Failed, check, note, run_scenario

SECONDS_MAX = 240
READY_WITHIN_S = 30
VISITS = 7
FIRST_VIEW_FILES = {"/v1/caller", "/v1/overview", "/dashboard/icon.svg"}
FIRST_VIEW_MS = 300
# Allows for a browser that waits for CPU time on a busy machine.
FIRST_VIEW_MS_MAX = 3_000
LOAD = ["--clients", "8", "--rate", "400", "--key-count", "2000", "--puts", "30", "--duration", "900s"]
IDLE_S = 10
CPU_MAX = 0.01


def request(node, path, method="GET", body=None, **headers):
    made = urllib.request.Request(f"http://{node.address}/{path}", method=method, data=body, headers=headers)
    with urllib.request.urlopen(made, timeout=10) as answer:
        return answer.read()


def until_ready(nodes):
    deadline = time.monotonic() + READY_WITHIN_S
    for node in nodes:
        while True:
            try:
                request(node, "readyz")
                break
            except OSError:
                if time.monotonic() > deadline:
                    raise Failed(f"{node.name} is not ready after {READY_WITHIN_S} s") from None
                time.sleep(0.1)


def start_load(cluster, directory, cleanup):
    sample_data.put(f"http://{cluster.nodes[0].address}/v1/buckets/carts", b"")
    servers = ",".join(node.address for node in cluster.nodes)
    command = [PROGRAM, "bench", "--server", servers, "--bucket", "carts", *LOAD]
    with (directory / "load.log").open("wb") as log:
        load = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    cleanup.callback(load.wait)
    cleanup.callback(load.kill)
    return load


def first_view(chromium, node, when):
    """Measures the first view of new visitors with empty caches."""
    times, files = [], set()
    for _ in range(VISITS):
        user = User(chromium, node.address)
        # Let the browser finish closing the last window and opening this one.
        time.sleep(0.5)
        user.open()
        times.append(user.first_view_ms())
        files.update(user.files())
        user.leave()
    typical = statistics.median(times)
    note(f"{when}, the first view is painted after {typical:.0f} ms (goal: {FIRST_VIEW_MS} ms), fastest {min(times):.0f} ms, "
         f"slowest {max(times):.0f} ms; load average {os.getloadavg()[0]:.1f}")
    check(typical <= FIRST_VIEW_MS_MAX, f"{when}, the first view appears quickly")
    files = {path for path in files if not (path.startswith("/dashboard/") and path.endswith(".js"))}
    check(files == FIRST_VIEW_FILES, f"{when}, the first view loads only the page's modules and {', '.join(sorted(files))}")


def overview(user):
    user.open()
    user.sees("All 3 nodes are alive")
    page = user.page
    for title in ["Operations", "Latency of reads", "Latency of writes"]:
        chart = page.locator("article", has_text=title)
        expect(chart.locator("dd").first).to_have_text(browser.text(r"^[\d,.]*[1-9]"))
        chart.locator(".plot").hover()
        expect(chart.locator("h2 .note")).to_have_text(browser.text("ago"))
        page.mouse.move(0, 0)
    leads = page.locator(".map .leads")
    check(leads.count() == 17, "charts have data, and every group has one leader")
    expect(page.locator(".events li").first).to_be_visible()


def keyboard_shortcuts(user):
    page = user.page
    for key, title in [("2", "Buckets"), ("3", "Members"), ("1", "Nodes")]:
        page.keyboard.press(key)
        user.sees(title)
    page.keyboard.press("?")
    expect(user.dialog()).to_contain_text("Light or dark")
    page.keyboard.press("Escape")
    expect(user.dialog()).to_have_count(0)
    paper = "getComputedStyle(document.body).backgroundColor"
    before = page.evaluate(paper)
    page.keyboard.press("t")
    changed = page.evaluate(paper) != before
    page.keyboard.press("t")
    check(changed and page.evaluate(paper) == before, "keys change the view and the theme")


def data(user, node):
    page = user.page
    user.go("#/data")
    user.press("New bucket")
    user.answer("Create", name="letters", ttl="7d", size="64")
    user.says("Created letters")
    for key, value in [("a/1", '{"to": "Ada"}'), ("a/2", "two"), ("b", "three")]:
        user.press("New key")
        user.answer("Create", key=key, value=value)
    user.press("New key")
    user.fill(key="b", value="four")
    user.press("Create", user.dialog())
    expect(user.dialog()).to_contain_text("exists already")
    user.press("Cancel", user.dialog())
    check(True, "a bucket and its keys are created, and an existing key is refused")

    tree = page.get_by_role("tree")
    folder = tree.get_by_role("treeitem").first
    folder.focus()
    page.keyboard.press("ArrowRight")
    expect(folder).to_have_attribute("aria-expanded", "true")
    page.keyboard.press("ArrowDown")
    page.keyboard.press("Enter")
    expect(user.value()).to_have_text('{\n  "to": "Ada"\n}')
    expect(page.locator(".json-name")).to_have_text('"to"')
    user.press("Hex")
    expect(user.value()).to_contain_text("7b 22 74 6f")
    user.press("Text")
    expect(user.value()).to_have_text('{"to": "Ada"}')
    check(True, "the tree opens by keyboard, and a value is shown as text, JSON and bytes")

    page.keyboard.press("e")
    field = page.get_by_label("Value as Text")
    field.fill("mine")
    request(node, "v1/buckets/letters/keys/a/1", "PUT", b"theirs")
    user.press("Save")
    expect(page.get_by_role("alert")).to_contain_text("somebody else was faster")
    expect(page.get_by_label("The other value")).to_have_text("theirs")
    check(request(node, "v1/buckets/letters/keys/a/1") == b"theirs", "an edit does not overwrite a newer value")
    user.press("Save mine")
    expect(user.value()).to_have_text("mine")
    request(node, "v1/buckets/letters/keys/a/1", "PUT", b"later")
    expect(user.value()).to_have_text("later")
    check(True, "the user can overwrite it, and the page shows later changes")

    path = "v1/buckets/letters/keys/a/1"
    numbers = b'[1234567890123456789,1.10,"a, \\":"]'
    for form, value, shown, change, saved in [
        ("JSON", numbers, "1234567890123456789", ("1.10", "2.20"), numbers.replace(b"1.10", b"2.20")),
        ("JSON", b'{"same": true}', "same", None, b'{"same": true}'),
        ("Text", b"one\r\ntwo", "two", ("two", "two\nthree"), b"one\r\ntwo\r\nthree"),
    ]:
        request(node, path, "PUT", value)
        user.press(form)
        expect(user.value()).to_contain_text(shown)
        user.press("Edit")
        if change:
            field = page.get_by_role("textbox", name=f"Value as {form}")
            field.fill(field.input_value().replace(*change))
        user.press("Save")
        expect(user.button("Edit")).to_be_visible()
        check(request(node, path) == saved, f"an edit as {form} keeps what the user did not change")

    with page.expect_download() as download:
        user.press("Download")
    check(pathlib.Path(download.value.path()).read_bytes() == saved, "a value is downloaded with its exact bytes")
    user.press("Edit")
    field.fill("unsaved")
    for leave in [lambda: field.press("Escape"), page.get_by_role("link", name="Overview").click]:
        leave()
        expect(user.dialog()).to_contain_text("Discard your changes?")
        user.press("Cancel", user.dialog())
        expect(field).to_have_value("unsaved")
        expect(page).to_have_url(browser.text("letters"))
    user.press("Cancel")
    user.answer("Discard")
    check(request(node, path) == saved, "an edit is discarded only after a question")
    page.get_by_role("searchbox").fill("*/?")
    user.sees("2 keys match")
    expect(tree.get_by_role("treeitem")).to_have_count(2)
    page.get_by_role("searchbox").fill("")
    expect(tree.get_by_role("treeitem")).to_have_count(4)

    user.press("Delete")
    request(node, path, "PUT", b"unseen")
    expect(page.locator("pre")).to_have_text("unseen")
    user.press("Delete", user.dialog())
    expect(user.dialog().get_by_role("alert")).to_contain_text("changed this key")
    user.press("Cancel", user.dialog())
    check(request(node, path) == b"unseen", "a value that changed behind the prompt is not deleted")

    user.press("Time to live")
    user.answer("Set", ttl="2h")
    expect(page.locator(".facts")).to_contain_text(browser.text(r"expires in (2\sh|1\sh\s59\smin)"))
    user.press("Delete")
    user.answer("Delete")
    expect(tree).not_to_contain_text("a/1")
    check(True, "a key gets a time to live and is deleted")

    page.keyboard.press("/")
    page.keyboard.type("a")
    expect(tree.get_by_role("treeitem")).to_have_count(1)
    user.press("Delete keys")
    user.answer("Delete 1 key")
    expect(tree).to_contain_text("No key begins like this")
    left = json.loads(request(node, "v1/buckets/letters/keys?keys_only=true"))["entries"]
    check([entry["key"] for entry in left] == ["b"], "keys are deleted by prefix, after a prompt that counts them")
    user.press("Drop the bucket")
    user.answer("Drop the bucket", typed="letters")
    expect(user.row("letters")).to_have_count(0)
    check(True, "a bucket is dropped")


def versions(user, node):
    user.go("#/data")
    user.press("New bucket")
    user.answer("Create", name="drafts", history="7d")
    user.says("Created drafts")
    path = "v1/buckets/drafts/keys/plan"
    first, *_ = [json.loads(request(node, path, "PUT", b"same\n<b>%d</b>" % n))["version"] for n in range(12)]
    user.go("#/data/drafts?key=plan")
    listed = user.page.locator(".versions")
    expect(listed).to_contain_text("<b>10</b>")
    request(node, path, "DELETE")
    expect(listed).to_contain_text("deleted")
    user.press("Older")
    user.press(f"Restore version {first}")
    expect(user.dialog()).to_contain_text("<b>0</b>")
    user.answer("Restore")
    expect(user.value()).to_have_text("same\n<b>0</b>")
    check(request(node, path) == b"same\n<b>0</b>", "a deleted key shows its versions, and one is restored")


def elements(user: User, node: Node) -> None:
    client = resp.Connection(node.address)
    client.call("RPUSH", "jobs", *(f"<b>{number}</b>" for number in range(70)))
    user.go("#/data/default?key=jobs")
    user.sees("list with 70 elements")
    user.press("Next")
    client.call("RPUSH", "jobs", "<i>last</i>")
    expect(user.page.locator(".elements")).to_contain_text("<b>69</b>EditRemove70<i>last</i>")
    user.sees("list with 71 elements")
    user.press("Delete")
    user.answer("Delete")
    user.says("Deleted")
    is_gone = client.call("EXISTS", "jobs") == (":", b"0")
    check(is_gone, "a list shows its elements in pages, follows a push, and is deleted")


def dropped_bucket(chromium, node):
    """Has a separate user, because the browser reports the missing bucket in the console."""
    request(node, "v1/buckets/brief", "PUT", b"")
    request(node, "v1/buckets/brief/keys/a%E2%80%AEb", "PUT", b"old")
    user = User(chromium, node.address)
    user.open("#/data/brief?key=a%E2%80%AEb")
    expect(user.value()).to_have_text("old")
    expect(user.page.get_by_role("treeitem").locator(".mono")).to_have_text("a\\u202eb")
    check(True, "a key cannot change the direction of its text")
    request(node, "v1/buckets/brief", "DELETE")
    expect(user.page.get_by_role("tree")).to_contain_text("brief")
    expect(user.value()).to_have_count(0)
    expect(user.button("Edit")).to_have_count(0)
    user.leave()
    check(True, "the page notices when another client drops the open bucket")


def members(user, cluster, directory, cleanup):
    user.go("#/administration")
    user.press("Make leader", user.row("n2"))
    user.dialog().get_by_label("Of").select_option("1")
    user.press("Transfer", user.dialog())
    expect(user.dialog()).to_have_count(0)
    user.says("n2 leads group 1")
    check(True, "a member becomes the leader of a group")

    user.press("Add a node")
    command = user.dialog().locator(".command code").inner_text()
    user.press("Close", user.dialog())
    ports = free_ports(2)
    typed = command.replace("\\\n", " ").replace("ADDRESS:9000", f"127.0.0.1:{ports[0]}").split()
    with (directory / "n4.log").open("ab") as log:
        fourth = subprocess.Popen([PROGRAM, *typed[1:]], cwd=directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    cleanup.callback(fourth.wait)
    cleanup.callback(fourth.kill)
    user.node("n4", "alive")
    check(True, "a node joins with the command on the page")

    fifth = Node("alone", f"127.0.0.1:{ports[1]}", directory / "n5", directory / "n5.log")
    fifth.start(None)
    cleanup.callback(fifth.wait)
    cleanup.callback(fifth.kill)
    until_ready([fifth])
    user.press("Add a running node")
    user.answer("Add", address=fifth.address)
    user.node("n5", "alive")
    for name in ["n4", "n5"]:
        user.press("Remove", user.row(name))
        user.answer(f"Remove {name}")
        expect(user.row(name)).to_have_count(0)
    check(True, "a running node joins, and members are removed")


def snapshots(user, node):
    user.press("Take a snapshot")
    user.answer("Take it", id="monday")
    user.press("Restore", user.row("monday"))
    user.dialog().locator("[name=as]").fill("users-on-monday")
    user.press("Restore", user.dialog())
    expect(user.dialog().get_by_role("alert")).to_contain_text("Name the bucket")
    user.answer("Restore", bucket="users", **{"as": "users-on-monday"})
    user.says("Restored 1 bucket")
    there = json.loads(request(node, "v1/buckets/users-on-monday"))["keys_estimate"]
    user.press("Delete", user.row("monday"))
    user.answer("Delete")
    expect(user.row("monday")).to_have_count(0)
    check(there > 0, "a snapshot is taken, restored beside the bucket, and deleted")


def lost_nodes(user, cluster):
    """Kills another node first, and then the one that serves the page."""
    first, _, third = cluster.nodes
    user.go("#/overview")
    user.sees("All 3 nodes are alive")
    third.kill()
    third.wait()
    user.node("n3", "gone")
    user.sees("n3 is gone")
    third.start(None)
    user.sees("All 3 nodes are alive")
    expect(user.page.locator(".events")).to_contain_text("lost the connection to n3")
    expect(user.page.locator(".events")).not_to_contain_text("voters")
    check(True, "the page shows when a node is lost and when it is back")
    check(not user.complaints, f"the console has no error {user.complaints}")

    first.kill()
    first.wait()
    banner = user.page.locator("#connection")
    expect(banner).to_contain_text("does not answer")
    expect(banner.get_by_role("link", name="n2")).to_be_visible()
    first.start(None)
    expect(banner).to_be_hidden()
    user.sees("All 3 nodes are alive")
    others = [line for line in user.complaints if "ERR_CONNECTION" not in line and "status of 503" not in line]
    check(not others, f"the page reconnects after its node was down {others}")


def processor_time(nodes):
    ticks = 0
    for node in nodes:
        fields = pathlib.Path(f"/proc/{node.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / 100


def cost(chromium, cluster):
    """Compares the CPU time of an idle cluster with the page closed, open and hidden."""
    def used():
        before = processor_time(cluster.nodes)
        time.sleep(IDLE_S)
        return (processor_time(cluster.nodes) - before) / IDLE_S / len(cluster.nodes)

    closed = used()
    user = User(chromium, cluster.nodes[0].address)
    user.open()
    user.first_view_ms()
    is_open = used()
    note(f"each node uses {closed:.2%} of a core without the page, and {is_open:.2%} with it")
    check(is_open - closed < CPU_MAX, "the open page costs a node less than 1 % of a core")
    user.page.evaluate("""() => {
        Object.defineProperty(document, "hidden", { value: true, configurable: true });
        document.dispatchEvent(new Event("visibilitychange"));
    }""")
    time.sleep(3)
    before = user.requests
    time.sleep(5)
    hidden = user.requests - before
    user.page.evaluate("""() => {
        Object.defineProperty(document, "hidden", { value: false, configurable: true });
        document.dispatchEvent(new Event("visibilitychange"));
    }""")
    user.page.wait_for_event("request")
    user.leave()
    check(hidden == 0, "a hidden page sends no requests, and continues when it is shown")


def tokens(user, chromium, node):
    user.go("#/administration")
    user.press("New token")
    user.fill(name="root")
    user.press("Create", user.dialog())
    expect(user.dialog()).to_contain_text("Copy it now")
    root = user.dialog().locator(".command code").inner_text()
    user.press("Close", user.dialog())
    expect(user.page.locator("#top")).to_contain_text("root")
    user.press("New token")
    user.fill(name="viewer", grants="users:read")
    user.press("Create", user.dialog())
    expect(user.dialog()).to_contain_text("Copy it now")
    token = user.dialog().locator(".command code").inner_text()
    user.press("Close", user.dialog())
    expect(user.row("viewer")).to_contain_text("users:read")
    check(True, "creating the first token logs the user in, who can then create another one")

    reader = User(chromium, node.address)
    reader.open("#/data/users")
    reader.page.get_by_label("Token").fill("guessed")
    reader.press("Log in")
    expect(reader.page.get_by_role("alert")).to_contain_text("unknown")
    reader.page.get_by_label("Token").fill(token)
    reader.press("Log in")
    reader.page.get_by_role("treeitem", name="motd").click()
    expect(reader.value()).to_contain_text("Welcome")
    expect(reader.page.locator("#top")).to_contain_text("viewer, read-only")
    shown = [reader.button(name).count() for name in ["Edit", "Delete", "New key", "Delete keys", "Drop the bucket"]]
    reader.go("#/administration")
    reader.sees("Only administrators can change the cluster")
    shown += [reader.button(name).count() for name in ["Remove", "Add a node", "New token"]]
    check(not any(shown), "a read-only token shows data, and no way to change them")

    cookie = next(cookie for cookie in reader.context.cookies() if cookie["name"].startswith("drey_session"))
    check(cookie["httpOnly"] and cookie["sameSite"] == "Strict", "the cookie is hidden from scripts and other sites")
    shown_cookie = f"{cookie['name']}={cookie['value']}"
    try:
        request(node, "v1/buckets", Cookie=shown_cookie, **{"Drey-Dashboard": "1"})
        answered = 200
    except urllib.error.HTTPError as error:
        answered = error.code
    check(answered == 401, "the cookie is valid for the dashboard only")
    # The browser itself reports the response to the wrong token.
    check(len(reader.complaints) == 1, f"the console shows only the wrong token {reader.complaints}")

    late = User(chromium, node.address)
    late.open("#/administration")
    late.page.route("**/v1/tokens", lambda route: route.abort())
    late.page.get_by_label("Token").fill(root)
    late.press("Log in")
    late.press("New token")
    expect(late.dialog().get_by_label("Grants")).to_be_visible()
    late.leave()
    check(True, "a new token asks for grants although the list of tokens has not loaded")

    user.press("Revoke", user.row("viewer"))
    user.answer("Revoke")
    expect(reader.page.get_by_label("Token")).to_be_visible()
    check(True, "revoking a token logs its users out")
    reader.leave()
    user.press("Log out")
    expect(user.page.get_by_label("Token")).to_be_visible()
    check(True, "a user can log out")


def start_with_tls(chromium, directory, cleanup, name, *options):
    """Starts a separate node, whose certificate the browser does not know. Returns its address and a user."""
    subprocess.run([PROGRAM, "cert", "node", name, "127.0.0.1"], cwd=directory, check=True, capture_output=True)
    files = ["--tls-cert", directory / f"{name}.crt", "--tls-key", directory / f"{name}.key", *options]
    node = Node(name, f"127.0.0.1:{free_ports(1)[0]}", directory / name, directory / f"{name}.log", map(str, files))
    node.start(None)
    cleanup.callback(node.wait)
    cleanup.callback(node.kill)
    user = User(chromium, node.address, scheme="https", ignore_https_errors=True)
    deadline = time.monotonic() + READY_WITHIN_S
    while not is_there(user):
        if time.monotonic() > deadline:
            raise Failed("the node with TLS does not answer")
    return node.address, user


def over_tls(chromium, directory, cleanup):
    subprocess.run([PROGRAM, "cert", "ca"], cwd=directory, check=True, capture_output=True)
    _, user = start_with_tls(chromium, directory, cleanup, "single")
    user.sees("single is alive, and alone")
    user.go("#/administration")
    user.press("New token")
    user.press("Create", user.dialog())
    expect(user.dialog()).to_contain_text("Copy it now")
    cookie = next(cookie for cookie in user.context.cookies() if cookie["name"].startswith("drey_session"))
    user.leave()
    check(cookie["secure"], "the dashboard works over TLS, and its cookie is never sent in plain text")


def with_client_certificates(chromium, directory, cleanup):
    address, user = start_with_tls(chromium, directory, cleanup, "mutual", "--tls-ca", directory / "ca.crt")
    user.sees("A certificate is missing")
    user.leave()
    subprocess.run([PROGRAM, "cert", "client", "app"], cwd=directory, check=True, capture_output=True)
    files = {"certPath": directory / "app.crt", "keyPath": directory / "app.key"}
    certificates = [{"origin": f"https://{address}", **files}]
    user = User(chromium, address, scheme="https", ignore_https_errors=True, client_certificates=certificates)
    user.open()
    user.sees("mutual is alive, and alone")
    user.leave()
    check(True, "a node that requires certificates shows how the browser gets one")


def is_there(user):
    try:
        user.open()
        return True
    except browser.Error:
        time.sleep(0.2)
        return False


def script(options):
    def run(cleanup, directory):
        cluster = Cluster(directory, [directory / name for name in ["n1", "n2", "n3"]], ["--min-free-disk", "1MiB"])
        cleanup.callback(cluster.kill)
        cluster.start()
        until_ready(cluster.nodes)
        first = cluster.nodes[0]
        sample_data.write(first.address)
        load = start_load(cluster, directory, cleanup)
        chromium = browser.start(cleanup)
        if options.pictures:
            pictures.take(chromium, cluster, options.pictures, options.after)
            return
        user = User(chromium, first.address)
        overview(user)
        first_view(chromium, first, "under load")
        keyboard_shortcuts(user)
        data(user, first)
        versions(user, first)
        elements(user, first)
        dashboard_data.run(user, first)
        dropped_bucket(chromium, first)
        members(user, cluster, directory, cleanup)
        snapshots(user, first)
        lost_nodes(user, cluster)
        load.kill()
        first_view(chromium, first, "without load")
        cost(chromium, cluster)
        tokens(user, chromium, first)
        over_tls(chromium, directory, cleanup)
        with_client_certificates(chromium, directory, cleanup)
        cluster.must_run()

    return run


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pictures", type=pathlib.Path, help="take the pictures of the documentation instead")
    parser.add_argument("--after", type=int, default=280, help="seconds of load before the pictures")
    arguments = parser.parse_args()
    run_scenario(script(arguments), SECONDS_MAX + arguments.after)
