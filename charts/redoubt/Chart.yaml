apiVersion: v2
name: redoubt
description: A Redis-compatible data store, as a group of identical pods, a Sentinel group or a cluster behind one address
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.30.0-0"
