apiVersion: v2
name: rookeeper
description: An ensemble of RooKeeper, a coordination service compatible with Apache ZooKeeper
type: application
version: 0.7.0
appVersion: "0.7.0"
kubeVersion: ">=1.25.0-0"
