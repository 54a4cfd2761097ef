# In the root of the checkout: docker build --file deploy/Dockerfile --tag quorate .

# Debian with Python 3.14 or later, and its headers.
ARG BASE=python:3.14-slim-trixie

FROM ${BASE} AS build
# With 0, the build takes seconds instead of minutes, but the server is slower.
ARG QUORATE_COMPILE=1
RUN if [ "$QUORATE_COMPILE" = 1 ]; then \
        apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev; \
    fi
WORKDIR /source
COPY LICENSE README.md compiled-modules.toml pyproject.toml setup.py ./
COPY constraints/main.txt constraints/
COPY src src
# Keep the bytecode independent of file timestamps, which some builders round.
RUN python3 -m venv /usr/local/lib/quorate \
    && /usr/local/lib/quorate/bin/pip install --no-cache-dir --no-compile \
        --constraint constraints/main.txt '.[celery,redis,s3]' \
    && /usr/local/lib/quorate/bin/pip uninstall --yes pip setuptools \
    && python3 -m compileall -q --invalidation-mode unchecked-hash /usr/local/lib/quorate/lib

FROM ${BASE}
COPY --from=build /usr/local/lib/quorate /usr/local/lib/quorate
# Use a separate home, so that files such as shell history stay out of the data directory.
RUN ln -s /usr/local/lib/quorate/bin/quorate /usr/local/bin/quorate \
    && groupadd --gid 10001 quorate \
    && useradd --uid 10001 --gid quorate --no-log-init --home-dir /tmp \
        --shell /usr/sbin/nologin quorate \
    && install --directory --owner quorate --group quorate --mode 700 /var/lib/quorate
# The id is numeric so that Kubernetes can verify that the user is not root.
USER 10001:10001
# Listen on all addresses, because the node's name may not resolve yet, or may resolve to the host.
ENV LANG=C.UTF-8 \
    QUORATE_DATA_DIR=/var/lib/quorate \
    QUORATE_LISTEN_CLIENT=0.0.0.0:7001 \
    QUORATE_LISTEN_PEER=0.0.0.0:8001 \
    QUORATE_LISTEN_HTTP=0.0.0.0:9001
# As a volume, /tmp is writable under --read-only, and a backup in it takes no memory. It also keeps
# a proxy's journal when the container restarts.
VOLUME /var/lib/quorate /tmp
WORKDIR /tmp
EXPOSE 7001 8001 9001
# Not /readyz: a node without a majority must neither be restarted nor hidden from the other nodes.
HEALTHCHECK --interval=10s --timeout=5s --start-period=5m \
    CMD ["python3", "-I", "-S", "-c", "import http.client as h, sys; c = h.HTTPConnection('127.0.0.1', 9001); c.request('GET', '/livez'); r = c.getresponse(); print(r.read().decode()); sys.exit(r.status != 200)"]
# Run without a shell, so that the node receives SIGTERM and stops gracefully.
ENTRYPOINT ["quorate"]
CMD ["serve"]
