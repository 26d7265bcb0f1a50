"""The way in, on a phone: the login page, a link, a used link, a read-only login, an ended login, logging out."""

from __future__ import annotations

import json

from playwright.sync_api import Page, expect

from tests.system.browser.tour import Tour, check_width

ROLE = "async () => (await import(new URL('session.js', document.scripts[0].src))).session.role"
LOGIN_ID = "async () => (await import(new URL('session.js', document.scripts[0].src))).session.login_id"
MAKE_TOKEN = """async () => {
  const { call } = await import(new URL("call.js", document.scripts[0].src));
  return call("AccessService/CreateToken", { name: "a" }).catch(({ reason, field }) => [reason, field]);
}"""


def login(tour: Tour, *arguments: str) -> str:
    """Run `raftberry login` as the output of `raftberry dev` advises, and return its last line."""
    socket = tour.dev.log.read_text().partition("raftberry login -e ")[2].split()[0]
    return tour.dev.command("login", *arguments, "-e", socket).splitlines()[-1]


def expect_role(page: Page, role: str | None) -> None:
    expect(page.locator("#logout")).to_have_js_property("hidden", role is None)
    assert page.evaluate(ROLE) == role


def visit_all(tour: Tour) -> None:
    link = login(tour)
    secret = link.partition("=")[2]
    with tour.page(f"{tour.dev.web(1)}/#/login", "phone", troubles_allowed=True) as page:
        expect(page.get_by_text("sudo raftberry login")).to_be_visible()
        tour.check_accessibility(page, "login")
        tour.shoot(page, "login-phone")
        assert page.evaluate(MAKE_TOKEN) == ["UNAUTHENTICATED", ""]
        urls: list[str] = []
        page.on("request", lambda request: urls.append(request.url))
        page.goto(link)
        expect_role(page, "owner")
        assert page.evaluate(MAKE_TOKEN) == ["INVALID_ARGUMENT", "rights"]
        history = page.evaluate("navigation.entries().map((entry) => entry.url)")
        assert secret not in "".join([page.url, *urls, *history])
        assert page.evaluate("document.cookie") == ""
        page.reload()
        expect_role(page, "owner")
        # The context's own requests have the cookie, as another port of the host would.
        with_cookie = page.request.post(
            f"{tour.dev.web(1)}/api/v1/call/AccessService/ListTokens",
            data={},
            headers={"origin": tour.dev.web(1)},
        )
        assert with_cookie.status == 403

        with tour.page(link, "phone", troubles_allowed=True) as second:
            expect(second.get_by_role("alert")).to_contain_text("was used already")
            check_width(second)
            tour.shoot(second, "login-used-phone")
            second.goto(login(tour, "--read-only"))
            expect_role(second, "read-only")
            assert second.evaluate(MAKE_TOKEN) == ["PERMISSION_DENIED", ""]
            second.locator("#logout").dispatch_event("click")
            expect_role(second, None)

        own = page.evaluate(LOGIN_ID)
        assert json.loads(login(tour, "end", own, "-o", "jsonl")) == {"ended": own}
        assert page.evaluate(MAKE_TOKEN) == ["UNAUTHENTICATED", ""]
        expect_role(page, None)
