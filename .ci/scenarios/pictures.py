"""Takes the pictures of docs/dashboard.md, and compresses them."""

import io
import time

from PIL import Image

import sample_data
from browser import User, expect

DESKTOP = {"width": 1280, "height": 860}
PHONE = {"width": 390, "height": 780}


def take(chromium, cluster, directory, after_s):
    """Waits until the charts have enough data, and takes the pictures. The last one shows a lost
    node.
    """
    directory.mkdir(parents=True, exist_ok=True)
    time.sleep(after_s)
    first, _, third = cluster.nodes

    def picture(name, theme, route, seen, size=DESKTOP, prepare=None):
        is_phone = size is PHONE
        user = User(chromium, first.address, color_scheme=theme, device_scale_factor=2 if is_phone else 1.5,
                          is_mobile=is_phone, has_touch=is_phone)
        user.page.set_viewport_size(size)
        user.open(route)
        user.sees(seen)
        if prepare:
            prepare(user)
        # Lets the highlighting of new items fade.
        time.sleep(2)
        save(user.page.screenshot(), directory / f"dashboard-{name}.webp")
        user.leave()

    profile = "#/data/users?key=accounts%2Fada%2Fprofile"
    picture("overview", "light", "", "All 3 nodes are alive")
    picture("data", "light", profile, "ada@example.com")
    picture("edit", "dark", profile, "ada@example.com", prepare=lambda user: lose_a_race(user, first))
    write_versions(first)
    picture("versions", "light", "#/data/releases?key=checkout", "Versions")
    picture("administration", "light", "#/administration", "Members", prepare=lambda user: user.press("Add a node"))
    picture("phone", "light", "", "All 3 nodes are alive", PHONE)
    picture("phone-data", "dark", profile, "ada@example.com", PHONE)
    third.kill()
    third.wait()
    picture("lost-node", "dark", "", "n3 is gone")


def write_versions(node):
    bucket = f"http://{node.address}/v1/buckets/releases"
    sample_data.put(bucket, b'{"history_ms": 604800000}')
    for key in ["catalog", "search", "checkout"]:
        for version, replicas in [(b"2.3", 4), (b"2.4", 4), (b"2.4", 12), (b"2.5", 1)]:
            sample_data.put(f"{bucket}/keys/{key}", b'{"version": "%s", "region": "west", "replicas": %d}' % (version, replicas))


def lose_a_race(user, node):
    """Writes a value while the user edits it."""
    user.press("Edit")
    field = user.page.get_by_role("textbox", name="Value as JSON")
    field.fill(field.input_value().replace("2019", "2020"))
    value = b'{"name": "Ada", "email": "ada@example.com", "roles": ["reader"], "since": 2019}'
    sample_data.put(f"http://{node.address}/v1/buckets/users/keys/accounts/ada/profile", value)
    user.press("Save")
    expect(user.page.get_by_role("alert")).to_contain_text("somebody else was faster")


def save(png, path):
    """Saves a lossless image that is smaller than a PNG."""
    Image.open(io.BytesIO(png)).convert("RGB").save(path, lossless=True, quality=100, method=6)
