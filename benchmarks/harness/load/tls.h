// Each of these ends the program after an error.
#pragma once

#include <openssl/ssl.h>
#include <sys/types.h>

SSL_CTX *tls_trust(const char *authority_file);
// Waits for the handshake on a connected socket.
SSL *tls_connect(SSL_CTX *, int socket);
// As `send` and `recv`: a size, or -1 with EAGAIN.
ssize_t tls_send(SSL *, const void *data, size_t size);
ssize_t tls_receive(SSL *, void *data, size_t size);
