apiVersion: example.test/v1
kind: Vault
metadata: {name: keys}
spec: {replicas: 2, tier: gold, note: v1}
