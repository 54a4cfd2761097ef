"""The course's test suite for the key/value service (lab 3). `promises` adds our own tests."""
