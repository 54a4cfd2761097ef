"""Object stores for the archive: a directory or an S3 bucket. The entry point is `location`."""
