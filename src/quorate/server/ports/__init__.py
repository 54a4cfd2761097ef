"""Code shared by the client, peer and HTTP ports: listening, TLS and logging of rejections."""
