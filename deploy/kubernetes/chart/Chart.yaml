apiVersion: v2
name: quorate
description: A replicated, linearizable store for Redis clients
version: 0.9.0-dev0
appVersion: 0.9.0.dev0
kubeVersion: ">=1.31.0-0"
