"""The decisions behind locks, semaphores and elections, without any I/O."""
