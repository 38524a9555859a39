apiVersion: v2
name: drey
description: A replicated, ordered key-value store
type: application
# Both are the version in Cargo.toml.
version: 0.1.6
appVersion: "0.1.6"
kubeVersion: ">=1.27.0-0"
