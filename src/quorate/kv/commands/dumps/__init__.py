"""`DUMP` and `RESTORE`: whole values in the format of Redis, which `quorate.rdb` implements."""
