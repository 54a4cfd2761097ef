"""Where an archive is kept: a folder, or an S3 bucket. Start with `location`."""
