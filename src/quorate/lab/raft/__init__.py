"""The course's test suite for Raft (lab 2). `durability` adds our own tests."""
