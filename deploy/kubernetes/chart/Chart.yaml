apiVersion: v2
name: quorate
description: A replicated, linearizable store for Redis clients
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.31.0-0"
