"""The package's exception."""


class RookeryError(Exception):
    """A node did not start or did not do what was requested. The message names the cause."""
