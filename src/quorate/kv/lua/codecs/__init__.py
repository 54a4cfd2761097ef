"""Converts the usual documents of `cjson` and `cmsgpack` in Python, from level 7 on.

The files in `libraries/` define results, errors and prices, and take any input. Lua is slow at this
work, so they offer a short document to a function of this folder first. That function returns the
same result and the same price, or declines. A script cannot tell which has happened, so the
functions may decline whatever is unusual, and nodes need not decline the same documents.
"""
