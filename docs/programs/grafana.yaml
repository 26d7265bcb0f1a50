# As provisioning/datasources/raftberry.yaml. The token needs --read '*'.
apiVersion: 1
datasources:
  - name: Raftberry
    type: influxdb
    access: proxy
    url: https://raftberry-cluster.local:7442
    jsonData:
      dbName: raftberry
      httpMode: POST
      httpHeaderName1: Authorization
      tlsAuthWithCACert: true
    secureJsonData:
      httpHeaderValue1: Token rbt1_…
      tlsCACert: $__file{/etc/grafana/raftberry-ca.pem}
