# In configuration.yaml.
influxdb:
  host: raftberry-cluster.local
  port: 7442
  ssl: true
  ssl_ca_cert: /config/raftberry-ca.pem
  username: home-assistant
  password: rbt1_…
  database: raftberry  # its InfluxDB sensor reads only by this name
  max_retries: 10
