"""The places where an archive is kept: a folder, or a bucket of S3. Begin with `location`."""
