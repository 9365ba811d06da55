"""Reads, merges and writes the siblings of dynamo over redis-py. docs/siblings.md has the rules."""

from . import cart
from ._asyncio import AsyncSiblings
from ._blocking import Siblings
from ._errors import OutcomeUnknownError, WrongTypeError, is_transient

__all__ = ["AsyncSiblings", "OutcomeUnknownError", "Siblings", "WrongTypeError", "cart", "is_transient"]
