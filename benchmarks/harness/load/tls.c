// TLS for a connection, by OpenSSL. After the handshake nothing blocks.

#include "tls.h"

#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <openssl/err.h>
#include <signal.h>

static _Noreturn void fail(const char *step) {
    const char *reason = ERR_reason_error_string(ERR_get_error());
    errx(1, "TLS %s: %s", step, reason ? reason : "the connection has ended");
}

SSL_CTX *tls_trust(const char *authority_file) {
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    if (!context || !SSL_CTX_load_verify_locations(context, authority_file, NULL))
        errx(2, "cannot read an authority from %s", authority_file);
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
    SSL_CTX_set_mode(context, SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    SSL_CTX_set_read_ahead(context, 1); // one system call for a record, not two
    signal(SIGPIPE, SIG_IGN);
    return context;
}

SSL *tls_connect(SSL_CTX *context, int socket) {
    SSL *tls = SSL_new(context);
    if (!tls || !SSL_set_fd(tls, socket) || SSL_connect(tls) != 1)
        fail("handshake");
    if (fcntl(socket, F_SETFL, O_NONBLOCK) < 0)
        err(1, "fcntl");
    return tls;
}

static ssize_t as_system_call(SSL *tls, int result, const char *step) {
    if (result > 0)
        return result;
    int error = SSL_get_error(tls, result);
    if (error != SSL_ERROR_WANT_READ && error != SSL_ERROR_WANT_WRITE)
        fail(step);
    errno = EAGAIN;
    return -1;
}

ssize_t tls_send(SSL *tls, const void *data, size_t size) {
    return as_system_call(tls, SSL_write(tls, data, size), "write");
}

ssize_t tls_receive(SSL *tls, void *data, size_t size) {
    return as_system_call(tls, SSL_read(tls, data, size), "read");
}
