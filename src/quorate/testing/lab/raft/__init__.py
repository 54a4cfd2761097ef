"""The course's suite for Raft (lab 2); `durability` has tests of our own."""
