apiVersion: v2
name: rookery
description: A Kafka-compatible broker
version: 0.5.0
appVersion: 0.5.0
# node.id comes from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
