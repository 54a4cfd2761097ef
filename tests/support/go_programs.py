"""Builds Go programs that use the go-redis from `.ci/install-libraries`."""

import os
import subprocess

from benchmarks.harness.jobs.programs import INSTALLED, ROOT

_GO = ROOT / "build/go/bin/go"
_PACKAGES = INSTALLED / "go-redis/usr/share/gocode"

HAS_GO_REDIS = _GO.exists() and _PACKAGES.exists()
GO_REDIS_MISSING = "Go or go-redis is missing: make install-test-programs"


def build_go_program(source, directory):
    """Compiles one source file, and returns the executable's path. Go caches the libraries."""
    executable = directory / source.stem
    settings = {"GOPATH": str(_PACKAGES), "GO111MODULE": "off", "CGO_ENABLED": "0"}
    # With -trimpath, the cache also serves a checkout in another directory.
    command = [_GO, "build", "-trimpath", "-o", executable, source]
    subprocess.run(command, env=os.environ | settings, check=True)
    return executable
