apiVersion: v2
name: highwater
description: A cluster of Highwater, a message broker for Kafka and MQTT clients, with TLS, logins and ACLs
type: application
version: 0.2.0
appVersion: 0.2.0
# For the StatefulSet's start ordinal.
kubeVersion: ">=1.27.0-0"
keywords: [kafka, mqtt]
