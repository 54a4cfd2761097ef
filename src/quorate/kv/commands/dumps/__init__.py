"""`DUMP` and `RESTORE`, which transfer whole values in Redis's RDB format (see `quorate.rdb`)."""
