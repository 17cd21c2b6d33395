kind: EncryptionConfiguration
apiVersion: apiserver.config.k8s.io/v1
resources:
  - resources: [secrets]
    providers:
      # "an example key of 32 characters!"
      - aescbc: {keys: [{name: key1, secret: YW4gZXhhbXBsZSBrZXkgb2YgMzIgY2hhcmFjdGVycyE=}]}
      - identity: {}
