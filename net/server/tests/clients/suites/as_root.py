"""A plugin of pytest: whoever uses the package requests shows the token in the variable TOKEN."""

import os

from requests import sessions

plain_headers = sessions.default_headers


def headers():
    made = plain_headers()
    made["Authorization"] = os.environ["TOKEN"]
    return made


sessions.default_headers = headers
