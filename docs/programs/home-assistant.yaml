# In configuration.yaml. Address and token go into the form: see docs/write/connect.md.
influxdb:
  max_retries: 10
