apiVersion: v2
name: consul
version: 1.0.0
description: Stands in for Consul's chart in the migration test. Like that chart, it owns CRDs and does not keep them.
