# The shell of InfluxDB 1. Without -execute it asks for commands.
export INFLUX_USERNAME=me INFLUX_PASSWORD=rbt1_… SSL_CERT_FILE=raftberry-ca.pem
influx -ssl -host raftberry-cluster.local -port 7442 -database home -execute 'insert temperature,sensor=pantry value=12.5'
