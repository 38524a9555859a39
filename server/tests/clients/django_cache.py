"""Tests Django's cache, and sessions that are stored in it.

Usage: django_cache.py ADDRESS
"""

import sys
import time

import django
from django.conf import settings
from django.core.cache import cache
from django.http import JsonResponse
from django.test import Client
from django.urls import path


def add(request, fruit):
    request.session["basket"] = [*request.session.get("basket", []), fruit]
    return JsonResponse(request.session["basket"], safe=False)


urlpatterns = [path("add/<fruit>", add)]


def check_cache():
    cache.set("user", {"name": "Ada", "born": 1815}, timeout=300)
    assert cache.get("user") == {"name": "Ada", "born": 1815}
    assert not cache.add("user", "another")
    cache.set("brief", "x", timeout=1)
    assert cache.get_or_set("hits", 1) == 1
    assert cache.incr("hits", 4) == 5
    cache.set_many({"a": 1, "b": [2]}, timeout=300)
    assert cache.get_many(["a", "b", "c"]) == {"a": 1, "b": [2]}
    cache.delete_many(["a", "b"])
    assert cache.get("a") is None
    assert cache.touch("hits", 300)
    time.sleep(1.5)
    assert cache.get("brief") is None
    page, many = "x" * 2_000_000, {f"many{number}": number for number in range(5_000)}
    cache.set("page", page)
    cache.set_many(many)
    assert cache.get("page") == page and cache.get_many(many) == many
    cache.delete_many(many)
    cache.clear()
    assert "user" not in cache


def check_sessions():
    browser = Client()
    assert browser.get("/add/apple").json() == ["apple"]
    assert browser.get("/add/pear").json() == ["apple", "pear"]
    assert Client().get("/add/fig").json() == ["fig"]
    browser.session.flush()
    assert browser.get("/add/plum").json() == ["plum"]


if __name__ == "__main__":
    settings.configure(
        ALLOWED_HOSTS=["testserver"],
        # A separate database, because the test clears it.
        CACHES={
            "default": {
                "BACKEND": "django.core.cache.backends.redis.RedisCache",
                "LOCATION": f"redis://{sys.argv[1]}/1",
            }
        },
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
        ROOT_URLCONF=__name__,
        SECRET_KEY="secret",
        SESSION_ENGINE="django.contrib.sessions.backends.cache",
    )
    django.setup()
    check_cache()
    print("ok    Django's cache")
    check_sessions()
    print("ok    Django's sessions")
