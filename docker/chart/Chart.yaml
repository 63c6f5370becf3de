apiVersion: v2
name: waybill
description: One organisation's nodes of Waybill, a Kafka-compatible broker for organisations that do not trust each other
type: application
# Both are the version in Cargo.toml.
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
keywords: [kafka]
