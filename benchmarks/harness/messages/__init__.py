"""A publisher and its subscribers, for the runs that check messages under faults."""
