apiVersion: v2
name: cloudlysis
description: The nodes of one Cloudlysis application. It needs a NATS cluster with JetStream.
version: 0.4.0
appVersion: 0.4.0
